//! The bucket and the source of a migration, and what the operator's pods do with them.
//!
//! Each pod acts on its own command line, as `standby-node` would.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use standby_core::lineage::{ArchiveSummary, End, Origin, Survey, Writer};
use standby_core::{Epoch, Index};
use standby_operator_core::model::{ArchiveReport, Catalog};
use standby_operator_core::resources::backup::{CONTAINER, Task};

use crate::simulation::{Sim, Write, container_status};

#[derive(Clone, Debug, Default)]
pub struct Archive {
    pub id: String,
    /// The log of its newest history.
    pub log: Vec<Write>,
    pub end: End,
    pub is_closed: bool,
    pub origin: Option<Origin>,
    /// The archive that it was restored from.
    restored_from: Option<String>,
    /// Where it ended when each successor was restored from it.
    restores: Vec<(String, End)>,
    /// Every `spec.bootstrap` of the clusters that have written it. Only the checks read this.
    pub bootstraps: BTreeSet<String>,
}

#[derive(Default)]
pub struct Store {
    /// The archives under the name, oldest first.
    pub archives: Vec<Archive>,
    pub is_unreachable: bool,
    /// The writes of the etcd or the other cluster that a migration copies.
    pub source: Vec<Write>,
    pub is_source_down: bool,
    /// The times that `spec.bootstrap` has named, each with the writes until then.
    pub times: Vec<(String, Vec<Write>)>,
    /// The archive that the other Kubernetes keeps writing.
    pub written_elsewhere: Option<String>,
    /// The archive that the last restore has read, if it has read one under the name.
    pub last_restored: Option<String>,
}

/// The command line of a pod.
struct Command(Container);

impl Command {
    fn of(pod: &Pod) -> Self {
        Self(pod.spec.as_ref().expect("a spec").containers[0].clone())
    }

    /// The value of `--name`, or of the variable that stands for it.
    fn flag(&self, name: &str) -> Option<&str> {
        let variable = format!("STANDBY_{}", name.to_uppercase().replace('-', "_"));
        let mut variables = self.0.env.iter().flatten();
        let variable = variables.find(|found| found.name == variable);
        let mut flags = self.0.args.iter().flatten();
        let flag = flags.find_map(|flag| {
            let rest = flag.strip_prefix("--")?.strip_prefix(name)?;
            rest.strip_prefix('=').or(rest.is_empty().then_some(rest))
        });
        flag.or_else(|| variable?.value.as_deref())
    }

    fn reads_own_name(&self) -> bool {
        self.flag("url")
            .is_some_and(|url| url.ends_with("/shop/db"))
    }
}

impl Store {
    pub fn find(&self, id: &str) -> Option<&Archive> {
        self.archives.iter().find(|archive| archive.id == id)
    }

    pub fn find_mut(&mut self, id: &str) -> Option<&mut Archive> {
        self.archives.iter_mut().find(|archive| archive.id == id)
    }

    /// Lets each pod that surveys or restores run once, unless it has succeeded.
    pub fn run_pods(&mut self, sim: &mut Sim) {
        for (task, mut pod) in sim.task_pods.clone() {
            let status = pod.status.as_ref();
            let has_succeeded = status.is_some_and(|status| status.phase.is_some());
            if task == Task::Archive || has_succeeded {
                continue;
            }
            let command = Command::of(&pod);
            let verb = command.0.args.as_ref().expect("arguments")[0].as_str();
            let result = match verb {
                _ if self.is_unreachable && command.flag("url").is_some() => {
                    Err(json!({"reason": "StoreUnreachable", "message": "no answer"}))
                }
                _ if command.flag("etcd-endpoints").is_some() && self.is_source_down => {
                    Err(json!({"reason": "SourceUnreachable", "message": "no answer"}))
                }
                "survey" if command.flag("source").is_some() => {
                    Ok(json!({"reason": "Surveyed", "source": self.fingerprint(&command)}))
                }
                "survey" => Ok(json!({"reason": "Surveyed", "survey": self.survey(&command)})),
                "restore" => self.restore(&command, sim),
                other => panic!("no pod should run {other}"),
            };
            let (code, message) = match &result {
                Ok(outcome) => (0, outcome.to_string()),
                Err(outcome) => (1, outcome.to_string()),
            };
            let mut container = container_status(CONTAINER, Some((code, Some(message))));
            let state = container.state.as_mut().expect("a state");
            let end = state.terminated.as_mut().expect("an exit");
            end.finished_at = Some(Time(sim.operator.moment().wall));
            pod.status = Some(PodStatus {
                phase: result.is_ok().then(|| "Succeeded".to_owned()),
                container_statuses: Some(vec![container]),
                ..PodStatus::default()
            });
            sim.task_pods.insert(task, pod);
        }
    }

    fn fingerprint(&self, command: &Command) -> String {
        let named = command.flag("source-cluster-id");
        match named.and_then(|id| self.find(id)) {
            Some(Archive { id, end, .. }) => format!("{id}/{}/{}", end.history, end.index),
            None => format!("source/{}", self.source.len()),
        }
    }

