//! Deliberate bugs for mutation testing. Node mutants are compiled into `standby-core`. Operator
//! mutants alter the planner's input or output. ZEO mutants are compiled into the vote of
//! `standby-zeo`, or alter the simulated shell around it.

use std::fmt;
use std::str::FromStr;

use standby_core::Micros;
use standby_core::replica::Mutant;
use standby_operator_core::model::{HostFacts, Observation, Stream};
use standby_operator_core::reconciler::NodeCommands;
use standby_operator_core::tracker::Tracker;
use standby_zeo::commit::Mutant as VoteMutant;

/// A deliberate bug in every operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperatorMutant {
    /// Every node connected to the primary counts as in sync (V4).
    ConnectedIsComplete,
    /// A node with a new volume is mistaken for the earlier node of the same name (V3, V11).
    NameIsNode,
    /// A new leader acts on the recorded view before any node has reported (V10).
    NoTakeoverGrace,
    /// The new primary is notified that its predecessor has stopped, without proof (V5).
    StopUnproven,
    /// An unreachable node that never takes over counts as a missing candidate (V12).
    HomeWaitsForGroups,
    /// An unreachable member of a group counts as dead.
    SilentMemberIsDead,
    /// No member of a group is a source for the others.
    EveryMemberPulls,
}

impl OperatorMutant {
    const ALL: [Self; 7] = [
        Self::ConnectedIsComplete,
        Self::NameIsNode,
        Self::NoTakeoverGrace,
        Self::StopUnproven,
        Self::HomeWaitsForGroups,
        Self::SilentMemberIsDead,
        Self::EveryMemberPulls,
    ];

    /// Alters the planner's input.
    pub(crate) fn alter_input(self, observation: &mut Observation, tracker: &mut Tracker) {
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
            Self::NoTakeoverGrace => tracker.recorded_epoch = Some(view.epoch),
            Self::HomeWaitsForGroups | Self::SilentMemberIsDead => {
                let replicas = observation.replicas.iter_mut();
                for (name, facts) in
                    replicas.filter(|(_, facts)| matches!(facts.stream, Stream::Lost(_)))
                {
                    if self == Self::SilentMemberIsDead {
                        facts.host = HostFacts::Gone(Micros(0));
                    } else if facts.host != HostFacts::Ready {
                        observation.cluster.wanted.push(name.clone());
                        observation.nodes.insert(name.clone(), facts.clone());
                    }
                }
            }
            Self::StopUnproven | Self::EveryMemberPulls => {}
        }
    }

    /// Alters the commands that a plan sends to the nodes.
    pub(crate) fn alter_output(self, commands: &mut NodeCommands) {
        commands.previous_stopped |= self == Self::StopUnproven;
        if self == Self::EveryMemberPulls {
            for config in commands.feed.values_mut() {
                config.sources.retain(|source| !source.is_member);
            }
        }
    }
}

/// A deliberate bug in every ZEO server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ZeoMutant {
    /// `tpc_finish` is answered as soon as the commit is submitted to the log.
    FinishBeforeCommit,
    /// Read-only clients get invalidations without oids.
    ReadersNotInvalidated,
    /// A client keeps its cache although its last transaction was lost.
    CacheKeptAfterLoss,
    /// A vote ignores the commits that are submitted but not applied yet.
    QueuedCommitsIgnored,
    /// A new primary hands out oids from the highest stored one, not from the highest reserved one.
    ReservedOidsForgotten,
    /// A vote keeps a serial that it looked up before another commit changed the object.
    StaleLookupKept,
}

impl ZeoMutant {
    const ALL: [Self; 6] = [
        Self::FinishBeforeCommit,
        Self::ReadersNotInvalidated,
        Self::CacheKeptAfterLoss,
        Self::QueuedCommitsIgnored,
        Self::ReservedOidsForgotten,
        Self::StaleLookupKept,
    ];

    /// The switch in the real vote, if the bug is there.
    pub(crate) fn for_votes(self) -> Option<VoteMutant> {
        match self {
            Self::QueuedCommitsIgnored => Some(VoteMutant::QueuedCommitsIgnored),
            Self::StaleLookupKept => Some(VoteMutant::StaleLookupKept),
            _ => None,
        }
    }
}

/// A deliberate bug in the nodes or in the operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnyMutant {
    /// A bug in the replication core.
    Node(Mutant),
    /// A bug in the operator.
    Operator(OperatorMutant),
    /// A bug in the ZEO server.
    Zeo(ZeoMutant),
}

impl AnyMutant {
    /// Whether only a cluster with replica groups can show the bug.
    pub(crate) fn needs_groups(self) -> bool {
        match self {
            Self::Node(mutant) => Mutant::FEED.contains(&mutant),
            Self::Operator(mutant) => matches!(
                mutant,
                OperatorMutant::HomeWaitsForGroups
                    | OperatorMutant::SilentMemberIsDead
                    | OperatorMutant::EveryMemberPulls
            ),
            Self::Zeo(_) => false,
        }
    }

