//! Applies the manifest, answers the operator as a user would, and checks what the cluster then serves.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::seq::IndexedRandom;
use serde_json::Value;
use standby_api::StandbyView;
use standby_api::reasons::Phase;
use standby_core::Epoch;
use standby_operator_core::reconciler::{feed_targets, read_targets};

use super::world::{Last, World, WriteId, write_id};
use crate::simulation::{Sim, Write};

/// A start takes fewer steps than this, with the restarts of the operator.
const START_STEPS: usize = 90;
/// The user acts once the status has offered commands for this many steps.
const READING_STEPS: usize = 3;
/// A new cluster has written and archived enough after this many steps.
const SERVING_STEPS: usize = 4;
/// The time from one apply to the next.
const APPLY_INTERVAL_MS: u64 = 3_600_000;

/// What existed before the manifest was applied.
struct Before {
    /// The logs on the volumes, by volume ID.
    volumes: BTreeMap<String, Vec<Write>>,
    /// The writes that the new cluster can find.
    writes: BTreeSet<WriteId>,
    /// The writes of the archives when the store has returned, which a choice after that declines too.
    uploaded: BTreeSet<WriteId>,
    /// The highest epoch on the volumes, and in the archives if the store can be read.
    epoch: Epoch,
    /// `spec.bootstrap` names a time that no archived cluster was taken back to, and no volume is left.
    is_taking_back: bool,
    is_unambiguous: bool,
}

fn ids(log: &[Write]) -> impl Iterator<Item = WriteId> {
    log.iter().map(write_id)
}

impl World {
    pub fn apply(&mut self, at: usize, view: Option<Box<StandbyView>>) {
        self.applies += 1;
        for kubernetes in &mut self.kubernetes {
            kubernetes.sim.advance(APPLY_INTERVAL_MS);
        }
        self.archive(1 - at);
        let mut before = self.survey(at);
        self.submit(at, view);
        let Some(has_chosen) = self.await_start(at, &mut before) else {
            return self.delete(at);
        };
        self.check_data(at, &before, has_chosen);
        let was_reachable = !self.store.is_unreachable;
        self.kubernetes[at].has_copies = false;
        self.last = Some(Last {
            kubernetes: at,
            bootstrap: (self.manifest["bootstrap"].clone(), self.store.source.len()),
            is_alone: !self.kubernetes[1 - at].is_applied && was_reachable,
            is_archived: false,
            has_all_volumes: true,
        });
        for _ in 0..SERVING_STEPS {
            self.step(at, true);
        }
    }

    /// Creates the resource from the manifest.
    pub fn submit(&mut self, at: usize, view: Option<Box<StandbyView>>) {
        let spec = serde_json::from_value(self.manifest.clone()).expect("a spec");
        self.store.last_restored = None;
        self.kubernetes[at].is_applied = true;
        let sim = self.sim(at);
        sim.recreate_cluster();
        (sim.resource.spec, sim.view) = (spec, view);
        // A choice that is kept in Git is applied with every later cluster.
        let annotations = sim.resource.metadata.annotations.get_or_insert_default();
        annotations.retain(|key, _| key == "standby.dev/start-from");
        sim.acknowledged.clear();
        sim.clear_transcript();
    }

