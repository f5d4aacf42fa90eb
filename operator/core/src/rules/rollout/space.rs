//! Compares a node's quotas and memory limit with those of the current spec.

use standby_api::reasons::ConditionReason as Reason;

use crate::model::{Aspect, Limits, NodeReport, Observation, Problem};
use crate::spec::interface::default_quota;

/// The problem of a spec whose memory limit (`MemoryFull`) or quota the data does not fit.
pub(super) fn low_limit(reason: Reason, shortage: &str) -> Problem {
    let field = match reason {
        Reason::MemoryFull => "resources.limits.memory",
        _ => "etcd.quota",
    };
    let message = format!("{shortage}: raise {field}, or delete unneeded keys, then compact");
    Aspect::Stall.problem(reason, message)
}

/// The limits of the spec that the pod `name` was built from, if that is an earlier one that is known.
fn old_limits<'a>(observation: &'a Observation, name: &str) -> Option<&'a Limits> {
    let pod = observation.any_pod(name)?;
    let desired = observation.cluster.desired_for(name);
    desired.earlier_limits.get(pod.built_from.as_ref()?)
}

/// Whether the pod `name` has a spec that is neither current nor recorded, such as one that the user
/// edited again before it was proved.
pub(crate) fn has_unknown_spec(observation: &Observation, name: &str) -> bool {
    observation.is_outdated(name) && old_limits(observation, name).is_none()
}

/// The quota that `limits` give the node of `report`.
fn quota(limits: &Limits, report: &NodeReport) -> u64 {
    let default = || default_quota(report.disk_total_bytes);
    limits.quota.unwrap_or_else(default)
}

/// Whether `to` is higher than `from` in the limit that the node of `report` has reached.
fn has_more_room(report: &NodeReport, from: &Limits, to: &Limits) -> bool {
    let storage = &report.storage;
    let has_more_memory = |reported: u64| match to.memory {
        // The kernel rounds a limit down to whole pages, so this compares mebibytes.
        Some(to) => to >> 20 > from.memory.unwrap_or(reported) >> 20,
        None => from.memory.is_some(),
    };
    if let Some(reported) = report.memory_full {
        return has_more_memory(reported);
    }
    if report.quota_reached {
        return quota(to, report) > quota(from, report);
    }
    let tenant_quota = |limits: &Limits| limits.tenant_quota.unwrap_or(u64::MAX);
    (storage.tenant_full && tenant_quota(to) > tenant_quota(from))
        || (storage.tenant_lacks_memory && storage.memory_limit_bytes.is_some_and(has_more_memory))
}

/// Whether the node or one of its tenants has reached a limit that the current spec raises. If the
/// pod's spec is unknown, any spec may raise the quota of a full store.
pub(crate) fn is_raised_for(observation: &Observation, name: &str) -> bool {
    let report = observation.live_by_name(name);
    let Some(report) = report.filter(|_| observation.is_outdated(name)) else {
        return false;
    };
    let new = &observation.cluster.desired_for(name).limits;
    match (old_limits(observation, name), report.memory_full) {
        (Some(old), _) => has_more_room(report, old, new),
        (None, Some(old)) => new.memory.is_none_or(|new| new >> 20 > old >> 20),
        (None, None) => {
            let reported = Limits {
                memory: report.storage.memory_limit_bytes,
                ..*new
            };
            let earlier = &observation.cluster.desired_for(name).earlier_limits;
            let mut earlier = earlier.values().chain([&reported]);
            report.quota_reached || earlier.any(|old| has_more_room(report, old, new))
        }
    }
}

/// Whether the node has an unproved spec, and is full although it might not be with the last healthy
/// one. That has a higher limit, or the data fits another node that still runs with it. An unknown spec
/// is also suspected if no such node is left.
pub(crate) fn is_short_by_spec(observation: &Observation, name: &str) -> bool {
    let desired = observation.cluster.desired_for(name);
    let report = observation.live_by_name(name);
    let Some(report) = report.filter(|report| report.quota_reached) else {
        return false;
    };
    let mut with_old_spec = observation
        .live_reports()
        .filter(|other| old_limits(observation, &other.node.name).is_some());
    if observation.is_outdated(name) {
        let best = with_old_spec.min_by_key(|other| other.quota_reached);
        return has_unknown_spec(observation, name) && best.is_none_or(|best| !best.quota_reached);
    }
    let old = desired.trial.fallback();
    let old = old.and_then(|hash| desired.earlier_limits.get(hash));
    old.is_some_and(|old| has_more_room(report, &desired.limits, old))
        || (report.memory_full.is_some() && with_old_spec.any(|other| other.memory_full.is_none()))
}

/// Whether the primary refuses writes at a limit that the current spec raises.
pub(crate) fn writes_await_update(observation: &Observation) -> bool {
    let view = observation.view().filter(|view| view.can_acknowledge());
    view.is_some_and(|view| is_raised_for(observation, &view.primary.name))
}

/// The limit that the current spec would lower to less than the node needs, if there is one.
pub(super) fn too_low_for(observation: &Observation, name: &str) -> Option<Problem> {
    let report = observation.any_node(name)?.live()?;
    let storage = &report.storage;
    let limits = &observation.cluster.desired_for(name).limits;
    if let Some(new) = limits.memory
        && storage.memory_limit_bytes.is_none_or(|old| new < old)
        && new < storage.memory_needed_bytes
    {
        let shortage = format!(
            "the keys need a memory limit of at least {} MiB, and the new spec has {} MiB",
            storage.memory_needed_bytes >> 20,
            new >> 20
        );
        return Some(low_limit(Reason::MemoryFull, &shortage));
    }
    // The files may hold compacted data, which the quota ignores. A trial is exact, so it decides
    // unless it would run on the primary.
    let old = quota(old_limits(observation, name)?, report);
    let new = quota(limits, report);
    let is_only_node = observation.cluster.wanted == [name] && observation.view_needs(name);
    (is_only_node && new < old && new <= storage.data_bytes).then(|| {
        let shortage = format!(
            "the database takes {} MiB, and the new spec has a quota of {} MiB",
            storage.data_bytes >> 20,
            new >> 20
        );
        low_limit(Reason::QuotaReached, &shortage)
    })
}