    /// Whether only clients of forwarding can show the bug.
    pub(crate) fn needs_forwarding(self) -> bool {
        matches!(self, Self::Node(mutant) if Mutant::FORWARD.contains(&mutant))
    }

    pub(crate) fn for_nodes(self) -> Option<Mutant> {
        match self {
            Self::Node(mutant) => Some(mutant),
            Self::Operator(_) | Self::Zeo(_) => None,
        }
    }

    pub(crate) fn for_operators(self) -> Option<OperatorMutant> {
        match self {
            Self::Node(_) | Self::Zeo(_) => None,
            Self::Operator(mutant) => Some(mutant),
        }
    }

    pub(crate) fn for_zeo(self) -> Option<ZeoMutant> {
        match self {
            Self::Node(_) | Self::Operator(_) => None,
            Self::Zeo(mutant) => Some(mutant),
        }
    }

    /// The mutant's value for `--mutant`. These strings are released and must not change.
    pub fn name(self) -> &'static str {
        match self {
            Self::Node(mutant) => match mutant {
                Mutant::AppendFromLowerEpoch => "AppendOfLowerEpoch",
                Mutant::ServeBeforeLeaseExpiry => "ServeBeforeLeaseIsOver",
                Mutant::AcknowledgeOnOwnDisk => "AcknowledgeOnOwnDisk",
                Mutant::ResumeInSameEpoch => "ResumeInSameEpoch",
                Mutant::LeadUnseenView => "LeadUnseenView",
                Mutant::RunIgnored => "RunOverlooked",
                Mutant::CommitInBareView => "CommitInBareView",
                Mutant::PendingStandbyIgnored => "PromiseIgnored",
                Mutant::CompleteWithPartialLog => "CompleteWithPartOfLog",
                Mutant::StaleWelcomeAccepted => "AnswerToEarlierHello",
                Mutant::GrantWhileStoring => "GrantWhileStoring",
                Mutant::LeaseBySynchronousOnly => "LeaseBySynchronousOnly",
                Mutant::StopProofClearsAllGrants => "ProofTakenForAll",
                Mutant::TruncateCommitted => "CutCommitted",
                Mutant::WaitNotInherited => "AcknowledgementGrantsNothing",
                Mutant::AcknowledgedForgotten => "AcknowledgedForgotten",
                Mutant::DamagedMayLead => "DamagedMayLead",
                Mutant::CompleteNodeUnchecked => "CompleteTakenOnTrust",
                Mutant::ConflictIgnored => "ConflictOverlooked",
                Mutant::FeedSendsUncommitted => "FeedSendsUncommitted",
                Mutant::FeedSendsUncommittedView => "FeedSendsUncommittedView",
                Mutant::RestartAtCheckpoint => "RestartAtCheckpoint",
                Mutant::NeverPromotedAdoptsViews => "NeverPromotedAdoptsViews",
                Mutant::ForwardedInLaterEpoch => "ForwardedInLaterEpoch",
                Mutant::ForwardedDuplicateKept => "ForwardedDuplicateKept",
                Mutant::ForwardedWhileInDoubt => "ForwardedWhileInDoubt",
            },
            Self::Operator(mutant) => match mutant {
                OperatorMutant::ConnectedIsComplete => "ConnectedIsComplete",
                OperatorMutant::NameIsNode => "NameIsNode",
                OperatorMutant::NoTakeoverGrace => "NobodyHeardFirst",
                OperatorMutant::StopUnproven => "EndUnproven",
                OperatorMutant::HomeWaitsForGroups => "HomeWaitsForGroups",
                OperatorMutant::SilentMemberIsDead => "SilentMemberIsDead",
                OperatorMutant::EveryMemberPulls => "EveryMemberPulls",
            },
            Self::Zeo(mutant) => match mutant {
                ZeoMutant::FinishBeforeCommit => "FinishBeforeCommit",
                ZeoMutant::ReadersNotInvalidated => "ReadersNotInvalidated",
                ZeoMutant::CacheKeptAfterLoss => "CacheKeptAfterLoss",
                ZeoMutant::QueuedCommitsIgnored => "QueuedCommitsIgnored",
                ZeoMutant::ReservedOidsForgotten => "ReservedOidsForgotten",
                ZeoMutant::StaleLookupKept => "StaleLookupKept",
            },
        }
    }

    /// Every mutant.
    pub fn all() -> impl Iterator<Item = Self> {
        let nodes = Mutant::ALL.into_iter().chain(Mutant::FEED);
        nodes
            .chain(Mutant::FORWARD)
            .map(Self::Node)
            .chain(OperatorMutant::ALL.map(Self::Operator))
            .chain(ZeoMutant::ALL.map(Self::Zeo))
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

impl From<ZeoMutant> for AnyMutant {
    fn from(mutant: ZeoMutant) -> Self {
        Self::Zeo(mutant)
    }
}

impl fmt::Display for AnyMutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for AnyMutant {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = Self::all().find(|mutant| mutant.name() == name);
        found.ok_or_else(|| {
            let names: Vec<&str> = Self::all().map(Self::name).collect();
            format!("must be one of {}", names.join(", "))
        })
    }
}
