//! What users, tools and disasters do to the cluster.

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use standby_api::names;
use standby_api::reasons::Phase;
use standby_core::{Epoch, Index, Position};

use super::world::{Copy, NUMBERS_PER_SIMULATION, World, store_spec};
use crate::simulation::{Sim, Write};

/// A demotion takes fewer steps than this.
const DEMOTION_STEPS: usize = 16;
/// The run that acknowledges the writes of a migration's source.
const SOURCE_RUN: u32 = 1;

/// The number of an event is that of its Kubernetes. An event that is impossible does nothing.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    Apply(usize),
    Write(usize),
    /// The resource is deleted, and its volumes stay.
    Delete(usize),
    DeleteVolumes(usize),
    /// Of the retained volumes, only that of a replica stays.
    LoseCompleteVolumes(usize),
    /// The Kubernetes is lost, with writes that are not archived.
    Disaster(usize),
    /// A backup tool saves the PVCs and the view.
    SaveCopy(usize),
    /// The saved PVCs replace any others.
    RestoreCopy(usize),
    /// The same with the view, and the resource follows at once.
    RestoreObjects(usize),
    /// Another site takes over for good, and the resource is deleted.
    Demote(usize),
    /// The manifest gets a `bootstrap` with an earlier time of the newest archive.
    TakeBack,
    /// It gets one that copies another database.
    Migrate,
    RemoveBootstrap,
    SourceWrites,
    ToggleStore,
    /// The volumes and archives lose the records that 0.10.0 did not write.
    ForgetRecords,
}

impl Event {
    pub fn draw(rng: &mut StdRng) -> Self {
        let at = usize::from(rng.random_bool(0.25));
        match rng.random_range(0..40) {
            0..9 => Self::Apply(at),
            9..12 => Self::Write(at),
            12..18 => Self::Delete(at),
            18..20 => Self::DeleteVolumes(at),
            20..22 => Self::LoseCompleteVolumes(at),
            22..25 => Self::Disaster(at),
            25..28 => Self::SaveCopy(at),
            28..30 => Self::RestoreCopy(at),
            30 => Self::RestoreObjects(at),
            31 => Self::Demote(at),
            32..34 => Self::TakeBack,
            34 => Self::Migrate,
            35 => Self::RemoveBootstrap,
            36..38 => Self::SourceWrites,
            38 => Self::ToggleStore,
            _ => Self::ForgetRecords,
        }
    }
}

impl World {
    pub fn play(&mut self, event: Event) {
        let runs = |at: usize| self.kubernetes[at].is_applied;
        let is_possible = match event {
            Event::Write(at) | Event::Delete(at) | Event::Disaster(at) | Event::SaveCopy(at) => {
                runs(at)
            }
            Event::Apply(at) | Event::DeleteVolumes(at) => !runs(at),
            Event::LoseCompleteVolumes(at) => !runs(at) && self.kubernetes[at].sim.pvcs.len() == 3,
            Event::RestoreCopy(at) | Event::RestoreObjects(at) => !runs(at) && self.copy.is_some(),
            Event::Demote(at) => runs(at) && self.is_alone() && !self.store.is_unreachable,
            Event::TakeBack => !self.store.archives.is_empty(),
            Event::Migrate | Event::ToggleStore => true,
            Event::RemoveBootstrap => !self.manifest["bootstrap"].is_null(),
            Event::SourceWrites => !self.store.source.is_empty(),
            Event::ForgetRecords => !runs(0) && !runs(1) && self.is_plain(),
        };
        if !is_possible {
            return;
        }
        self.events.push(format!("{event:?}"));
        match event {
            Event::Apply(at) => self.apply(at, None),
            Event::Write(at) => assert!(self.step(at, true), "a running cluster refuses a write"),
            Event::Delete(at) => self.delete(at),
            Event::DeleteVolumes(at) => self.keep_volumes(at, |_, _| false),
            Event::LoseCompleteVolumes(at) => self.keep_volumes(at, |sim, name| {
                let view = sim.volume(name).and_then(|volume| volume.adopted.as_ref());
                view.is_some_and(|view| !view.needs(name))
            }),
            Event::Disaster(at) => {
                self.step(at, false);
                self.remove_resource(at);
                self.keep_volumes(at, |_, _| false);
            }
            Event::SaveCopy(at) => {
                let sim = &self.kubernetes[at].sim;
                self.copy = Some(Copy {
                    pvcs: sim.pvcs.clone(),
                    volumes: sim.volumes.clone(),
                    view: sim.view.clone(),
                });
            }
            Event::RestoreCopy(at) => self.restore_copy(at),
            Event::RestoreObjects(at) => {
                self.restore_copy(at);
                let mut view = self.copy.as_ref().and_then(|copy| copy.view.clone());
                view.as_mut().expect("a view").metadata.owner_references = None;
                self.apply(at, view);
            }
            Event::Demote(at) => self.demote(at),
            Event::TakeBack => self.take_back(),
            Event::Migrate => self.migrate(),
            Event::RemoveBootstrap => self.manifest["bootstrap"] = Value::Null,
            Event::SourceWrites => self.write_to_source(),
            Event::ToggleStore => self.store.is_unreachable ^= true,
            Event::ForgetRecords => self.forget_records(),
        }
    }

