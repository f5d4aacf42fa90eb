//! Which volume moves to a new storage class next. As in a rolling update, replicas go first, and a
//! standby or primary only after another node has taken its role. Groups follow the candidates.

use std::cmp::Reverse;

use standby_api::Interface;

use super::availability::check_others_stable;
use crate::limits::VOLUME_HEADROOM_BYTES;
use crate::model::{NodeFacts, NodeReport, Observation, PvcFacts, role_in};
use crate::rules::damage::{self, Delay};
use crate::spec::policy::MayMove;

/// The nodes in the spec whose PVC has another class than it names, in the order of replacement.
pub(crate) fn in_other_class(observation: &Observation) -> Vec<&str> {
    in_replacement_order(observation, |name| observation.lacks_class(name))
}

/// The nodes in the spec whose volume `is_due`, in the order of replacement.
pub(crate) fn in_replacement_order(
    observation: &Observation,
    is_due: impl Fn(&&str) -> bool,
) -> Vec<&str> {
    let cluster = &observation.cluster;
    let groups = cluster.groups.iter().filter(|group| group.never_promoted);
    let members = groups.flat_map(|group| group.members.iter().rev());
    let all = cluster.wanted.iter().rev().chain(members);
    let mut names: Vec<&str> = all.map(String::as_str).filter(is_due).collect();
    names.sort_by_key(|name| {
        let facts = observation.any_node(name);
        (
            !observation.wanted(name),
            Reverse(facts.is_some_and(NodeFacts::is_losing_volume)),
            Reverse(role_in(observation.view(), name)),
            // The others would wait for a node that does not start in its class.
            facts.is_some_and(|facts| facts.live().is_some()),
        )
    });
    names
}

/// Checks that the node `name` may give up its role, and then its volume.
pub(crate) fn check_class_change(observation: &Observation, name: &str) -> Result<(), Delay> {
    let cluster = &observation.cluster;
    match cluster.desired_for(name).storage_class_exists {
        Some(true) => {}
        Some(false) => return Err(Delay::Blocked("that StorageClass does not exist".into())),
        None => return Err(Delay::Waiting("the StorageClass is being read".into())),
    }
    check_moved_volumes(observation)?;
    check_volume_is_spare(observation, name)?;
    if cluster.policy.may_move(observation.wall) != MayMove::Yes {
        return Err(Delay::Waiting("no maintenance window is open".into()));
    }
    Ok(())
}

/// Checks that the cluster can do without the working volume of `name` until a new one is in sync.
pub(super) fn check_volume_is_spare(observation: &Observation, name: &str) -> Result<(), Delay> {
    let cluster = &observation.cluster;
    let (nodes, needed) = if cluster.sites.is_replica() {
        (observation.replicas.len(), 2)
    } else if observation.wanted(name) {
        let unfenced = cluster
            .wanted
            .iter()
            .filter(|name| !observation.is_fenced(name));
        (unfenced.count(), cluster.synchronous_standbys + 2)
    } else {
        (0, 0)
    };
    if nodes < needed {
        return Err(Delay::Blocked(format!(
            "that needs {needed} unfenced nodes, so that one can be spared: raise spec.instances \
             until it is done"
        )));
    }
    if let Some((damaged, _)) = damage::damaged(observation).next() {
        return Err(Delay::Waiting(format!("{damaged} must be rebuilt first")));
    }
    damage::check_redundant(observation, name)?;
    check_data_fits(observation, name)?;
    check_others_stable(observation, name).map_err(Delay::Waiting)
}

/// Checks that the volume that would replace that of `name` holds the data, with space for writes.
pub(crate) fn check_data_fits(observation: &Observation, name: &str) -> Result<(), Delay> {
    let desired = observation.cluster.desired_for(name);
    let bytes = observation.new_volume_bytes(desired, Some(name));
    let Some(facts) = observation.any_node(name) else {
        return Ok(());
    };
    let (Some(pvc), Some(own)) = (&facts.pvc, &facts.report) else {
        return Ok(());
    };
    // A volume that is no smaller than the old one is enough. A storage class may provide more than
    // a PVC requests, so the requested sizes are comparable only within one class.
    let is_same_class = !observation.lacks_class(name);
    if bytes >= own.disk_total_bytes || (is_same_class && bytes >= pvc.reached_bytes()) {
        return Ok(());
    }
    let source = observation.live_primary().unwrap_or(own);
    let Some(needed) = space_for_data(desired.interface, pvc, own, source) else {
        return Err(Delay::Blocked(format!(
            "{} does not report the size of the data yet: if that lasts, update its image",
            source.node.name
        )));
    };
    // Another tenth covers the file system's overhead, and the writes until the resync is done.
    let needed = needed.saturating_add(VOLUME_HEADROOM_BYTES);
    let needed = needed.saturating_add(needed / 10).min(own.disk_total_bytes);
    if bytes >= needed {
        return Ok(());
    }
    Err(Delay::Blocked(format!(
        "the data needs a volume of {} MiB, but the new one of {name} would have {} MiB: raise \
         storage.size",
        needed.div_ceil(1 << 20),
        bytes >> 20
    )))
}

/// The space that the data needs, if that is known. `own` is the report of the node with `pvc`, and
/// `source` is the report of the node that it will resync from.
fn space_for_data(
    interface: Interface,
    pvc: &PvcFacts,
    own: &NodeReport,
    source: &NodeReport,
) -> Option<u64> {
    // The usage of a shared file system says nothing about the database.
    let is_shared = pvc.shares_file_system(own.disk_total_bytes);
    let used = (!is_shared).then(|| own.disk_total_bytes.saturating_sub(own.disk_free_bytes));
    let reported = Some(source.storage.data_bytes).filter(|bytes| *bytes > 0);
    match interface {
        // etcd's default quota is half of the volume without the headroom.
        Interface::Etcd => reported.or(used).map(|bytes| bytes.saturating_mul(2)),
        Interface::Zeo => {
            used.or_else(|| Some(reported?.saturating_add(source.storage.blob_bytes?)))
        }
    }
}

/// Checks that no volume of the new class has turned out too small.
fn check_moved_volumes(observation: &Observation) -> Result<(), Delay> {
    let Some(primary) = observation.live_primary() else {
        return Ok(());
    };
    for (name, facts) in &observation.nodes {
        if !observation.lacks_class(name)
            && let Some(report) = facts.live()
            && let Some(why) = report.lacks_space_unlike(primary)
        {
            return Err(Delay::Blocked(format!(
                "{why}: raise storage.size, or change storageClassName back"
            )));
        }
    }
    Ok(())
}

/// Why the node `name` must leave its role now for a new volume, if it must.
pub(super) fn demotion_reason(observation: &Observation, name: &str) -> Option<String> {
    let class = observation
        .cluster
        .desired_for(name)
        .storage_class
        .as_ref()?;
    let is_next = in_other_class(observation).first() == Some(&name);
    (is_next && check_class_change(observation, name).is_ok())
        .then(|| format!("the volume of {name} moves to storage class {class}"))
}
