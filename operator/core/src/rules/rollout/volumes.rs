//! Which volume moves to a new storage class next. As in a rolling update, replicas go first, and a
//! standby or primary only after another node has taken its role. Groups follow the candidates.

use std::cmp::Reverse;

use standby_api::NodeRole;

use super::availability::check_others_stable;
use crate::model::{NodeFacts, Observation, role_in};
use crate::rules::repair::{self, Delay};
use crate::spec::policy::MayMove;

/// The nodes in the spec whose PVC has another class than it names, in the order of replacement.
pub(crate) fn in_other_class(observation: &Observation) -> Vec<&str> {
    let cluster = &observation.cluster;
    let groups = cluster.groups.iter().filter(|group| group.never_promoted);
    let members = groups.flat_map(|group| group.members.iter().rev());
    let lacks_class = |name: &&str| {
        let pvc = observation.any_node(name).and_then(|it| it.pvc.as_ref());
        let class = cluster.desired_for(name).storage_class.as_deref();
        pvc.is_some_and(|pvc| pvc.lacks_class(class))
    };
    let all = cluster.wanted.iter().rev().chain(members);
    let mut names: Vec<&str> = all.map(String::as_str).filter(lacks_class).collect();
    names.sort_by_key(|name| {
        let (facts, role) = (
            observation.any_node(name),
            role_in(observation.view(), name),
        );
        (
            !observation.wanted(name),
            Reverse(facts.is_some_and(NodeFacts::is_losing_volume)),
            role == NodeRole::Primary,
            role == NodeRole::Synchronous,
            // The others would wait for a node that does not start in its class.
            facts.is_some_and(|it| it.live().is_some()),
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
    let (nodes, needed) = if cluster.sites.is_replica() {
        (observation.replicas.len(), 2)
    } else if observation.wanted(name) {
        let unfenced = cluster
            .wanted
            .iter()
            .filter(|it| !observation.is_fenced(it));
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
    if let Some((damaged, _)) = repair::damaged(observation).next() {
        return Err(Delay::Waiting(format!("{damaged} must be repaired first")));
    }
    repair::check_redundant(observation, name)?;
    check_others_stable(observation, name).map_err(Delay::Waiting)?;
    if cluster.policy.may_move(observation.wall) != MayMove::Yes {
        return Err(Delay::Waiting("no maintenance window is open".into()));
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
