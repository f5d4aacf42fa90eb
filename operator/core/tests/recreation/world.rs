//! Two Kubernetes clusters with one manifest and one store, and what the checks know about them.

use std::collections::{BTreeMap, BTreeSet};

use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use standby_api::{Interface, StandbyView};
use standby_core::Epoch;
use standby_operator_core::limits::JUMP_ORIGIN_MS;
use standby_operator_core::observe::FirstSeen;

use super::store::Store;
use crate::simulation::{Pvc, Sim, Volume, Write};

/// Keeps the UIDs, volume IDs and runs of the simulations apart.
pub const NUMBERS_PER_SIMULATION: u32 = 10_000;

/// Identifies a write in any log.
pub type WriteId = (u32, u64);

pub fn write_id(write: &Write) -> WriteId {
    (write.run, write.position.index.0)
}

pub struct Kubernetes {
    pub sim: Sim,
    /// The `StandbyCluster` exists.
    pub is_applied: bool,
    /// Its archiver is able to continue the archive with this ID.
    pub archives: Option<String>,
    /// Its PVCs were restored by a backup tool, and no cluster has started on them yet.
    pub has_copies: bool,
}

/// What a tool such as Velero has saved.
#[derive(Clone)]
pub struct Copy {
    pub pvcs: BTreeMap<String, Pvc>,
    pub volumes: BTreeMap<String, Volume>,
    pub view: Option<Box<StandbyView>>,
}

/// The cluster that has started last.
#[derive(Clone, Debug)]
pub struct Last {
    pub kubernetes: usize,
    /// The `spec.bootstrap` that it started with, and how many writes the source had then.
    pub bootstrap: (Value, usize),
    /// It started while nothing else ran and the store could be read, and nothing else has run since.
    pub is_alone: bool,
    pub is_archived: bool,
    pub has_all_volumes: bool,
}

pub struct World {
    pub kubernetes: [Kubernetes; 2],
    pub store: Store,
    /// The spec in Git.
    pub manifest: Value,
    pub copy: Option<Copy>,
    pub last: Option<Last>,
    /// The writes that the user has chosen to go without.
    pub waived: BTreeSet<WriteId>,
    /// The IDs of the clusters whose site was demoted.
    pub demoted: BTreeSet<String>,
    /// The history of each write, by the ID of the cluster that acknowledged it.
    histories: BTreeMap<(String, WriteId), Epoch>,
    /// Makes the user's choices, and restarts the operator.
    pub rng: StdRng,
    /// The candidate that the user chooses when asked, instead of a random one.
    pub preference: Option<&'static str>,
    /// What the status offered when it last asked.
    pub offers: Vec<String>,
    pub applies: usize,
    pub choices: usize,
    pub events: Vec<String>,
}

pub fn store_spec() -> Value {
    json!({"url": "s3://backups", "credentialsSecret": {"name": "s3"}})
}

impl World {
    pub fn new(interface: Interface, instances: i32, has_backups: bool, seed: u64) -> Self {
        let backup = json!({"store": store_spec(), "verify": {"enabled": false}});
        let manifest = json!({
            "interface": interface,
            "instances": instances,
            "durability": if instances == 1 { "Available" } else { "Strict" },
            "storage": {"size": "1Gi", "deletionPolicy": "Retain"},
            "backup": has_backups.then_some(backup),
        });
        let kubernetes = [1, 2].map(|number| {
            let mut sim = Sim::with_spec(&manifest, 5);
            sim.counter = number * NUMBERS_PER_SIMULATION;
            sim.first_seen = Some(FirstSeen::default());
            sim.allows_invalid_spec = true;
            sim.advance(JUMP_ORIGIN_MS);
            Kubernetes {
                sim,
                is_applied: false,
                archives: None,
                has_copies: false,
            }
        });
        Self {
            kubernetes,
            store: Store::default(),
            manifest,
            copy: None,
            last: None,
            waived: BTreeSet::new(),
            demoted: BTreeSet::new(),
            histories: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            preference: None,
            offers: Vec::new(),
            applies: 0,
            choices: 0,
            events: Vec::new(),
        }
    }

    pub fn sim(&mut self, at: usize) -> &mut Sim {
        &mut self.kubernetes[at].sim
    }

    /// Runs one step of a Kubernetes, while the other is idle. Returns whether a write was acknowledged.
    pub fn step(&mut self, at: usize, is_archived: bool) -> bool {
        let other = &self.kubernetes[1 - at];
        self.store.written_elsewhere.clone_from(&other.archives);
        self.kubernetes[1 - at]
            .sim
            .advance(crate::simulation::STEP_MS);
        let sim = &mut self.kubernetes[at].sim;
        sim.step();
        self.store.run_pods(sim);
        let has_written = sim.has_written;
        if has_written {
            let id = sim.spec().id.0.clone();
            let mut writes = sim.acknowledged.iter().rev();
            let mut key = || Some((id.clone(), write_id(writes.next()?)));
            let (new, previous) = (key().expect("a write"), key());
            let previous = previous.and_then(|key| self.histories.get(&key).copied());
            let view = sim
                .volume(&sim.primary())
                .and_then(|volume| volume.adopted.as_ref());
            let loss = view.and_then(|view| Some(view.loss?.epoch));
            self.histories
                .insert(new, previous.max(loss).unwrap_or_default());
        }
        if is_archived {
            self.archive(at);
        }
        has_written
    }

    /// The history of the last write that a Kubernetes has acknowledged.
    pub fn history(&self, at: usize) -> Option<Epoch> {
        let sim = &self.kubernetes[at].sim;
        let id = sim.operator.reconciler.spec().cluster()?.id.0.clone();
        let key = (id, write_id(sim.acknowledged.last()?));
        self.histories.get(&key).copied()
    }

    /// Lets the archiver of a Kubernetes catch up, or record that it is idle.
    pub fn archive(&mut self, at: usize) {
        let history = self.history(at);
        let kubernetes = &mut self.kubernetes[at];
        if !kubernetes.is_applied {
            return;
        }
        let sim = &mut kubernetes.sim;
        let log = sim.acknowledged.clone();
        let is_home = !sim.spec().sites.is_replica();
        let log = history
            .filter(|_| is_home)
            .map(|history| (&log[..], history));
        if is_home && log.is_none() {
            return;
        }
        let is_archived = self.store.archive(sim, log);
        if !self.store.is_unreachable {
            kubernetes.archives = is_archived.then(|| sim.spec().id.0.clone());
        }
        if let Some(last) = self.last.as_mut().filter(|last| last.kubernetes == at) {
            last.is_archived |= is_archived;
        }
    }
}
