//! Whether the cluster can spare a node, for a rolling update or for a drain.

use standby_core::View;

use crate::health::connectivity::{is_resyncing, no_report_reason, peer_alive};
use crate::limits;
use crate::model::{LinkState, NodeFacts, NodeReport, NodeRole, Observation, PodFacts};

/// Whether Kubernetes and the operator agree that no process runs in the pod.
pub(crate) fn is_not_running(facts: &NodeFacts) -> bool {
    facts.live().is_none()
        && facts
            .active_pod()
            .is_some_and(|pod| pod.is_terminated() || pod.container.running.is_none())
}

/// A cluster whose primary is in its role, in a view that can acknowledge writes.
#[derive(Clone, Copy)]
pub(super) struct Serving<'a> {
    observation: &'a Observation,
    pub view: &'a View,
    primary: &'a NodeReport,
}

impl<'a> Serving<'a> {
    pub(super) fn of(observation: &'a Observation) -> Option<Self> {
        let view = observation.view()?;
        let primary = observation.live(&view.primary)?;
        (view.can_acknowledge() && primary.role == NodeRole::Primary).then_some(Self {
            observation,
            view,
            primary,
        })
    }

    /// Checks that the node is working and is not losing its volume.
    pub(super) fn check_stable(self, name: &str) -> Result<(), String> {
        self.check_working(name)?;
        if !self.observation.is_active(name) {
            return Err("its volume is lost or being deleted".into());
        }
        Ok(())
    }

    /// Whether the node is a replica that does not work, and is not merely getting its new pod.
    pub(super) fn is_replica_down(self, name: &str) -> bool {
        let observation = self.observation;
        let is_starting = |pod: &PodFacts| {
            let age = pod.created_at.map(|at| observation.wall.duration_since(at));
            observation.cluster.is_current(name, pod)
                && !pod.waits_on_error()
                && age.is_none_or(|age| age.as_millis() < i128::from(limits::POD_FAILING_MS))
        };
        let is_returning = observation.node(name).is_some_and(|facts| {
            !facts.is_host_down()
                && !is_resyncing(observation, name)
                && observation.cluster.refused_pod.as_deref() != Some(name)
                && facts.active_pod().is_none_or(is_starting)
        });
        !self.view.needs(name) && !is_returning && self.check_stable(name).is_err()
    }

    /// Checks that the node is the serving primary or a follower that is caught up.
    fn check_working(self, name: &str) -> Result<(), String> {
        let Self {
            observation,
            view,
            primary,
        } = self;
        let facts = observation.node(name).ok_or("it does not exist yet")?;
        if let Some(held) = &facts.held {
            return Err(held.to_string());
        }
        let pod = facts.pod.as_ref().ok_or("it has no pod")?;
        if pod.deleting_since.is_some() {
            return Err("its pod is being deleted".into());
        }
        let Some(report) = facts.live() else {
            return Err(match pod.waiting_reason.as_str() {
                "" => no_report_reason(facts),
                reason => reason.to_owned(),
            });
        };
        if report.refuses() {
            return Err(format!("it refuses: {}", report.refusal));
        }
        if report.epoch() != view.epoch {
            return Err(format!("it has not adopted epoch {}", view.epoch));
        }
        if report.node == view.primary {
            if report.role != NodeRole::Primary || !report.serving {
                return Err("it is primary but not serving yet".into());
            }
            return Ok(());
        }
        let is_following = report.role == NodeRole::Follower
            && report.link.is_some_and(|link| link.state == LinkState::Up);
        let peer = primary
            .peer(&report.node)
            .filter(|peer| is_following && peer_alive(observation, peer))
            .ok_or("it does not follow the primary yet")?;
        match primary.excessive_lag(peer) {
            Some(lag) => Err(format!("it is catching up, {lag}")),
            None => Ok(()),
        }
    }
}

/// Checks that the pod `name` may be taken out of service. The error names the node to wait for. A
/// pod in which nothing runs may always be taken.
pub(crate) fn check_may_disrupt(observation: &Observation, name: &str) -> Result<(), String> {
    if observation.node(name).is_some_and(is_not_running) {
        return Ok(());
    }
    let serving = Serving::of(observation).ok_or("the primary, which is not in its role")?;
    for other in observation
        .cluster
        .wanted
        .iter()
        .filter(|other| *other != name)
    {
        serving
            .check_working(other)
            .map_err(|why| format!("{other}: {why}"))?;
    }
    Ok(())
}

/// Checks that every candidate but `name` works and keeps its volume.
pub(crate) fn check_others_stable(observation: &Observation, name: &str) -> Result<(), String> {
    let wanted = observation.cluster.wanted.iter();
    wanted.filter(|other| *other != name).try_for_each(|other| {
        let serving = Serving::of(observation).ok_or("the primary is not in its role")?;
        let stable = serving.check_stable(other);
        stable.map_err(|why| format!("{other}: {why}"))
    })
}

/// The `minAvailable` of the cluster's `PodDisruptionBudget`, or `None` for a single node.
///
/// One pod may be evicted while the cluster `is_steady` and every node is stable. While a pod is
/// not ready, only that pod may be evicted, so that a drain never takes a second one. Pods that
/// wait for a drained host are left out of the count if enough others remain, because that host may
/// run several of them.
pub(crate) fn min_available(observation: &Observation, is_steady: bool) -> Option<usize> {
    let wanted: Vec<&str> = observation
        .cluster
        .wanted
        .iter()
        .map(String::as_str)
        .collect();
    if wanted.len() < 2 {
        return None;
    }
    let pods = observation
        .nodes
        .values()
        .filter_map(NodeFacts::active_pod)
        .count();
    let schedulable: Vec<&str> = wanted
        .iter()
        .copied()
        .filter(|name| !observation.node(name).is_some_and(waits_for_volume_host))
        .collect();
    // The primary and its standbys must remain after one more eviction.
    let counted = if schedulable.len() < observation.cluster.synchronous_standbys + 2 {
        &wanted
    } else {
        &schedulable
    };
    let total = pods.max(wanted.len()) - (wanted.len() - counted.len());
    let any_unready = counted
        .iter()
        .any(|name| observation.pod(name).is_none_or(|pod| !pod.ready));
    let all_stable = Serving::of(observation).is_some_and(|serving| {
        counted
            .iter()
            .all(|name| serving.check_stable(name).is_ok())
    });
    let may_lose_one = any_unready || (all_stable && is_steady);
    Some(if may_lose_one { total - 1 } else { total })
}

/// Whether a pod is unschedulable and its volume is bound to a single host.
fn waits_for_volume_host(facts: &NodeFacts) -> bool {
    let is_bound = facts
        .pvc
        .as_ref()
        .is_some_and(|pvc| pvc.bound_to_host.is_some());
    is_bound && facts.active_pod().is_some_and(PodFacts::is_unschedulable)
}