    fn is_alone(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_alone)
    }

    /// Whether nothing has happened that only the records of this release can show.
    fn is_plain(&self) -> bool {
        let has_bootstrapped = !self.store.source.is_empty() || !self.store.times.is_empty();
        let has_copies = self
            .kubernetes
            .iter()
            .any(|kubernetes| kubernetes.has_copies);
        let is_archived = self.last.as_ref().is_some_and(|last| last.is_archived);
        let is_simple = self.choices == 0 && self.demoted.is_empty() && self.is_alone();
        is_simple && is_archived && !has_bootstrapped && !has_copies
    }

    pub fn delete(&mut self, at: usize) {
        self.archive(at);
        let written = self.kubernetes[at].archives.clone();
        let is_reachable = !self.store.is_unreachable;
        if let Some(archive) = written.and_then(|id| self.store.find_mut(&id)) {
            archive.is_closed = is_reachable;
        }
        let sim = self.sim(at);
        sim.delete_cluster();
        sim.finish_pass();
        sim.reconcile();
        self.remove_resource(at);
    }

    /// Garbage-collects what the resource owns.
    fn remove_resource(&mut self, at: usize) {
        let kubernetes = &mut self.kubernetes[at];
        (kubernetes.is_applied, kubernetes.archives) = (false, None);
        kubernetes.sim.recreate_cluster();
        kubernetes.sim.pvcs.retain(|_, pvc| !pvc.deleting);
        drop_unclaimed_volumes(&mut kubernetes.sim);
    }

    fn keep_volumes(&mut self, at: usize, keep: impl Fn(&Sim, &str) -> bool) {
        let sim = self.sim(at);
        let before = sim.clone();
        sim.pvcs.retain(|name, _| keep(&before, name));
        drop_unclaimed_volumes(sim);
        self.kubernetes[at].has_copies &= !self.kubernetes[at].sim.pvcs.is_empty();
        if let Some(last) = self.last.as_mut().filter(|last| last.kubernetes == at) {
            last.has_all_volumes = false;
        }
    }

    fn restore_copy(&mut self, at: usize) {
        self.keep_volumes(at, |_, _| false);
        let copy = self.copy.clone().expect("a copy");
        self.kubernetes[at].has_copies = true;
        let sim = self.sim(at);
        (sim.pvcs, sim.volumes) = (copy.pvcs, copy.volumes);
        for pvc in sim.pvcs.values_mut() {
            sim.counter += 1;
            pvc.uid = format!("pvc-{}", sim.counter);
        }
    }

    fn demote(&mut self, at: usize) {
        let id = self.sim(at).spec().id.0.clone();
        let mut other = Sim::create(1, 1);
        other.resource.spec.interface = self.sim(at).resource.spec.interface;
        other.counter = 3 * NUMBERS_PER_SIMULATION;
        let upstream =
            json!({"site": "b", "clusterId": id, "endpoints": ["a:2383"], "secretName": "a"});
        other.set_field("replicaOf", upstream);
        self.sim(at)
            .set_field("feed", json!({"sites": [{"name": "b"}]}));
        for step in 0..DEMOTION_STEPS {
            if step == 4 {
                self.sim(at).request_in_epoch("demote", "b");
            }
            self.step(at, true);
            other.step();
            other.dial("b", self.sim(at), true);
        }
        let sim = self.sim(at);
        assert_eq!(
            sim.phase(),
            Phase::Replica,
            "the demotion fails\n{}",
            sim.text
        );
        self.demoted.insert(id);
        self.last = None;
        // Nothing could show a copy from before the demotion what has happened since.
        self.copy.take_if(|_| self.manifest["backup"].is_null());
        self.delete(at);
    }

    fn take_back(&mut self) {
        let archive = self.store.archives.last().expect("an archive");
        let time = format!("2026-12-01T09:{:02}:00Z", self.store.times.len());
        let log = archive.log[..archive.log.len().div_ceil(2)].to_vec();
        let target = json!({"time": time});
        let restore = json!({"store": store_spec(), "clusterId": archive.id, "target": target});
        self.manifest["bootstrap"] = json!({"restore": restore});
        self.store.times.push((time, log));
    }

    fn migrate(&mut self) {
        self.manifest["bootstrap"] = if self.manifest["interface"] == "Etcd" {
            json!({"etcd": {"endpoints": ["https://old:2379"]}})
        } else {
            json!({"restore": {"store": store_spec(), "name": "old"}})
        };
        self.write_to_source();
    }

    fn write_to_source(&mut self) {
        let index = Index(self.store.source.len() as u64 + 1);
        self.store.source.push(Write {
            position: Position::new(Epoch(0), index),
            run: SOURCE_RUN,
        });
    }

    fn forget_records(&mut self) {
        self.copy = None;
        for archive in &mut self.store.archives {
            (archive.origin, archive.is_closed) = (None, false);
        }
        let released = [
            names::ANNOTATION_CLUSTER_ID,
            names::ANNOTATION_STORAGE_CLASS,
        ];
        let kubernetes = self.kubernetes.iter_mut();
        for pvc in kubernetes.flat_map(|kubernetes| kubernetes.sim.pvcs.values_mut()) {
            let annotations = pvc.metadata.annotations.get_or_insert_default();
            annotations.retain(|key, _| released.contains(&key.as_str()));
        }
    }
}

fn drop_unclaimed_volumes(sim: &mut Sim) {
    let claimed: Vec<_> = sim
        .pvcs
        .values()
        .filter_map(|pvc| pvc.volume.clone())
        .collect();
    sim.volumes.retain(|id, _| claimed.contains(id));
}
