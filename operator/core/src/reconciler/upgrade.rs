//! One cluster's way through an upgrade of the node image, as `status.rollout.upgrade` reports it.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use standby_api::names;
use standby_api::v1alpha1::{
    NextStep, RolloutStatus, StandbyClusterStatus, UpgradeState as State, UpgradeStatus,
};
use standby_core::Micros;

use super::Reconciler;
use super::round::Round;
use crate::limits;
use crate::model::{GroupName, NodeFacts, Observation};
use crate::spec::policy::MayMove;
use crate::status::fields::truncate_text;
use crate::tracker::Writer;

/// What the reconciler knows about the upgrade between two passes.
#[derive(Debug, Default)]
pub(super) struct Upgrade {
    pub status: Option<UpgradeStatus>,
    pub soak: Micros,
    /// Why the driver has not admitted the cluster.
    obstacle: Option<String>,
}

impl Upgrade {
    /// The state of the upgrade to `image`. A stopped upgrade passes its slot on to the next image,
    /// which may be the correction.
    fn state(&self, image: &str, is_behind: bool) -> Option<State> {
        let status = self.status.as_ref()?;
        match status.state.parse().ok()? {
            state if status.image == image => Some(state),
            State::Stopped if is_behind => Some(State::Updating),
            _ => None,
        }
    }

    /// Whether the cluster may have `image`.
    pub(super) fn is_admitted(&self, image: &str) -> bool {
        use State::{Repairing, Soaking, Stopped, Updating};
        matches!(
            self.state(image, true),
            Some(Repairing | Updating | Stopped | Soaking)
        )
    }
}

fn ready_condition(status: &StandbyClusterStatus) -> Option<&Condition> {
    let mut conditions = status.conditions.iter();
    conditions.find(|condition| condition.type_ == names::CONDITION_READY)
}

fn has_lasted(since: &Time, limit: Micros, wall: Timestamp) -> bool {
    wall.duration_since(since.0).as_micros() >= i128::from(limit.0)
}

