//! The list of a cluster's problems.
//!
//! The planner and each part of the status add what they find, with a typed reason. The conditions, the
//! headline and `status.why` are all derived from the finished list, so they cannot disagree.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use standby_api::reasons::ConditionReason as Reason;
use standby_api::{StandbyClusterStatus, backup, names, site};

/// What a problem has an impact on, the most urgent first. All but `Spec` have a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`CONDITIONS` names the condition of each")]
pub enum Aspect {
    Writes,
    /// The operator needs manual intervention, or the return of a node.
    Stall,
    Restore,
    Upstream,
    Damage,
    /// The operator is changing the cluster.
    Change,
    Readiness,
    Latency,
    Storage,
    Import,
    Backups,
    Groups,
    Sites,
    Services,
    Relay,
    EarlierArchive,
    /// The cluster is not yet what its spec asks for. Only the headline reports that.
    Spec,
    /// This is last because `Readiness` repeats it, unless the spec allows no more.
    Redundancy,
}

/// The type of each aspect's condition, and its status during a problem.
pub(crate) const CONDITIONS: [(Aspect, &str, bool); 17] = [
    (Aspect::Readiness, names::CONDITION_READY, false),
    (Aspect::Writes, names::CONDITION_AVAILABLE, false),
    (Aspect::Redundancy, names::CONDITION_SAFE, false),
    (Aspect::Change, names::CONDITION_RECONCILING, true),
    (Aspect::Stall, names::CONDITION_STALLED, true),
    (Aspect::Groups, names::CONDITION_GROUPS_IN_SYNC, false),
    (Aspect::Upstream, site::CONDITION_REPLICATING, false),
    (Aspect::Sites, site::CONDITION_SITES_CONNECTED, false),
    (Aspect::Services, names::CONDITION_SERVICE_REFUSED, true),
    (Aspect::Relay, names::CONDITION_RELAY_READY, false),
    (Aspect::Import, names::CONDITION_IMPORTING, true),
    (Aspect::Storage, names::CONDITION_STORAGE_WARNING, true),
    (Aspect::Damage, names::CONDITION_DATA_DAMAGED, true),
    (Aspect::Latency, names::CONDITION_SLOW_NODES, true),
    (Aspect::Restore, backup::CONDITION_RESTORED, false),
    (Aspect::Backups, backup::CONDITION_BACKED_UP, false),
    (
        Aspect::EarlierArchive,
        backup::CONDITION_EARLIER_ARCHIVE,
        true,
    ),
];

/// Something that keeps the cluster from being healthy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The reason of its condition.
    pub reason: Reason,
    /// What it affects.
    pub impact: Aspect,
    /// What is wrong.
    pub message: String,
    /// What would end the problem, unless the message says that.
    pub remedy: Option<String>,
}

impl Aspect {
    /// The aspect's condition in `status`.
    pub(crate) fn condition(self, status: &StandbyClusterStatus) -> Option<&Condition> {
        let (_, kind, _) = CONDITIONS.iter().find(|(aspect, ..)| *aspect == self)?;
        status.conditions.iter().find(|found| found.type_ == *kind)
    }

    /// Whether the aspect's condition in `status` has `reason`.
    pub(crate) fn had(self, reason: impl Into<Reason>, status: &StandbyClusterStatus) -> bool {
        let found = self.condition(status);
        found.is_some_and(|found| found.reason == reason.into().as_str())
    }

    pub(crate) fn problem(self, reason: impl Into<Reason>, message: impl Into<String>) -> Problem {
        Problem {
            reason: reason.into(),
            impact: self,
            message: message.into(),
            remedy: None,
        }
    }
}

impl Problem {
    pub(crate) fn with_remedy(self, remedy: impl Into<String>) -> Self {
        let remedy = Some(remedy.into());
        Self { remedy, ..self }
    }

    pub(crate) fn sentences(&self) -> impl Iterator<Item = &str> {
        [&self.message]
            .into_iter()
            .chain(&self.remedy)
            .map(String::as_str)
    }
}

/// The state of an aspect that has at most one problem at a time.
#[derive(Clone, Debug)]
pub(crate) struct State<R = Reason> {
    pub works: bool,
    pub reason: R,
    pub message: String,
}

impl<R> State<R> {
    pub(crate) fn holds(reason: R, message: impl Into<String>) -> Self {
        Self {
            works: true,
            reason,
            message: message.into(),
        }
    }

    pub(crate) fn fails(reason: R, message: impl Into<String>) -> Self {
        Self {
            works: false,
            ..Self::holds(reason, message)
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Problems {
    /// Of those with the same impact, the most urgent is first.
    pub list: Vec<Problem>,
    /// What each condition says while it has no problem. Those that are missing here then do not exist.
    pub normal: BTreeMap<Aspect, (Reason, String)>,
}

impl Problems {
    pub(crate) fn of(&self, aspect: Aspect) -> impl Iterator<Item = &Problem> {
        self.list
            .iter()
            .filter(move |problem| problem.impact == aspect)
    }

    pub(crate) fn has(&self, aspect: Aspect) -> bool {
        self.of(aspect).next().is_some()
    }

    /// Replaces all that is known about `aspect`.
    pub(crate) fn set(&mut self, aspect: Aspect, state: State<impl Into<Reason>>) {
        self.list.retain(|problem| problem.impact != aspect);
        if state.works {
            self.normal
                .insert(aspect, (state.reason.into(), state.message));
        } else {
            self.list.push(aspect.problem(state.reason, state.message));
        }
    }
}
