//! What the simulation tracks about replica groups, and queries about their nodes.

use std::collections::BTreeMap;

use standby_core::feed::SourceKind;
use standby_operator_core::plan::GroupPlan;

use super::{ProcRef, Process, World};
use crate::workload::Workload;

/// The state of one group of the profile.
#[derive(Clone, Debug, Default)]
pub struct GroupState {
    /// The number of entries that candidates have sent to its members.
    pub entries_from_home: u64,
    /// While it is partitioned: the pods that must stay in its Service, with their UIDs.
    pub must_serve: BTreeMap<String, String>,
}

impl<W: Workload> World<W> {
    /// The running processes that may take over.
    pub fn candidates(&self) -> impl Iterator<Item = (ProcRef, &Process<W>)> {
        self.running()
            .filter(|(_, process)| !process.never_promoted)
    }

    /// Whether `proc` is running, and never takes over.
    pub fn is_never_promoted(&self, proc: ProcRef) -> bool {
        self.proc(proc)
            .is_some_and(|process| process.never_promoted)
    }

    /// The running processes of a group.
    pub fn members(&self, group: usize) -> impl Iterator<Item = (ProcRef, &Process<W>)> {
        let hosts = &self.profile.groups[group].hosts;
        self.running()
            .filter(|(_, process)| hosts.contains(&process.host))
    }

    /// The members of a group that replicate from a candidate.
    pub fn pullers(&self, group: usize) -> Vec<ProcRef> {
        let pulls = |(_, process): &(ProcRef, &Process<W>)| {
            let subscription = process.replica.subscription(process.clock.at(self.now));
            let source = subscription.and_then(|subscription| subscription.source);
            source.is_some_and(|source| source.kind == SourceKind::Home)
        };
        self.members(group)
            .filter(pulls)
            .map(|(proc, _)| proc)
            .collect()
    }

    /// The size of a group in the current spec.
    pub fn wanted_in(&self, group: usize) -> usize {
        let mut listed = self.api.objects.cluster.spec.replica_groups.iter();
        let found = listed.find(|spec| spec.name == self.profile.groups[group].name);
        found.map_or(0, |spec| usize::try_from(spec.instances).unwrap_or(0))
    }

    /// The leading operator's latest plan for a group.
    pub fn group_plan(&self, group: usize) -> Option<&GroupPlan> {
        let actor = self.operators[self.leading_operator()?].actor.as_ref()?;
        let mut planned = actor.round()?.plan.groups.iter();
        planned.find(|plan| plan.name.in_spec() == Some(self.profile.groups[group].name))
    }

    /// Whether `proc` holds writes that a forced promotion has lost. Only a node that never takes
    /// over keeps them, and the workload's oracle no longer describes it.
    pub fn holds_lost_writes(&self, proc: ProcRef) -> bool {
        self.proc(proc).is_some_and(|process| {
            process.never_promoted && self.history.is_lost(process.log.last())
        })
    }
}
