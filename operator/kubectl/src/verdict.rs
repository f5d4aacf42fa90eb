//! Explains a cluster's failover state. It is derived from the operator's conditions, so that the
//! plugin cannot disagree with the operator.

use serde::Serialize;
use standby_api::reasons::{ConditionReason as Reason, Phase};
use standby_api::{StandbyCluster, StandbyClusterStatus, names};

use crate::cluster::{condition, is_paused, reason, replica_status, true_condition};

/// The failover state of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Failover {
    /// Nothing has failed.
    NotNeeded,
    /// A failover is in progress.
    #[serde(rename = "GoingOn")]
    InProgress,
    /// The primary is suspected but has not been declared failed.
    Suspected,
    /// The primary has failed, and no standby can be promoted.
    Blocked,
    /// The primary has failed, and the administrator must promote a node.
    #[serde(rename = "AwaitsPerson")]
    AwaitingManualPromotion,
    /// The primary has not failed, but a failover would not be possible.
    Impossible,
    /// The cluster is paused or hibernated, or is a replica cluster.
    Off,
    /// The operator has not reported a status yet.
    Unknown,
}

/// A failover state with its explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Verdict {
    /// The state.
    pub verdict: Failover,
    /// The explanation, in one or more sentences.
    pub why: String,
}

impl Verdict {
    fn new(verdict: Failover, why: impl Into<String>) -> Self {
        Self {
            verdict,
            why: why.into(),
        }
    }
}

/// Determines the failover state of `cluster`.
#[must_use]
pub fn verdict(cluster: &StandbyCluster) -> Verdict {
    let status = cluster.status.as_ref();
    let Some(status) = status.filter(|status| !status.conditions.is_empty()) else {
        return Verdict::new(
            Failover::Unknown,
            "the operator has not reconciled this cluster yet",
        );
    };
    let why = explanation(status);
    if is_paused(cluster) {
        let text = format!("the cluster is paused, which disables failover. {why}");
        return Verdict::new(Failover::Off, text);
    }
    if cluster.spec.hibernated {
        return Verdict::new(Failover::Off, format!("the cluster is hibernated. {why}"));
    }
    if replica_status(cluster).is_some() {
        let text = format!("a replica cluster is never promoted automatically. {why}");
        return Verdict::new(Failover::Off, text);
    }
    // Most reasons of `Stalled` have nothing to do with failover. `Safe` explains a missing standby.
    let stall = true_condition(status, names::CONDITION_STALLED);
    if let Some(failover) = stall.and_then(|_| stalled_failover(status)) {
        return Verdict::new(failover, why);
    }
    // `Reconciling` does not name the phase of a stalled cluster.
    let with_phase = match stall {
        Some(_) => names::CONDITION_AVAILABLE,
        None => names::CONDITION_RECONCILING,
    };
    match reason(status, with_phase) {
        Some(Reason::Phase(
            Phase::FailingOver
            | Phase::Adopting
            | Phase::SwitchingOver
            | Phase::Confirming
            | Phase::FailoverThrottled
            | Phase::Starting,
        )) => {
            return Verdict::new(Failover::InProgress, why);
        }
        Some(Reason::Phase(Phase::Suspected)) => {
            return Verdict::new(Failover::Suspected, why);
        }
        _ => {}
    }
    if reason(status, names::CONDITION_AVAILABLE) == Some(Reason::PrimaryUnreachableFromOperator) {
        return Verdict::new(Failover::Suspected, why);
    }
    // With these reasons a failover is possible, but not safe.
    let is_risky = matches!(
        reason(status, names::CONDITION_SAFE),
        Some(Reason::SingleHost | Reason::SingleZone | Reason::DataDamaged)
    );
    match condition(status, names::CONDITION_SAFE) {
        Some(safe) if is_risky => Verdict::new(
            Failover::NotNeeded,
            format!("the primary has not failed. {}", sentence(&safe.message)),
        ),
        Some(safe) if safe.status != "True" => Verdict::new(
            Failover::Impossible,
            format!(
                "the primary has not failed, but a failover would not be possible: {}",
                sentence(&safe.message)
            ),
        ),
        _ => Verdict::new(
            Failover::NotNeeded,
            format!("the primary has not failed. {why}"),
        ),
    }
}

/// What the reason of `Stalled` says about failover, if anything.
fn stalled_failover(status: &StandbyClusterStatus) -> Option<Failover> {
    match reason(status, names::CONDITION_STALLED)? {
        Reason::Phase(Phase::AwaitingManualFailover) => Some(Failover::AwaitingManualPromotion),
        Reason::PrimaryStateUnknown => Some(Failover::Suspected),
        Reason::Phase(_) | Reason::NotAdopted | Reason::DiskHung | Reason::InternalError => {
            Some(Failover::Blocked)
        }
        _ => None,
    }
}

/// The operator's own explanation of the current state.
fn explanation(status: &StandbyClusterStatus) -> String {
    let stalled = true_condition(status, names::CONDITION_STALLED)
        .map(|condition| condition.message.as_str());
    let text = stalled
        .or(status.why.as_deref())
        .or(status.phase.as_deref())
        .unwrap_or("no reason reported");
    sentence(text)
}

/// Adds a period if needed, so that another sentence can follow.
fn sentence(text: &str) -> String {
    let text = text.trim();
    if text.ends_with(['.', '!', '?', '…']) {
        text.to_owned()
    } else {
        format!("{text}.")
    }
}
