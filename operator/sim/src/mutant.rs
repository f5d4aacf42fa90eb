//! The simulation's teeth: one rule that every node, or every operator, breaks on purpose. An operator does so
//! by what its planner is shown or what it makes of the plan, so the product needs no switch for it.
//! Never on in a plain run.

use std::fmt;
use std::str::FromStr;

use standby_core::replica::Mutant;
use standby_operator_core::memory::Tracker;
use standby_operator_core::observe::Observation;
use standby_operator_core::plan::{Action, Plan};

/// A rule that operators break.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorMutant {
    /// Whoever is connected to the primary counts as having everything (V4).
    ConnectedIsComplete,
    /// A node with a new volume is taken for the one that had its name (V3, V11).
    NameIsNode,
    /// The view that a new operator reads is acted on before any node was heard (V10).
    NobodyHeardFirst,
    /// The next primary is told that the last one has ended, without a proof (V5).
    EndUnproven,
}

impl OperatorMutant {
    /// Every one.
    pub const ALL: [Self; 4] = [
        Self::ConnectedIsComplete,
        Self::NameIsNode,
        Self::NobodyHeardFirst,
        Self::EndUnproven,
    ];

    /// Changes what the planner is about to be shown.
    pub(crate) fn mislead(self, observation: &mut Observation, memory: &mut Tracker) {
        let Some(view) = observation.view().cloned() else {
            return;
        };
        let nodes = observation.nodes.values_mut();
        let reports = nodes.filter_map(|facts| facts.report.as_mut());
        match self {
            Self::ConnectedIsComplete => {
                for peer in reports.flat_map(|report| &mut report.peers) {
                    peer.complete |= peer.connected;
                }
            }
            Self::NameIsNode => {
                for report in reports {
                    let mut complete = view.complete.iter();
                    if let Some(earlier) = complete.find(|node| node.name == report.node.name) {
                        report.node = earlier.clone();
                    }
                }
            }
            Self::NobodyHeardFirst => memory.recorded_epoch = Some(view.epoch),
            Self::EndUnproven => {}
        }
    }

    /// Changes what is about to be carried out.
    pub(crate) fn distort(self, plan: &mut Plan) {
        for planned in &mut plan.actions {
            if let Action::PushView {
                previous_stopped, ..
            } = &mut planned.action
            {
                *previous_stopped |= self == Self::EndUnproven;
            }
        }
    }
}

/// A rule that is broken, and by whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyMutant {
    /// By every node.
    Node(Mutant),
    /// By every operator.
    Operator(OperatorMutant),
}

impl AnyMutant {
    /// What nodes break.
    pub(crate) fn of_nodes(self) -> Option<Mutant> {
        match self {
            Self::Node(mutant) => Some(mutant),
            Self::Operator(_) => None,
        }
    }

    /// What operators break.
    pub(crate) fn of_operators(self) -> Option<OperatorMutant> {
        match self {
            Self::Node(_) => None,
            Self::Operator(mutant) => Some(mutant),
        }
    }

    fn all() -> impl Iterator<Item = Self> {
        let nodes = Mutant::ALL.into_iter().map(Self::Node);
        nodes.chain(OperatorMutant::ALL.map(Self::Operator))
    }
}

impl From<Mutant> for AnyMutant {
    fn from(mutant: Mutant) -> Self {
        Self::Node(mutant)
    }
}

impl From<OperatorMutant> for AnyMutant {
    fn from(mutant: OperatorMutant) -> Self {
        Self::Operator(mutant)
    }
}

impl fmt::Display for AnyMutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(mutant) => write!(f, "{mutant:?}"),
            Self::Operator(mutant) => write!(f, "{mutant:?}"),
        }
    }
}

impl FromStr for AnyMutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::all().find(|mutant| mutant.to_string() == name);
        found.ok_or_else(|| {
            let names: Vec<String> = Self::all().map(|mutant| mutant.to_string()).collect();
            format!("it must be one of {}", names.join(", "))
        })
    }
}