    fn survey(&self, command: &Command) -> Survey {
        let retained = command.flag("retained");
        let summarize = |archive: &Archive| {
            let is_watched = command.flag("watch").is_some() && retained == Some(&archive.id);
            let is_written = self.written_elsewhere.as_ref() == Some(&archive.id);
            let mut replaces = (archive.origin.iter())
                .flat_map(|origin| origin.replaces.clone())
                .collect::<std::collections::BTreeMap<_, _>>();
            let source = archive.restored_from.as_ref().and_then(|id| self.find(id));
            if let Some(source) = source
                && let Some((_, end)) = source.restores.iter().find(|(id, _)| *id == archive.id)
            {
                let known = replaces.entry(source.id.clone()).or_default();
                *known = (*known).max(*end);
            }
            ArchiveSummary {
                id: archive.id.clone(),
                end: archive.end,
                last_epoch: archive.last_epoch(),
                last_write_ms: Some(1_000 * archive.end.index.0),
                writer: match (archive.is_closed, is_watched) {
                    (false, false) => Writer::Unknown,
                    (false, true) if is_written => Writer::Running,
                    _ => Writer::Stopped,
                },
                was_restored: archive.restored_from.is_some(),
                origin: archive.origin.clone(),
                replaces,
                ..ArchiveSummary::default()
            }
        };
        Survey::new(self.archives.iter().map(summarize).collect(), retained)
    }

    fn restore(&mut self, command: &Command, sim: &mut Sim) -> Result<Value, Value> {
        let name = command.flag("name").expect("a node");
        let id = command.flag("cluster-id").expect("a cluster ID");
        if let Some(volume) = sim.volume(name) {
            assert_eq!(
                volume.cluster, id,
                "a restore meets another cluster's volume"
            );
            if volume.adopted.is_some() || !volume.log.is_empty() {
                return Ok(json!({"reason": "Restored", "message": "it holds a database"}));
            }
        }
        assert_eq!(command.flag("revisions"), Some("jump"));
        let (mut log, mut source) = (self.source.clone(), None);
        if command.reads_own_name() {
            let survey = self.survey(command).archives;
            let chosen = match (command.flag("source-cluster-id"), &survey[..]) {
                (Some(named), _) => named,
                (None, [only]) => &only.id,
                (None, []) => return Err(json!({"reason": "ArchiveNotFound"})),
                (None, _) => return Err(json!({"reason": "ArchiveAmbiguous"})),
            };
            let is_written = self.written_elsewhere.as_deref() == Some(chosen);
            if is_written && command.flag("unless-in-use").is_some() {
                return Ok(json!({"reason": "ArchiveInUse", "clusterId": chosen}));
            }
            let mut times = self.times.iter();
            let until = times.find(|(time, _)| Some(time.as_str()) == command.flag("time"));
            let until = until.map(|(_, log)| log.clone());
            let archive = self.find_mut(chosen).expect("the archive exists");
            archive.restores.push((id.to_owned(), archive.end));
            (log, source) = (
                until.unwrap_or(archive.log.clone()),
                Some(chosen.to_owned()),
            );
        }
        sim.restore_volume(name);
        sim.volume_mut(name).log = log;
        self.last_restored.clone_from(&source);
        let fingerprint = self.fingerprint(command);
        Ok(json!({"reason": "Restored", "clusterId": source, "index": 1, "source": fingerprint}))
    }

    /// Lets the archiver upload `log`, which belongs to `history`. A demoted site has none. Returns
    /// whether the archive has that log now.
    pub fn archive(&mut self, sim: &mut Sim, log: Option<(&[Write], Epoch)>) -> bool {
        sim.backups.report = None;
        let Some(pod) = sim.task_pods.get_mut(&Task::Archive) else {
            return false;
        };
        pod.status.get_or_insert_with(|| PodStatus {
            container_statuses: Some(vec![container_status(CONTAINER, None)]),
            ..PodStatus::default()
        });
        let command = Command::of(pod);
        let id = command.flag("cluster-id").expect("a cluster ID");
        if self.is_unreachable || (self.find(id).is_none() && log.is_none()) {
            return false;
        }
        if self.find(id).is_none() {
            self.archives.push(Archive {
                id: id.to_owned(),
                restored_from: command.flag("restored-from").map(String::from),
                ..Archive::default()
            });
        }
        let archive = self.find_mut(id).expect("the archive exists");
        archive.is_closed = false;
        if log.is_some_and(|(log, history)| !archive.append(log, history)) {
            return false;
        }
        if let Some(origin) = command.flag("origin") {
            let mut origin: Origin = serde_json::from_str(origin).expect("an origin");
            for (id, end) in archive.origin.take().unwrap_or_default().replaces {
                origin.replaces.entry(id).or_insert(end);
            }
            archive.origin = Some(origin);
        }
        (archive.bootstraps).insert(json!(sim.resource.spec.bootstrap).to_string());
        sim.backups.report = Some(ArchiveReport {
            at: sim.now(),
            catalog: Some(Catalog::default()),
            ..ArchiveReport::default()
        });
        log.is_some()
    }
}

impl Archive {
    fn last_epoch(&self) -> Epoch {
        self.log
            .last()
            .map_or(Epoch(0), |write| write.position.epoch)
    }

    /// Returns false, and writes nothing, if `log` conflicts with the archived one.
    fn append(&mut self, log: &[Write], history: Epoch) -> bool {
        let continues = history == self.end.history && log.starts_with(&self.log);
        if !continues && history <= self.end.history {
            return false;
        }
        let index = Index(log.len() as u64);
        let is_idle = continues && index == self.end.index;
        self.end = End {
            history,
            index,
            tip: if is_idle { self.end.tip + 1 } else { 1 },
        };
        self.log = log.to_vec();
        true
    }
}
