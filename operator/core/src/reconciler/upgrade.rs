//! Moves one cluster through an upgrade of the node image, and reports `status.rollout.upgrade`.
//! `rules/rollout/trial.rs` explains trials and slots.
//!
//! A cluster is `Waiting` until [`fleet`](super::fleet) gives it a slot. It is then `Updating` while
//! its pods are replaced, `Soaking` while it must stay `Ready`, and finally `Complete`. An update
//! that fails is `Stopped`, and keeps its slot so that the image spreads no further. A cluster that
//! cannot be updated now is `Deferred`, and delays no other. One whose pods have long been broken
//! is `Repairing`, and gets the image without a slot.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use standby_api::{NextStep, StandbyClusterStatus, UpgradeState as State, UpgradeStatus, names};
use standby_core::Micros;

use super::Reconciler;
use super::fleet::stored_state;
use super::round::Round;
use crate::limits;
use crate::model::{Aspect, GroupName, NodeFacts, Observation, PodFacts};
use crate::rules::site::own_nodes;
use crate::spec::policy::MayMove;
use crate::status::fields::truncate_text;
use crate::tracker::{Refusal, Writer};

/// What the reconciler knows about the upgrade between two passes.
#[derive(Clone, Debug, Default)]
pub(super) struct Upgrade {
    pub status: Option<UpgradeStatus>,
    /// How long the cluster must stay `Ready` with the new image.
    pub soak: Micros,
    /// Why the driver has not admitted the cluster.
    obstacle: Option<String>,
}

fn has_lasted(since: &Time, limit: Micros, wall: Timestamp) -> bool {
    wall.duration_since(since.0).as_micros() >= i128::from(limit.0)
}

/// Whether the `ready` condition has not been true for `limit_ms`. A hibernated cluster is not
/// expected to be `Ready`.
fn is_unready_for(round: &Round, ready: &Condition, limit_ms: u64, wall: Timestamp) -> bool {
    ready.status != "True"
        && !round.observation.cluster.hibernated
        && has_lasted(
            &ready.last_transition_time,
            Micros::from_millis(limit_ms),
            wall,
        )
}

fn not_ready_message(ready: &Condition) -> String {
    format!("the cluster is not Ready: {}", ready.message)
}

fn complete() -> (State, String) {
    (State::Complete, "the pods have the image".to_owned())
}

/// Whether the pods have the current spec. Two kinds of pod are ignored, because they could keep
/// the slot forever: those of groups that never take over, which may be partitioned, and those on
/// cordoned hosts, which their volumes may tie them to.
fn are_pods_updated(observation: &Observation) -> bool {
    let cluster = &observation.cluster;
    observation.all_nodes().all(|(name, facts)| {
        let counts = observation.wanted(name) || cluster.group_name_of(name) == GroupName::Own;
        let is_outdated = |pod: &PodFacts| !pod.cordoned && !cluster.is_current(name, pod);
        !counts || !facts.pod.as_ref().is_some_and(is_outdated)
    })
}

fn are_all_pods_cordoned(observation: &Observation) -> bool {
    let own = observation
        .all_nodes()
        .filter(|(name, _)| observation.cluster.group_name_of(name) == GroupName::Own);
    let mut pods = own.filter_map(|(_, facts)| facts.pod.as_ref()).peekable();
    pods.peek().is_some() && pods.all(|pod| pod.cordoned)
}

/// Whether a pod has a working host, but its container fails.
fn has_failing_pod(observation: &Observation) -> bool {
    let fails = |facts: &NodeFacts| {
        let pod = facts.active_pod().filter(|_| !facts.host.is_down());
        pod.is_some_and(|pod| pod.host.is_some() && pod.waits_on_error())
    };
    observation.all_nodes().any(|(_, facts)| fails(facts))
}

