//! Which copy leaves an expiring host next.
//!
//! Karpenter evicts no pod with a local volume, because the operator forbids that. But when a host's
//! grace period ends, it deletes the pod regardless of the disruption budget, and hosts that started
//! together expire together. So the operator rebuilds these nodes elsewhere first, one at a time. The
//! deadline does not wait for a maintenance window, so neither does this.
//!
//! The volume's host decides, because its pod may be pending or missing.

use standby_core::Micros;

use super::volumes::{check_volume_is_spare, in_replacement_order};
use crate::model::{Observation, PvcFacts};
use crate::rules::damage::Delay;

/// A node whose volume will be lost with its host.
pub(crate) struct Evacuation<'a> {
    pub node: &'a str,
    /// Since when the host has been expiring.
    pub since: Micros,
    host: &'a str,
    pvc: &'a PvcFacts,
    /// The node's next pod would tolerate the host's taint, so its new volume could end up there.
    pub could_return: bool,
}

impl<'a> Evacuation<'a> {
    pub(crate) fn next(observation: &'a Observation) -> Option<Self> {
        let due = in_replacement_order(observation, |node| {
            Evacuation::of(observation, node).is_some()
        });
        // A pod that tolerates the taint cannot leave, and must not hold up the others.
        due.into_iter()
            .filter_map(|node| Self::of(observation, node))
            .min_by_key(|next| next.could_return)
    }

    pub(crate) fn of(observation: &'a Observation, node: &'a str) -> Option<Self> {
        let facts = observation.any_node(node)?;
        let pvc = facts.pvc.as_ref()?;
        let desired = observation.cluster.desired_for(node);
        Some(Self {
            node,
            since: pvc.host_expiring_since?,
            host: pvc.bound_to_host.as_deref()?,
            pvc,
            could_return: match facts.pod.as_ref().filter(|pod| pod.host.is_some()) {
                Some(pod) if pod.cordoned => false,
                // The next pod is like this one, whose toleration may be an admission webhook's.
                Some(_) if desired.trial.is_rolled_back() || !observation.is_outdated(node) => true,
                _ => desired.tolerates_karpenter,
            },
        })
    }

    pub(crate) fn why(&self) -> String {
        let Self { node, host, .. } = self;
        format!("Karpenter is removing host {host} with the volume of {node}")
    }

    /// Checks that the node may leave its role, and then its volume.
    pub(crate) fn check(&self, observation: &Observation) -> Result<(), Delay> {
        if !self.pvc.topology_known {
            return Err(Delay::Waiting("its PersistentVolume is being read".into()));
        }
        if observation.cluster.requests.paused {
            return Err(Delay::Blocked("the cluster is paused: resume it".into()));
        }
        if self.could_return {
            return Err(Delay::Blocked(format!(
                "its pod tolerates the host's taint, and could return there: {}",
                toleration_remedy(observation, self.node)
            )));
        }
        check_volume_is_spare(observation, self.node)
    }
}

/// What the administrator can do about a pod of `node` that tolerates Karpenter's taint.
pub(crate) fn toleration_remedy(observation: &Observation, node: &str) -> &'static str {
    if observation.cluster.desired_for(node).tolerates_karpenter {
        "remove that toleration from placement.tolerations, or give it the key of another taint"
    } else if observation.is_outdated(node) {
        "the spec has no such toleration, and the rolling update must reach this pod"
    } else {
        "the spec has no such toleration, so exempt the pod from the admission policy that adds it"
    }
}
