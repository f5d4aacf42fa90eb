//! What may be true when the spec changes.
//!
//! The operator cannot see a store's users, its history or the refused writes in its log, nor how clients
//! behave. The nodes' own tests cover those.

use serde_json::json;

use self::Circumstance::*;
use super::changes::{BROKEN, REFUSED};
use crate::simulation::{Host, MIB, ResourceQuota, Sim, Store};

const MEMORY_LIMIT_MIB: u64 = 512;

/// The *last node* is the replica of three nodes, the standby of two, or the only one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Circumstance {
    QuotaFull,
    /// The quota is reached, and is derived from the size of the volume.
    DefaultQuotaFull,
    MemoryFull,
    DiskFull,
    /// A file system grows only when it is remounted.
    OfflineExpansion,
    /// An operator with a new node image takes over from a release that recorded no pod spec.
    EarlierRelease,

    PrimaryHostDown,
    LastHostDown,
    LastHostDrained,
    /// No pod of the last node starts, whatever its spec.
    LastPodBroken,
    /// The primary's host has no room for a larger pod.
    SmallHost,
    WindowClosed,
    /// The user wakes the cluster after the change.
    Hibernated,
    /// The changed resource is created again, over retained volumes.
    Recreated,

    OperatorRestarted,
    /// The API server stores none of the newest fields of the status.
    OlderCrd,
    SlowApi,

    /// A `ResourceQuota` has room for one larger pod, and for no further one.
    TightMemoryQuota,
    /// A `ResourceQuota` allows just the existing number of pods.
    TightPodQuota,
    /// A `ResourceQuota` was lowered below what the pods use.
    ExceededQuota,
    CpuLimit,
    /// A `NetworkPolicy` keeps the operator from the last node.
    NetworkPolicy,
    /// The hosts of all nodes are cordoned at once, and the volumes can move.
    HostsExpire,

    /// The user applies the change again while it is under way.
    Repeated,
    /// The user takes the change back while it is under way.
    Undone,
}

/// Each circumstance, and the combinations in which one gets in the way of the remedy for another.
pub const ALL: &[&[Circumstance]] = &[
    &[],
    &[QuotaFull],
    &[QuotaFull, WindowClosed],
    &[QuotaFull, LastHostDrained],
    &[DefaultQuotaFull],
    &[MemoryFull, WindowClosed],
    &[DiskFull],
    &[DiskFull, OfflineExpansion, WindowClosed],
    &[EarlierRelease],
    &[PrimaryHostDown],
    &[LastHostDown],
    &[LastHostDrained],
    &[LastPodBroken],
    &[SmallHost],
    &[WindowClosed],
    &[Hibernated],
    &[Recreated],
    &[OperatorRestarted],
    &[OlderCrd],
    &[SlowApi],
    &[TightMemoryQuota],
    &[TightPodQuota, TightMemoryQuota],
    &[ExceededQuota],
    &[CpuLimit],
    &[NetworkPolicy],
    &[HostsExpire],
    &[Repeated],
    &[Undone],
];

/// A cluster on local volumes that has long been in `circumstances`.
pub fn cluster_in(circumstances: &[Circumstance], nodes: u8) -> Sim {
    let mut spec = json!({
        "storage": {"size": "2Gi"},
        "resources": {"limits": {"cpu": "100m", "memory": format!("{MEMORY_LIMIT_MIB}Mi")}},
    });
    if !circumstances.contains(&DefaultQuotaFull) {
        spec["etcd"] = json!({"quota": "256Mi"});
    }
    let mut sim = Sim::with_spec(&spec, 8);
    sim.scale(nodes.into());
    sim.operator.highest_serial = nodes.into();
    sim.local_volumes = !circumstances.contains(&HostsExpire);
    sim.store = Store {
        data: 100 * MIB,
        memory: 200 * MIB,
        disk: 300 * MIB,
        tenant: 0,
    };
    sim.broken.insert(BROKEN.into());
    sim.refused.insert(REFUSED.into());
    assert!(sim.takes_writes(), "{}", sim.text);
    sim.clear_transcript();
    for circumstance in circumstances {
        circumstance.establish(&mut sim, nodes);
    }
    sim.settle();
    sim.advance(120_000);
    sim.settle();
    for circumstance in circumstances {
        circumstance.strike(&mut sim);
    }
    sim
}

impl Circumstance {
    /// Sets up what the operator has had time to react to.
    fn establish(self, sim: &mut Sim, nodes: u8) {
        let last = format!("db-{nodes}");
        let used_memory = u64::from(nodes) * MEMORY_LIMIT_MIB;
        match self {
            QuotaFull | DefaultQuotaFull => sim.store.data = sim.quota_bytes(&last),
            MemoryFull => sim.store.memory = (MEMORY_LIMIT_MIB + 1) * MIB,
            DiskFull => sim.store.disk = sim.pvcs[&last].bytes,
            OfflineExpansion => sim.expands_offline = true,
            PrimaryHostDown => sim.set_host(&sim.host_of(&sim.primary()), Host::Down),
            LastHostDown => sim.set_host(&sim.host_of(&last), Host::Down),
            LastHostDrained => {
                sim.set_host(&sim.host_of(&last), |_| Host::Cordoned);
                sim.delete_pod(&last);
            }
            LastPodBroken => {
                sim.delete_pod(&last);
                sim.broken.insert(last);
            }
            SmallHost => {
                let host = sim.host_of(&sim.primary());
                sim.host_memory.insert(host, MEMORY_LIMIT_MIB * MIB);
            }
            WindowClosed => sim.set_window(false),
            Hibernated => sim.edit().hibernated = true,
            Recreated => sim.patch(&json!({"storage": {"deletionPolicy": "Retain"}})),
            TightMemoryQuota => sim.quotas.push(ResourceQuota::Memory(used_memory + 300)),
            TightPodQuota => sim.quotas.push(ResourceQuota::Pods(nodes.into())),
            ExceededQuota => sim.quotas.push(ResourceQuota::Memory(used_memory - 1)),
            CpuLimit => sim.is_throttled = true,
            NetworkPolicy => {
                sim.partitioned.insert(last);
            }
            // These happen together with the change, or during it.
            EarlierRelease | OperatorRestarted | HostsExpire | OlderCrd | SlowApi | Repeated
            | Undone => {}
        }
    }

    /// Sets up what the operator first sees together with the change.
    fn strike(self, sim: &mut Sim) {
        match self {
            EarlierRelease => {
                sim.resource.status.as_mut().expect("a status").rollout = None;
                sim.operator.settings.node_image = "node:1.1".into();
                sim.restart_operator();
                sim.step();
            }
            Recreated => sim.recreate_cluster(),
            OperatorRestarted => sim.restart_operator(),
            HostsExpire => {
                for name in sim.running_nodes() {
                    sim.set_host(&sim.host_of(&name), |_| Host::Cordoned);
                }
            }
            _ => {}
        }
    }
}

/// Removes the fields of the status that the CRD of an earlier release lacks.
pub fn prune_status(sim: &mut Sim) {
    let mut status = json!(sim.status());
    status["committed"].take();
    if let Some(rollout) = status["rollout"].as_object_mut() {
        rollout.remove("previous");
    }
    sim.resource.status = serde_json::from_value(status).expect("a status");
}
