//! What can run out: a node's disk, quota and memory, and the namespace's `ResourceQuota`s.

use k8s_openapi::api::core::v1::PodSpec;

use super::{Pod, Sim};

pub const MIB: u64 = 1 << 20;

/// What the database takes, in bytes. The simulated writes add nothing to it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Store {
    /// What counts toward etcd's quota.
    pub data: u64,
    /// The smallest memory limit that the keys fit.
    pub memory: u64,
    /// All files on a volume.
    pub disk: u64,
    /// What the largest tenant stores.
    pub tenant: u64,
    /// The smallest memory limit at which that tenant may grow.
    pub tenant_memory: u64,
}

#[derive(Clone, Copy, Debug)]
pub enum ResourceQuota {
    Pods(u64),
    /// The sum of the memory limits, in MiB.
    Memory(u64),
}

impl ResourceQuota {
    /// The API server's message if `new` does not fit beside `pods`.
    fn refusal<'a>(self, new: &Pod, pods: impl Iterator<Item = &'a Pod>) -> Option<String> {
        let (resource, unit, limit) = match self {
            Self::Pods(limit) => ("pods", "", limit),
            Self::Memory(limit) => ("limits.memory", "Mi", limit),
        };
        let usage = |pod: &Pod| match self {
            Self::Pods(_) => 1,
            Self::Memory(_) => pod.memory_limit.expect("a memory limit") / MIB,
        };
        let requested = usage(new);
        let used: u64 = pods.map(usage).sum();
        (used + requested > limit).then(|| {
            format!(
                "exceeded quota: small, requested: {resource}={requested}{unit}, used: \
                 {resource}={used}{unit}, limited: {resource}={limit}{unit}"
            )
        })
    }
}

pub(super) fn memory_limit(spec: &PodSpec) -> Option<u64> {
    let limits = spec.containers[0].resources.as_ref()?.limits.as_ref()?;
    let limit = &limits.get("memory")?.0;
    let (number, unit) = match limit.strip_suffix("Gi") {
        Some(number) => (number, 1_024 * MIB),
        None => (limit.trim_end_matches("Mi"), MIB),
    };
    Some(number.parse::<u64>().expect("a limit in Mi or Gi") * unit)
}

/// The number in the node's flag that starts with `prefix`. A quota that follows the disk has none.
pub(super) fn flag_bytes(spec: &PodSpec, prefix: &str) -> Option<u64> {
    let mut flags = spec.containers[0].args.iter().flatten();
    flags.find_map(|flag| flag.strip_prefix(prefix)?.parse().ok())
}

impl Sim {
    /// Like the API server, this names only the first quota that `new` exceeds.
    pub(super) fn quota_refusal(&self, new: &Pod) -> Option<String> {
        let mut quotas = self.quotas.iter();
        quotas.find_map(|quota| quota.refusal(new, self.pods.values()))
    }

    pub(super) fn fits_quotas_in_place_of(&self, name: &str, new: &Pod) -> bool {
        let others = self.pods.iter().filter(|(other, _)| *other != name);
        let others = others.map(|(_, pod)| pod);
        (self.quotas.iter()).all(|quota| quota.refusal(new, others.clone()).is_none())
    }

    pub fn file_system_bytes(&self, name: &str) -> u64 {
        let pvc = &self.pvcs[name];
        pvc.pending_resize.map_or(pvc.bytes, |(bytes, _)| bytes)
    }

    pub fn quota_bytes(&self, name: &str) -> u64 {
        self.quota_of(&self.pods[name], self.file_system_bytes(name))
    }

    fn quota_of(&self, pod: &Pod, file_system_bytes: u64) -> u64 {
        let half_disk = (file_system_bytes - 528 * MIB) / 2;
        let quota = pod.etcd_quota.unwrap_or(half_disk.min(2_048 * MIB));
        if self.is_etcd() { quota } else { u64::MAX }
    }

    fn used_bytes(&self, name: &str) -> u64 {
        self.store.disk + self.volume(name).map_or(0, |volume| volume.used_bytes)
    }

    pub fn is_disk_full(&self, name: &str) -> bool {
        self.used_bytes(name) >= self.file_system_bytes(name)
    }

    /// Whether the node would accept writes with the limits of `pod`, on a file system of that size.
    pub fn has_space(&self, name: &str, pod: &Pod, file_system_bytes: u64) -> bool {
        self.used_bytes(name) < file_system_bytes
            && self.store.data < self.quota_of(pod, file_system_bytes)
            && pod
                .memory_limit
                .is_none_or(|limit| limit >= self.store.memory)
    }

    /// Whether the node has reached a limit that a new pod raises, by its spec or by a remount.
    pub(super) fn gains_space_from_new_pod(&self, name: &str) -> bool {
        if self.process(name).is_none() {
            return false;
        }
        let (old, new) = (&self.pods[name], self.desired_pod(name));
        let bytes = self.pvcs[name].bytes;
        let raises_quota = self.quota_of(&new, bytes) > self.quota_bytes(name);
        (self.is_disk_full(name) && bytes > self.file_system_bytes(name))
            || (self.store.data >= self.quota_bytes(name) && raises_quota)
            || (self.exhausted_memory_limit(name).is_some() && new.memory_limit > old.memory_limit)
            || (self.is_tenant_full(name) && new.tenant_quota > old.tenant_quota)
            || (self.tenant_lacks_memory(name) && new.memory_limit > old.memory_limit)
    }

    /// Whether the node's memory limit makes the largest tenant count as full.
    pub fn tenant_lacks_memory(&self, name: &str) -> bool {
        let limit = self.pods[name].memory_limit;
        limit.is_some_and(|limit| limit < self.store.tenant_memory)
    }

    /// Whether the node would refuse the writes of the largest tenant as the primary.
    pub fn is_tenant_full(&self, name: &str) -> bool {
        let quota = self.pods.get(name).and_then(|pod| pod.tenant_quota);
        quota.is_some_and(|quota| self.store.tenant >= quota)
    }

    /// The node's memory limit, if the keys do not fit it.
    pub(super) fn exhausted_memory_limit(&self, name: &str) -> Option<u64> {
        let limit = self.pods[name].memory_limit;
        limit.filter(|limit| *limit < self.store.memory)
    }

    /// A node reports full memory as a reached quota too.
    pub(super) fn is_quota_reached(&self, name: &str) -> bool {
        self.store.data >= self.quota_bytes(name) || self.exhausted_memory_limit(name).is_some()
    }

    /// Whether the node runs, and would refuse writes as the primary.
    pub fn is_full(&self, name: &str) -> bool {
        self.process(name).is_some() && (self.is_disk_full(name) || self.is_quota_reached(name))
    }
}
