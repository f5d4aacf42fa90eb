//! A walk, and how a seed chooses one.

use std::fmt;

use json_patch::merge;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;

use self::Trait::*;
use super::changes::{BROKEN, Change, MISSING_SECRET, MISTYPED, REFUSED};
use super::faults::{self, Fault, MEMORY_LIMIT_MIB, Target};
use crate::simulation::Sim;

/// The waits between events that let the operator's timeouts pass, or just not.
const LONG_WAITS_SECONDS: [u64; 6] = [20, 50, 65, 80, 150, 400];

/// These end a process, which makes the operator act on whatever state the other events have left.
const COMMON_FAULTS: [Fault; 4] = [
    Fault::Crash(Target::Primary),
    Fault::Drain(Target::Primary),
    Fault::Drain(Target::Replica),
    Fault::VolumeLost(Target::Primary),
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Walk {
    pub nodes: u8,
    pub traits: Vec<Trait>,
    pub steps: Vec<Step>,
}

/// How a cluster differs from a healthy etcd cluster with a quota, on volumes that can move and expand.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trait {
    Zeo,
    /// The quota follows the size of the volume.
    DefaultQuota,
    Tenants,
    /// Unless it has tenants, its clients need no credentials.
    Plaintext,
    LocalVolumes,
    Unexpandable,
    /// A file system grows only when it is remounted.
    OfflineExpansion,
    /// Replicas receive writes only while the primary waits for them.
    LaggingReplicas,
    /// The key of the bucket is wrong, so no backup is ever taken.
    FailingBackups,
    /// The pods tolerate Karpenter's taint.
    Toleration,
    WindowClosed,
    /// A host takes longer than a minute to pull an image.
    SlowPulls,
    SlowApi,
    /// The API server stores none of the newest fields of the status.
    OlderCrd,
    /// The walk begins before the cluster has pods.
    New,
}

const TRAIT_PERCENTAGES: [(Trait, u32); 15] = [
    (Zeo, 25),
    (DefaultQuota, 20),
    (Tenants, 25),
    (LocalVolumes, 65),
    (Unexpandable, 25),
    (OfflineExpansion, 20),
    (LaggingReplicas, 20),
    (FailingBackups, 15),
    (Toleration, 15),
    (WindowClosed, 20),
    (SlowPulls, 8),
    (SlowApi, 5),
    (OlderCrd, 8),
    (New, 6),
    (Plaintext, 10),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub event: Event,
    /// The time until the next event.
    pub wait_seconds: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Change(Change),
    /// The user takes the last change back.
    Undo,
    Fault(Fault),
    /// Whatever keeps this node from working ends.
    Recover(Target),
    /// All faults end.
    RecoverAll,
    /// The administrator does what the status says.
    FollowStatus,
}

impl Walk {
    /// The lowest seeds begin with each fault, followed by each change, for each number of nodes.
    pub fn generate(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let traits = TRAIT_PERCENTAGES.iter();
        let mut walk = Self {
            traits: traits
                .filter_map(|(name, percent)| rng.random_ratio(*percent, 100).then_some(*name))
                .collect(),
            nodes: pick(rng, &[1, 2, 2, 2, 3, 3, 3, 4]),
            steps: Vec::new(),
        };
        let mut events = Vec::new();
        if let Some((nodes, fault, change)) = pair(seed) {
            walk.nodes = nodes;
            walk.suit(fault, change);
            events = vec![Event::Fault(fault), Event::Change(change)];
        }
        let count = rng.random_range(2..=7);
        while events.len() < count {
            events.push(random_event(rng));
        }
        for event in events {
            // A step takes 1.5 s, so the short waits reach every step of an update.
            let wait_seconds = match rng.random_range(0..10) {
                0 => 0,
                1..=5 => rng.random_range(1..=25),
                _ => pick(rng, &LONG_WAITS_SECONDS),
            };
            walk.steps.push(Step {
                event,
                wait_seconds,
            });
        }
        walk
    }