impl Reconciler {
    /// Whether the cluster could take the operator's node image now. The driver then asks
    /// [`admit`](super::fleet::admit) before the pass, and reports to [`Self::on_admission`].
    #[must_use]
    pub fn awaits_slot(&self) -> bool {
        let Some((cluster, specified)) = self.spec.cluster().zip(self.spec.specified()) else {
            return false;
        };
        let ready = self
            .status
            .as_ref()
            .and_then(|status| Aspect::Readiness.condition(status));
        cluster.pod.image != specified.pod.image
            && cluster.history.trial.fallback().is_none()
            && stored_state(self.upgrade.status.as_ref(), &specified.pod.image, true)
                == Some(State::Waiting)
            && ready.is_some_and(|ready| ready.status == "True")
    }

    /// Starts the upgrade, or notes what it waits for.
    pub fn on_admission(&mut self, verdict: Result<(), String>, wall: Timestamp) {
        if verdict.is_ok()
            && let Some(status) = &mut self.upgrade.status
        {
            (status.state, status.since) = (State::Updating.to_string(), Time(wall));
        }
        self.upgrade.obstacle = verdict.err();
        self.apply_admission();
    }

    /// Puts the operator's node image into the current spec, or takes it out, as the state requires.
    pub(super) fn apply_admission(&mut self) {
        use State::{Repairing, Soaking, Stopped, Updating};
        let image = self.spec.specified().map(|specified| &specified.pod.image);
        let state = image.and_then(|image| stored_state(self.upgrade.status.as_ref(), image, true));
        self.spec.set_admitted(matches!(
            state,
            Some(Repairing | Updating | Stopped | Soaking)
        ));
    }

    /// Advances the upgrade, and adds `rollout` to `status`.
    pub(super) fn report_rollout(
        &mut self,
        round: &Round,
        status: &mut StandbyClusterStatus,
        wall: Timestamp,
    ) {
        let upgrade = self.next_upgrade_status(round, status, wall);
        if let Some(upgrade) = &upgrade
            && upgrade.state != State::Complete.as_str()
            && status.next.len() < names::NEXT_MAX
        {
            status.next.push(NextStep {
                action: truncate_text(&format!("upgrade to {}", upgrade.image)),
                why: upgrade.message.clone(),
            });
        }
        self.upgrade.status.clone_from(&upgrade);
        let mut rollout = self.spec.pod_specs.status();
        rollout.upgrade = upgrade;
        status.rollout = Some(Box::new(rollout));
    }

    /// The new `status.rollout.upgrade`, or `None` if the cluster takes no part in an upgrade.
    fn next_upgrade_status(
        &self,
        round: &Round,
        status: &StandbyClusterStatus,
        wall: Timestamp,
    ) -> Option<UpgradeStatus> {
        let specified = self
            .spec
            .specified()
            .filter(|specified| specified.pod.pinned_image.is_none())?;
        let image = &specified.pod.image;
        let ready = Aspect::Readiness.condition(status)?;
        let is_behind = self.spec.is_behind();
        let (state, message) = match stored_state(self.upgrade.status.as_ref(), image, is_behind) {
            Some(state @ (State::Updating | State::Stopped | State::Soaking)) => {
                self.next_state_with_slot(state, round, ready, wall)
            }
            state if is_behind => self.next_state_without_slot(state, round, ready, wall),
            Some(State::Complete) => complete(),
            _ => return None,
        };
        let old = self.upgrade.status.as_ref();
        let old = old.filter(|old| old.image == *image && old.state == state.as_str());
        Some(UpgradeStatus {
            image: image.clone(),
            state: state.to_string(),
            // A time in the future comes from a clock that ran ahead.
            since: Time(old.map_or(wall, |old| old.since.0.min(wall))),
            message: truncate_text(&message),
        })
    }

