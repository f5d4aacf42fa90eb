//! Faults of replica groups.

use super::FaultEvent;
use crate::invariants::partitioned_group_serves;
use crate::report::FaultKind;
use crate::time::SECOND;
use crate::workload::Workload;
use crate::world::{Event, World};

impl<W: Workload> World<W> {
    pub(super) fn inject_group_fault(&mut self) {
        let group = self.rng.index(self.groups.len());
        // Long enough for the home to release the log, so that the group must resync.
        let span = if self.rng.permille(400) {
            self.rng.between(30 * SECOND, 120 * SECOND)
        } else {
            self.span()
        };
        match self.rng.below(10) {
            0..3 => {
                self.partition_group(group);
                self.schedule(span, Event::Fault(FaultEvent::GroupReconnects(group)));
            }
            3 => {
                self.power_off_group(group);
                for host in self.profile.groups[group].hosts.clone() {
                    self.schedule(span, Event::Fault(FaultEvent::HostReturns(host)));
                }
            }
            4..7 => {
                for proc in self.pullers(group) {
                    self.record_fault(FaultKind::PullerCrash);
                    self.terminate_process(proc, "crashed while pulling for its group");
                }
            }
            7 => self.push_stray_view(group),
            _ if self.api.up => self.scale_group(group),
            _ => {}
        }
    }

    /// Cuts a group's location off from all other hosts and the API server. Clients still reach it.
    pub(crate) fn partition_group(&mut self, group: usize) {
        if !self.net.is_cut_off(group) {
            self.record_fault(FaultKind::GroupPartition);
            self.net.set_cut_off(group, true);
            partitioned_group_serves::arm(self, group);
        }
    }

    fn power_off_group(&mut self, group: usize) {
        self.record_fault(FaultKind::GroupFailure);
        for host in self.profile.groups[group].hosts.clone() {
            self.power_off(host);
        }
    }

    /// Sometimes partitions or powers off every group that never takes over. Returns whether it did.
    pub(crate) fn maybe_lose_groups(&mut self) -> bool {
        let groups = self.profile.never_promoted_groups();
        if groups.is_empty() || !self.rng.permille(300) {
            return false;
        }
        for group in groups {
            if self.rng.permille(600) {
                self.partition_group(group);
            } else {
                self.power_off_group(group);
            }
        }
        true
    }

    /// Pushes the newest view to a group's nodes, as an operator that took them for candidates would.
    fn push_stray_view(&mut self, group: usize) {
        let Some(view) = self.api.recorded() else {
            return;
        };
        let members = self
            .members(group)
            .filter(|(_, process)| process.never_promoted);
        for proc in members.map(|(proc, _)| proc).collect::<Vec<_>>() {
            self.record_fault(FaultKind::StrayView);
            self.schedule(0, Event::PeerView(proc, Box::new(view.clone())));
        }
    }
}