    fn survey(&self, at: usize) -> Before {
        let volumes = &self.kubernetes[at].sim.volumes;
        let archives = &self.store.archives;
        let bootstrap = &self.manifest["bootstrap"];
        let has_time = !bootstrap["restore"]["target"].is_null();
        let migrates = !bootstrap.is_null() && !has_time;
        let logs = (volumes.values().map(|volume| &volume.log))
            .chain(archives.iter().map(|archive| &archive.log))
            .chain(migrates.then_some(&self.store.source));
        let histories = archives.iter().map(|archive| archive.end.history);
        let histories = histories.filter(|_| !self.store.is_unreachable);
        let is_same_id = |id: &String| volumes.values().any(|volume| volume.cluster == *id);
        let histories = histories
            .zip(archives)
            .filter(|(_, archive)| is_same_id(&archive.id));
        let epochs = volumes.values().map(crate::simulation::Volume::epoch);
        let normalized =
            serde_json::from_value::<standby_api::StandbyClusterSpec>(self.manifest.clone());
        let request = serde_json::json!(normalized.expect("a spec").bootstrap).to_string();
        let is_new = (archives.iter()).all(|archive| !archive.bootstraps.contains(&request));
        let is_taking_back = has_time && is_new && volumes.is_empty();
        Before {
            volumes: (volumes.iter())
                .map(|(id, volume)| (id.clone(), volume.log.clone()))
                .collect(),
            writes: logs.flat_map(|log| ids(log)).collect(),
            epoch: (epochs.chain(histories.map(|(history, _)| history)).max()).unwrap_or_default(),
            uploaded: BTreeSet::new(),
            is_taking_back,
            is_unambiguous: self.is_unambiguous(at, is_taking_back),
        }
    }

    /// Whether this is a first start, an apply over current volumes, a recovery from the store, or a new
    /// request to go back to a time.
    fn is_unambiguous(&self, at: usize, is_taking_back: bool) -> bool {
        let has_volumes = !self.kubernetes[at].sim.pvcs.is_empty();
        if self.kubernetes[1 - at].is_applied {
            return false;
        }
        if !has_volumes && self.store.archives.is_empty() {
            return true;
        }
        let Some(last) = self.last.as_ref().filter(|last| last.is_alone) else {
            return false;
        };
        let bootstrap = &self.manifest["bootstrap"];
        let is_same_request = bootstrap.is_null()
            || (*bootstrap == last.bootstrap.0 && self.store.source.len() == last.bootstrap.1);
        if has_volumes {
            last.kubernetes == at && last.has_all_volumes && is_same_request
        } else {
            let has_records = (self.store.archives.iter()).all(|archive| archive.origin.is_some());
            last.is_archived && (is_same_request || (is_taking_back && has_records))
        }
    }

    /// Runs until the first write. Returns whether the user has chosen, or `None` if the user gives up.
    fn await_start(&mut self, at: usize, before: &mut Before) -> Option<bool> {
        let (mut has_chosen, mut offered_for) = (false, 0);
        for _ in 0..START_STEPS {
            if self.rng.random_bool(0.05) {
                self.sim(at).restart_operator();
            }
            if self.step(at, true) {
                return Some(has_chosen);
            }
            let sim = &self.kubernetes[at].sim;
            let mut conditions = sim.status().conditions.iter();
            let is_stalled =
                conditions.any(|found| found.type_ == "Stalled" && found.status == "True");
            offered_for = if is_stalled { offered_for + 1 } else { 0 };
            if offered_for < READING_STEPS {
                continue;
            }
            offered_for = 0;
            check_nothing_is_served(sim);
            if !has_chosen {
                check_nothing_is_deleted(sim, before);
            }
            let options = sim.status().options.iter();
            self.offers = options
                .filter_map(|option| option.command.clone())
                .collect();
            let offers_volumes = self.offers.iter().any(|offer| offer.contains("volumes@"));
            // A cluster without backups or a source to read does not notice the outage.
            if self.store.is_unreachable && sim.phase() != Phase::RecoveryBlocked {
                let has_volumes = !before.volumes.is_empty();
                assert!(
                    has_chosen || offers_volumes == has_volumes,
                    "an outage offers {:?}\n{}",
                    self.offers,
                    sim.text
                );
                self.offers.retain(|offer| offer.contains("volumes@"));
                if has_chosen || !has_volumes || self.rng.random_bool(0.5) {
                    self.events.push("the store returns".into());
                    self.store.is_unreachable = false;
                    self.archive(1 - at);
                    let archives = self.store.archives.iter();
                    before.uploaded = archives.flat_map(|archive| ids(&archive.log)).collect();
                    continue;
                }
            } else {
                assert!(
                    !before.is_unambiguous,
                    "an unambiguous case asks\n{}",
                    sim.text
                );
                assert!(
                    !has_chosen,
                    "the offered command does not work\n{}",
                    sim.text
                );
            }
            if self.preference.is_none() && self.rng.random_bool(0.1) {
                self.events.push("the user gives up".into());
                return None;
            }
            self.choose(at);
            has_chosen = true;
        }
        panic!("it neither serves nor asks\n{}", self.sim(at).text);
    }

