//! What can go wrong around a cluster, and how it ends.
//!
//! The operator cannot see a store's users, its history or the refused writes in its log, nor how clients
//! behave. The nodes' own tests cover those.

use serde_json::json;

use self::Fault::*;
use self::Target::*;
use super::administrator::has_unusable_setting;
use crate::simulation::{Host, MIB, Pod, ResourceQuota, Sim, Store};

pub const MEMORY_LIMIT_MIB: u64 = 512;

/// A node, by its role at the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Primary,
    /// Without one, the last node.
    Standby,
    /// Without one, the last node.
    Replica,
}

impl Target {
    pub const ALL: [Self; 3] = [Primary, Standby, Replica];

    pub fn resolve(self, sim: &Sim) -> String {
        let view = sim.recorded();
        let mut names = sim.specified_nodes();
        names.retain(|name| !name.contains("-eu-"));
        let found = view.and_then(|view| match self {
            Primary => Some(view.primary.name),
            Standby => view.synchronous.first().map(|node| node.name.clone()),
            Replica => names.iter().rfind(|name| !view.needs(name)).cloned(),
        });
        found.or_else(|| names.pop()).expect("the spec has a node")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    QuotaFull,
    MemoryFull,
    TenantFull,
    AllDisksFull,
    DiskFull(Target),

    Crash(Target),
    /// No new pod of the node starts, whatever its spec, and it needs one.
    BrokenNode(Target),
    HostDown(Target),
    Drain(Target),
    /// The data is gone for good, unless it is the last copy.
    VolumeLost(Target),
    /// Both at once, for the primary and the standby.
    InSyncVolumesLost,
    /// Karpenter is removing the hosts of all nodes but the primary.
    FollowerHostsExpire,
    AllHostsExpire,
    AllHostsCordoned,
    /// The node's host has no memory for a larger pod.
    SmallHost(Target),
    /// No host has CPU for another pod.
    NoCpu,

    /// A `NetworkPolicy` keeps the operator from the node.
    Partition(Target),
    /// The primary and the standby are cut off from the operator and the replicas, and go on.
    InSyncNodesIsolated,
    OperatorRestart,
    /// An operator with a new node image takes over, and may find no pod spec in the status.
    OperatorUpgrade,
    /// The resource is deleted and created again. No acknowledged write may be lost.
    Recreation,

    /// A `ResourceQuota` has room for one larger pod, and for no further one.
    TightMemoryQuota,
    /// A `ResourceQuota` allows just the existing number of pods.
    TightPodQuota,
    /// A `ResourceQuota` is lowered below what the pods use.
    ExceededQuota,
    CpuLimit,
    /// The `NetworkPolicy`s are deleted, and the API server refuses new ones.
    PoliciesLost,
}

impl Fault {
    pub const ALL: [Self; 33] = [
        QuotaFull,
        MemoryFull,
        TenantFull,
        AllDisksFull,
        DiskFull(Primary),
        DiskFull(Standby),
        Crash(Primary),
        Crash(Standby),
        BrokenNode(Replica),
        HostDown(Primary),
        HostDown(Standby),
        HostDown(Replica),
        Drain(Primary),
        Drain(Replica),
        VolumeLost(Primary),
        VolumeLost(Replica),
        InSyncVolumesLost,
        FollowerHostsExpire,
        AllHostsExpire,
        AllHostsCordoned,
        SmallHost(Primary),
        NoCpu,
        Partition(Primary),
        Partition(Replica),
        InSyncNodesIsolated,
        OperatorRestart,
        OperatorUpgrade,
        Recreation,
        TightMemoryQuota,
        TightPodQuota,
        ExceededQuota,
        CpuLimit,
        PoliciesLost,
    ];

    /// Does nothing if the fault is impossible now.
    pub fn strike(self, sim: &mut Sim) {
        let primary = Primary.resolve(sim);
        let used_memory = sim.pods.values().filter_map(|pod| pod.memory_limit);
        let used_mib = used_memory.sum::<u64>() / MIB;
        match self {
            QuotaFull | MemoryFull | TenantFull | AllDisksFull => self.fill(sim, &primary),
            DiskFull(target) | Crash(target) | BrokenNode(target) | HostDown(target)
            | Drain(target) | VolumeLost(target) | SmallHost(target) | Partition(target) => {
                self.strike_node(sim, &target.resolve(sim));
            }
            InSyncVolumesLost => {
                for name in [Standby.resolve(sim), primary] {
                    destroy_volume(sim, &name);
                }
            }
            FollowerHostsExpire => taint_hosts(sim, Host::Expiring, Some(&primary)),
            AllHostsExpire => taint_hosts(sim, Host::Expiring, None),
            AllHostsCordoned => taint_hosts(sim, Host::Cordoned, None),
            NoCpu => sim.hosts_lack_cpu = true,
            InSyncNodesIsolated => sim.isolate(&[&primary, &Standby.resolve(sim)]),
            OperatorRestart => sim.restart_operator(),
            OperatorUpgrade => {
                // The new operator can derive a spec only from pods that differ in nothing but their image.
                let is_current = |(name, pod): (&String, &Pod)| {
                    pod.built_from == sim.desired_pod(name).built_from
                };
                let has_spec = sim.operator.reconciler.spec().cluster().is_some();
                if has_spec && !has_unusable_setting(sim) && sim.pods.iter().all(is_current) {
                    sim.resource.status.as_mut().expect("a status").rollout = None;
                }
                sim.operator.settings.node_image = "node:1.1".into();
                sim.restart_operator();
            }
            Recreation if sim.acknowledged.is_empty() => {}
            Recreation => {
                // A resource that is created with `replicaOf` is meant to take no writes.
                sim.patch(&json!({"replicaOf": null}));
                // A foreground deletion collects what the cluster owns before the operator can act.
                sim.pvcs.retain(|_, pvc| !pvc.owned);
                sim.delete_cluster();
                sim.finish_pass();
                sim.reconcile();
                sim.recreate_cluster();
            }
            TightMemoryQuota => sim.quotas.push(ResourceQuota::Memory(used_mib + 300)),
            TightPodQuota => sim.quotas.push(ResourceQuota::Pods(sim.pods.len() as u64)),
            ExceededQuota => (sim.quotas).push(ResourceQuota::Memory(used_mib.saturating_sub(1))),
            CpuLimit => sim.is_throttled = true,
            PoliciesLost => {
                sim.policies.clear();
                sim.refuses_policies = true;
            }
        }
    }