/// Groups that never take over do not count, because a partitioned one would keep the slot for good.
/// So would a pod that its volume ties to a cordoned host.
fn are_pods_updated(observation: &Observation) -> bool {
    let cluster = &observation.cluster;
    let own = observation.all_nodes();
    own.filter(|(name, _)| {
        observation.wanted(name) || cluster.group_name_of(name) == GroupName::Own
    })
    .filter_map(|(name, facts)| Some((name, facts.pod.as_ref()?)))
    .filter(|(_, pod)| !pod.cordoned)
    .all(|(name, pod)| pod.built_from.as_ref() == Some(&cluster.desired_for(name).built_from))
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
        let awaited = self
            .spec
            .cluster()
            .filter(|cluster| cluster.history.last_healthy.is_none())
            .and_then(|cluster| cluster.history.awaited_image.as_ref());
        let ready = self.status.as_ref().and_then(ready_condition);
        awaited.is_some_and(|(image, _)| self.upgrade.state(image, true) == Some(State::Waiting))
            && ready.is_some_and(|ready| ready.status == "True")
    }

    /// Starts the upgrade, or notes what it waits for.
    pub fn on_admission(&mut self, verdict: Result<(), String>, wall: Timestamp) {
        self.upgrade.obstacle = verdict.err();
        if let (None, Some(status)) = (&self.upgrade.obstacle, &mut self.upgrade.status) {
            *status = UpgradeStatus::new(status.image.clone(), State::Updating, Time(wall));
        }
        self.apply_admission();
    }

    pub(super) fn apply_admission(&mut self) {
        let image = self.spec.specified().map(|specified| &specified.image);
        let admitted = image.is_some_and(|image| self.upgrade.is_admitted(image));
        self.spec.set_admitted(admitted);
    }

    /// Advances the upgrade, and adds `rollout` to `status`.
    pub(super) fn report_rollout(
        &mut self,
        round: &Round,
        status: &mut StandbyClusterStatus,
        wall: Timestamp,
    ) {
        let specified = self
            .spec
            .specified()
            .filter(|specified| !specified.pins_image());
        self.upgrade.status = specified.and_then(|specified| {
            let image = &specified.image;
            let (state, message) = self.next_state(image, round, ready_condition(status)?, wall)?;
            let mut next = UpgradeStatus::new(image, state, Time(wall));
            next.message = truncate_text(&message);
            // A time in the future comes from a clock that ran ahead.
            if let Some(old) = &self.upgrade.status
                && (&old.image, &old.state) == (image, &next.state)
            {
                next.since = Time(old.since.0.min(wall));
            }
            Some(next)
        });
        let upgrade = self.upgrade.status.clone();
        if let Some(upgrade) = upgrade
            .as_ref()
            .filter(|upgrade| upgrade.state != State::Complete.as_str())
            && status.next.len() < names::NEXT_MAX
        {
            status.next.push(NextStep {
                action: truncate_text(&format!("upgrade to {}", upgrade.image)),
                why: upgrade.message.clone(),
            });
        }
        let mut rollout = RolloutStatus::default();
        (rollout.last_healthy, rollout.upgrade) = (self.spec.last_healthy().to_vec(), upgrade);
        status.rollout = Some(Box::new(rollout));
    }

    fn next_state(
        &self,
        image: &str,
        round: &Round,
        ready: &Condition,
        wall: Timestamp,
    ) -> Option<(State, String)> {
        let observation = &round.observation;
        let is_behind = self.spec.is_behind();
        let cluster = &observation.cluster;
        let is_ready = ready.status == "True";
        let is_unready_for = |limit_ms| {
            let limit = Micros::from_millis(limit_ms);
            !is_ready && !cluster.hibernated && has_lasted(&ready.last_transition_time, limit, wall)
        };
        let unready = || format!("the cluster is not Ready: {}", ready.message);
        let suspension = self.suspension(round, wall).map(str::to_owned);
        let state = self.upgrade.state(image, is_behind);
        Some(match state {
            Some(State::Updating | State::Stopped | State::Soaking) => {
                let refusals = &self.tracker.refusals;
                // The nodes of a replica cluster are checked like a group's.
                let refusal = refusals.get(Writer::PodCheck).or_else(|| {
                    let mut own = observation
                        .replicas
                        .iter()
                        .filter(|(name, _)| cluster.group_name_of(name) == GroupName::Own);
                    own.find_map(|(_, facts)| refusals.group_check(&facts.pod.as_ref()?.uid))
                });
                if is_ready && !is_behind && are_pods_updated(observation) {
                    self.soak(state == Some(State::Soaking), wall)
                } else if cluster.desired.rolled_back {
                    (State::Stopped, "the first pod was rolled back".to_owned())
                } else if let Some(refusal) = refusal {
                    (State::Stopped, refusal.message.clone())
                } else if is_unready_for(limits::UPGRADE_UNREADY_MS)
                    || (state == Some(State::Stopped) && !is_ready)
                {
                    (State::Stopped, unready())
                } else if let Some(why) = suspension.filter(|_| is_ready || cluster.hibernated) {
                    (State::Deferred, why)
                } else {
                    (State::Updating, "the pods are being replaced".to_owned())
                }
            }
            Some(State::Complete) if !is_behind => Self::soak_passed(),
            _ if !is_behind => return None,
            // The image may be the correction, and such a cluster would never get a slot.
            _ if is_unready_for(limits::POD_STUCK_MS)
                && (state == Some(State::Repairing) || has_failing_pod(observation)) =>
            {
                (State::Repairing, unready())
            }
            _ => match suspension {
                Some(why) => (State::Deferred, why),
                // Its failure would be blamed on the image, and stop the other clusters.
                None if cluster.desired.last_healthy.is_some() => {
                    let why = "no pod has become healthy with the last change of its spec";
                    (State::Deferred, why.to_owned())
                }
                None if is_unready_for(limits::UPGRADE_UNREADY_MS) => (State::Deferred, unready()),
                None if !is_ready => (State::Waiting, "the cluster is not Ready".to_owned()),
                None => {
                    let obstacle = self.upgrade.obstacle.as_deref();
                    (
                        State::Waiting,
                        obstacle.unwrap_or("it has no slot yet").to_owned(),
                    )
                }
            },
        })
    }

    fn soak(&self, has_begun: bool, wall: Timestamp) -> (State, String) {
        let soak = self.upgrade.soak;
        let status = self.upgrade.status.as_ref();
        if has_begun && status.is_some_and(|status| has_lasted(&status.since, soak, wall)) {
            return Self::soak_passed();
        }
        let seconds = soak.as_millis() / 1_000;
        (
            State::Soaking,
            format!("the cluster must stay Ready for {seconds} s"),
        )
    }

    fn soak_passed() -> (State, String) {
        (State::Complete, "the pods have the image".to_owned())
    }

    /// Why the operator replaces no working pod now.
    fn suspension(&self, round: &Round, wall: Timestamp) -> Option<&'static str> {
        let cluster = &round.observation.cluster;
        if self.is_paused(round) {
            Some("the cluster is paused, or its spec is invalid")
        } else if cluster.hibernated {
            Some("the cluster is hibernated")
        } else if are_all_pods_cordoned(&round.observation) {
            Some("all of its pods are on cordoned hosts")
        } else {
            (cluster.policy.may_move(wall) != MayMove::Yes)
                .then_some("no maintenance window is open")
        }
    }
}