    /// The next state, with its message, of a cluster whose update has begun.
    fn next_state_with_slot(
        &self,
        state: State,
        round: &Round,
        ready: &Condition,
        wall: Timestamp,
    ) -> (State, String) {
        let observation = &round.observation;
        let is_ready = ready.status == "True";
        if is_ready && !self.spec.is_behind() && are_pods_updated(observation) {
            return self.soak(state, wall);
        }
        if observation.cluster.desired.trial.is_rolled_back() {
            return (State::Stopped, "a pod was rolled back".to_owned());
        }
        if let Some(refusal) = self.refused_dry_run(observation) {
            return (State::Stopped, refusal.message.clone());
        }
        let stays_stopped = state == State::Stopped && !is_ready;
        if stays_stopped || is_unready_for(round, ready, limits::UPGRADE_UNREADY_MS, wall) {
            return (State::Stopped, not_ready_message(ready));
        }
        // A cluster that the image may have broken does not give up its slot.
        if (is_ready || observation.cluster.hibernated)
            && let Some(why) = self.suspension(round, wall)
        {
            return (State::Deferred, why.to_owned());
        }
        (State::Updating, "the pods are being replaced".to_owned())
    }

    /// The next state, with its message, of a cluster that still needs a slot.
    fn next_state_without_slot(
        &self,
        state: Option<State>,
        round: &Round,
        ready: &Condition,
        wall: Timestamp,
    ) -> (State, String) {
        let observation = &round.observation;
        // A broken cluster would never get a slot, although the new image may be the fix.
        if is_unready_for(round, ready, limits::POD_STUCK_MS, wall)
            && (state == Some(State::Repairing) || has_failing_pod(observation))
        {
            return (State::Repairing, not_ready_message(ready));
        }
        if let Some(why) = self.suspension(round, wall) {
            return (State::Deferred, why.to_owned());
        }
        // If an untried edit failed, the image would be blamed, and the other clusters would stop.
        if observation.cluster.desired.trial.fallback().is_some() {
            let why = "no pod has become healthy with the last change of its spec";
            return (State::Deferred, why.to_owned());
        }
        if is_unready_for(round, ready, limits::UPGRADE_UNREADY_MS, wall) {
            return (State::Deferred, not_ready_message(ready));
        }
        if ready.status != "True" {
            return (State::Waiting, "the cluster is not Ready".to_owned());
        }
        let obstacle = self.upgrade.obstacle.as_deref();
        (
            State::Waiting,
            obstacle.unwrap_or("it has no slot yet").to_owned(),
        )
    }

    /// The refusal of a dry run for one of the cluster's own pods.
    fn refused_dry_run(&self, observation: &Observation) -> Option<&Refusal> {
        let refusals = &self.tracker.refusals;
        if let Some(refusal) = refusals.get(Writer::PodCheck) {
            return Some(refusal);
        }
        // The nodes of a replica cluster never take over, so they are checked like those of a group.
        own_nodes(observation).find_map(|(_, facts)| refusals.group_check(&facts.pod.as_ref()?.uid))
    }

    /// The next state of a cluster that is `Ready` with the new image.
    fn soak(&self, state: State, wall: Timestamp) -> (State, String) {
        let soak = self.upgrade.soak;
        if state == State::Soaking
            && let Some(status) = &self.upgrade.status
            && has_lasted(&status.since, soak, wall)
        {
            return complete();
        }
        let seconds = soak.as_millis() / 1_000;
        let message = format!("the cluster must stay Ready for {seconds} s");
        (State::Soaking, message)
    }

    /// Why the operator may not replace working pods now, if there is a reason.
    fn suspension(&self, round: &Round, wall: Timestamp) -> Option<&'static str> {
        let cluster = &round.observation.cluster;
        if self.is_paused(round) {
            Some("the cluster is paused, or its spec is invalid")
        } else if cluster.hibernated {
            Some("the cluster is hibernated")
        } else if are_all_pods_cordoned(&round.observation) {
            Some("all of its pods are on cordoned hosts")
        } else if cluster.policy.may_move(wall) != MayMove::Yes {
            Some("no maintenance window is open")
        } else {
            None
        }
    }
}