    /// Clients can fill only a store that takes writes.
    fn fill(self, sim: &mut Sim, primary: &str) {
        if sim.write().is_none() || sim.process(primary).is_none() {
            return;
        }
        let pod = &sim.pods[primary];
        match self {
            AllDisksFull => sim.store.disk = sim.file_system_bytes(primary),
            _ if !sim.is_etcd() => {}
            QuotaFull => sim.store.data = sim.quota_bytes(primary),
            MemoryFull => sim.store.memory = pod.memory_limit.expect("a limit") + MIB,
            _ => sim.store.tenant = pod.tenant_quota.unwrap_or(0),
        }
    }

    fn strike_node(self, sim: &mut Sim, name: &str) {
        let host = sim.pods.get(name).and_then(|pod| pod.host.clone());
        let host = host.filter(|host| !sim.hosts[host].is_down());
        match (self, host) {
            (DiskFull(_), _) if sim.volume(name).is_some() => sim.fill_disk(name),
            (Crash(_), _) => sim.crash(name),
            (BrokenNode(_), _) => {
                sim.broken.insert(name.to_owned());
                sim.delete_pod(name);
            }
            (HostDown(_), Some(host)) => sim.set_host(&host, Host::Down),
            (Drain(_), Some(host)) => {
                sim.set_host(&host, |_| Host::Cordoned);
                sim.delete_pod(name);
            }
            (VolumeLost(_), _) => destroy_volume(sim, name),
            (SmallHost(_), Some(host)) => {
                let limit = sim.pods[name].memory_limit.expect("a limit");
                sim.host_memory
                    .insert(host, limit.max(MEMORY_LIMIT_MIB * MIB));
            }
            (Partition(_), _) => _ = sim.partitioned.insert(name.to_owned()),
            _ => {}
        }
    }
}

fn taint_hosts(sim: &mut Sim, state: Host, spared: Option<&String>) {
    for (name, pod) in &sim.pods {
        if let Some(host) = pod.host.as_ref().filter(|_| Some(name) != spared)
            && sim.hosts[host] == Host::Ready
        {
            sim.hosts.insert(host.clone(), state);
        }
    }
}

/// Nothing can bring back a cluster without any copy, so the last one that could take over is spared.
fn destroy_volume(sim: &mut Sim, name: &str) {
    let has_other_copy = sim.pvcs.iter().any(|(other, pvc)| {
        let has_data = sim.volume(other).is_some_and(|own| !own.log.is_empty());
        other != name && has_data && !pvc.never_promoted && !pvc.deleting
    });
    if has_other_copy && sim.volume(name).is_some() {
        sim.crash(name);
        sim.lose_volume(name);
        sim.volume_mut(name).log.clear();
    }
}

/// What the database takes before any fault.
pub fn initial_store(sim: &Sim) -> Store {
    Store {
        data: 100 * MIB,
        memory: if sim.is_etcd() { 200 * MIB } else { 0 },
        disk: 300 * MIB,
        tenant: 0,
        tenant_memory: 0,
    }
}

/// Brings back the node's host, network and image.
pub fn recover_node(sim: &mut Sim, name: &str) {
    sim.broken.remove(name);
    sim.reconnect_node(name);
    let own = sim.pods.get(name).and_then(|pod| pod.host.clone());
    let home = sim.volume(name).and_then(|volume| volume.host.clone());
    if let Some(host) = own.or(home) {
        sim.set_host(&host, |_| Host::Ready);
    }
}

pub fn add_capacity(sim: &mut Sim) {
    sim.hosts_lack_cpu = false;
    sim.host_memory.clear();
}

/// The operator leaves the only member of a group to the drain, which no annotation or budget blocks.
fn evict_members_from_expiring_hosts(sim: &mut Sim) {
    let is_expiring = |host: &String| sim.hosts[host] == Host::Expiring;
    let pods = sim.pods.iter();
    let members = pods.filter(|(_, pod)| pod.never_promoted && pod.host.iter().any(is_expiring));
    for name in Vec::from_iter(members.map(|(name, _)| name.clone())) {
        sim.delete_pod(&name);
    }
}

/// Ends all faults. Lost volumes stay lost, and Karpenter goes on.
pub fn recover_all(sim: &mut Sim) {
    sim.broken.retain(|name| !name.starts_with("db-"));
    sim.reconnect();
    for (host, state) in sim.hosts.clone() {
        if state != Host::Expiring {
            sim.set_host(&host, |_| Host::Ready);
        }
    }
    evict_members_from_expiring_hosts(sim);
    add_capacity(sim);
    sim.quotas.clear();
    sim.is_throttled = false;
    sim.refuses_policies = false;
    sim.store = initial_store(sim);
    (sim.volumes.values_mut()).for_each(|volume| volume.used_bytes = 0);
}