    /// Gives the cluster the traits without which the fault or the change would be void.
    fn suit(&mut self, fault: Fault, change: Change) {
        let needs_tenants = fault == Fault::TenantFull || change == Change::HigherTenantQuota;
        let needs_etcd = matches!(fault, Fault::QuotaFull | Fault::MemoryFull)
            || matches!(
                change,
                Change::HigherQuota | Change::TooLowQuota | Change::Users
            );
        if needs_tenants || needs_etcd {
            self.traits.retain(|name| *name != Zeo);
        }
        if needs_tenants && !self.has(Tenants) {
            self.traits.push(Tenants);
        }
        if change == Change::NoCredentials {
            self.traits
                .retain(|name| ![Tenants, Plaintext].contains(name));
        } else if fault == Fault::PoliciesLost && !self.has(Plaintext) {
            self.traits.push(Plaintext);
        }
    }

    /// The resource that the walk begins with, before the operator has seen it.
    pub fn cluster(&self) -> Sim {
        let mut spec = json!({
            "storage": {"size": "2Gi"},
            "resources": {"limits": {"cpu": "100m", "memory": format!("{MEMORY_LIMIT_MIB}Mi")}},
        });
        let is_etcd = !self.has(Zeo);
        let bucket = json!({"url": "s3://backups/db", "credentialsSecret": {"name": "s3"}});
        let toleration = json!({"key": "karpenter.sh/disrupted", "operator": "Exists"});
        let tenants = json!({
            "tenantQuota": "8Mi",
            "auth": {"rootPasswordSecret": {"name": "root"}},
            "autoCompactionRetention": "5m",
            "users": [{"name": "shop", "readWrite": ["/shop/"]}],
        });
        for (applies, patch) in [
            (!is_etcd, json!({"interface": "Zeo"})),
            (
                is_etcd && !self.has(DefaultQuota),
                json!({"etcd": {"quota": "256Mi"}}),
            ),
            (is_etcd && self.has(Tenants), json!({"etcd": tenants})),
            (
                self.has(Plaintext) && !self.has(Tenants),
                json!({"tls": {"client": "Disabled"}}),
            ),
            (
                self.has(FailingBackups),
                json!({"backup": {"store": bucket}}),
            ),
            (
                self.has(Toleration),
                json!({"placement": {"tolerations": [toleration]}}),
            ),
        ] {
            if applies {
                merge(&mut spec, &patch);
            }
        }
        let mut sim = Sim::with_spec(&spec, 30);
        sim.scale(self.nodes.into());
        sim.set_window(!self.has(WindowClosed));
        sim.operator.highest_serial = self.nodes.into();
        sim.local_volumes = self.has(LocalVolumes);
        sim.allows_expansion = !self.has(Unexpandable);
        sim.expands_offline = self.has(OfflineExpansion);
        sim.store = faults::initial_store(&sim);
        sim.broken.insert(BROKEN.into());
        sim.broken.insert(MISTYPED.into());
        sim.missing_classes.insert(MISTYPED.into());
        sim.refused.insert(REFUSED.into());
        sim.missing_secrets.insert(MISSING_SECRET.into());
        sim.missing_secrets.insert(MISTYPED.into());
        sim
    }

    pub fn has(&self, name: Trait) -> bool {
        self.traits.contains(&name)
    }
}

fn pair(seed: u64) -> Option<(u8, Fault, Change)> {
    let index = usize::try_from(seed).ok()?;
    let change = Change::ALL[index / 3 % Change::ALL.len()];
    let fault = Fault::ALL.get(index / 3 / Change::ALL.len())?;
    Some(([1, 2, 3][index % 3], *fault, change))
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("there are choices")
}

fn random_event(rng: &mut StdRng) -> Event {
    match rng.random_range(0..100) {
        // Most of the operator's decisions concern an update that works.
        0..8 => Event::Change(Change::PodSettings),
        8..32 => Event::Change(pick(rng, &Change::ALL)),
        32..36 => Event::Undo,
        36..42 => Event::Fault(Fault::OperatorRestart),
        42..52 => Event::Fault(pick(rng, &COMMON_FAULTS)),
        52..82 => Event::Fault(pick(rng, &Fault::ALL)),
        82..88 => Event::Recover(pick(rng, &Target::ALL)),
        88..94 => Event::RecoverAll,
        _ => Event::FollowStatus,
    }
}

impl fmt::Display for Walk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {} nodes, {:?}", self.nodes, self.traits)?;
        for step in &self.steps {
            match step.wait_seconds {
                0 => writeln!(f, "  {:?}", step.event)?,
                seconds => writeln!(f, "  {:?}, then {seconds} s", step.event)?,
            }
        }
        Ok(())
    }
}
