//! The list of a cluster's problems.
//!
//! Each part of the status adds what it finds, with a typed reason. The conditions, the headline and
//! `status.why` are all derived from the finished list, so they cannot disagree.

use std::collections::BTreeMap;

use standby_api::reasons::ConditionReason as Reason;

/// What a problem has an impact on, the most urgent first. All but `Spec` have a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Aspect {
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

#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub reason: Reason,
    pub impact: Aspect,
    pub message: String,
    /// What would end the problem, unless the message says that.
    pub remedy: Option<String>,
}

impl Aspect {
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

    pub(super) fn sentences(&self) -> impl Iterator<Item = &str> {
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
    pub(super) normal: BTreeMap<Aspect, (Reason, String)>,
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