    /// Runs one of the offered commands.
    fn choose(&mut self, at: usize) {
        let command = match self.preference {
            Some(wanted) => self.offers.iter().find(|offer| offer.contains(wanted)),
            None => self.offers.choose(&mut self.rng),
        };
        let sim = &mut self.kubernetes[at].sim;
        let command = command.unwrap_or_else(|| panic!("no command is offered\n{}", sim.text));
        let request = command
            .strip_prefix("kubectl annotate standbycluster db -n shop --field-manager=standby-plugin --overwrite standby.dev/");
        let request = request.and_then(|request| request.split_once('='));
        let (name, value) = request.unwrap_or_else(|| panic!("an unknown command: {command}"));
        sim.request(name, value.trim_matches('\''));
        self.events.push(format!("{name}={value}"));
        self.choices += 1;
    }

    fn check_data(&mut self, at: usize, before: &Before, has_chosen: bool) {
        let history = self.history(at).expect("a write");
        let kubernetes = &self.kubernetes[at];
        let sim = &kubernetes.sim;
        let id = &sim.spec().id.0;
        let served: BTreeSet<WriteId> = ids(&sim.acknowledged).collect();
        let lacking = &before.writes - &served;
        let is_adopted = id != sim.uid();
        let source = (self.store.last_restored.as_ref()).filter(|_| !is_adopted);
        let source = source.or(is_adopted.then_some(id));

        let unwaived = &lacking - &self.waived;
        let source_writes: BTreeSet<WriteId> = ids(&self.store.source).collect();
        let has_gone_back = !unwaived.is_subset(&source_writes) || kubernetes.has_copies;
        assert!(
            !is_adopted
                || !has_gone_back
                || history > before.epoch
                || !(has_chosen || kubernetes.has_copies),
            "old volumes start no new history\n{}",
            sim.text
        );
        if has_chosen || before.is_taking_back {
            self.waived.extend(lacking);
            self.waived.extend(&before.uploaded - &served);
            if is_adopted {
                self.demoted.remove(id);
            }
            return;
        }
        let is_from_source = unwaived.is_subset(&source_writes);
        let what = match (is_adopted, &self.manifest["bootstrap"]) {
            _ if is_from_source => "the source's newer writes",
            (true, _) => "writes that its old volumes lack",
            (false, Value::Null) => "writes",
            (false, _) => "the writes since its bootstrap",
        };
        assert!(
            unwaived.is_empty(),
            "it serves without {what}\n{unwaived:?}\n{}",
            sim.text
        );
        let is_written = source.is_some() && source == self.kubernetes[1 - at].archives.as_ref();
        assert!(
            !is_written,
            "it takes the data of a running cluster\n{}",
            sim.text
        );
        let is_demoted = source.is_some_and(|id| self.demoted.contains(id));
        assert!(!is_demoted, "a demoted site takes writes\n{}", sim.text);
    }
}

fn check_nothing_is_served(sim: &Sim) {
    let round = sim.round();
    let is_read = read_targets(round).iter().any(|target| target.readable);
    let is_served =
        is_read || sim.published.is_some() || !feed_targets(&round.observation).is_empty();
    assert!(!is_served, "it serves while it asks\n{}", sim.text);
}

fn check_nothing_is_deleted(sim: &Sim, before: &Before) {
    let is_kept = |(id, log): (&String, &Vec<Write>)| {
        let mut pvcs = sim.pvcs.values();
        pvcs.any(|pvc| pvc.volume.as_ref() == Some(id) && !pvc.deleting && !pvc.owned)
            && sim.volumes[id].log == *log
    };
    assert!(
        before.volumes.iter().all(is_kept),
        "it changes a volume while it asks\n{}",
        sim.text
    );
}
