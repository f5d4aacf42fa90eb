//! Fault injection. A storm is a period of random faults. They often come in quick succession, so
//! that they hit transitions in progress.

mod groups;
mod random;
mod transitions;
mod volumes;

use standby_api::reasons::Phase;
pub use transitions::TransitionFault;

use crate::disk::Health;
use crate::profile::Profile;
use crate::report::FaultKind;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, ProcRef, World};

/// A scheduled end of a fault, or a delayed transition fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultEvent {
    /// A host regains power.
    HostReturns(usize),
    /// All faults on the link between two sites end.
    LinkHeals(usize, usize),
    /// A site is no longer isolated.
    SiteHeals(usize),
    /// A group is no longer partitioned.
    GroupReconnects(usize),
    /// The API server is available again.
    ApiRecovers,
    /// The API server is no longer slow.
    ApiSpeedsUp,
    /// Watches deliver events again.
    WatchesResume,
    /// All faults of a disk end.
    DiskHeals(usize),
    Transition(TransitionFault),
}

/// The state of the fault injector.
#[derive(Debug)]
pub struct Faults {
    /// A storm is in progress.
    pub active: bool,
    interval: Time,
    /// When a volume was last lost, rolled back or corrupted.
    pub last_volume_fault: Time,
    /// No new faults are injected until this time.
    pub suspended_until: Time,
    /// The phase that triggers the next transition faults.
    pub target_phase: Option<Phase>,
    /// Number of storms started.
    pub storms: u32,
}

impl Faults {
    pub fn new(profile: &Profile) -> Self {
        Self {
            active: false,
            interval: profile.fault_interval,
            last_volume_fault: 0,
            suspended_until: 0,
            storms: 0,
            target_phase: profile.faults_during_bootstrap.then_some(Phase::FirstView),
        }
    }
}

impl<W: Workload> World<W> {
    /// Starts injecting random faults.
    pub fn start_storm(&mut self) {
        self.faults.active = true;
        self.faults.storms += 1;
        let after = self.rng.below(self.faults.interval);
        self.schedule(after, Event::DrawFault);
        self.choose_target_phase();
    }

    /// Stops injecting faults and ends the active ones.
    pub fn end_storm(&mut self) {
        self.note(|| "the storm ends".into());
        self.faults.active = false;
        self.faults.target_phase = None;
        self.clear_faults();
    }

    /// Ends all faults of links, hosts, disks, processes and the API server.
    pub(crate) fn clear_faults(&mut self) {
        self.net.heal();
        for host in 0..self.hosts.all.len() {
            self.power_on(host);
        }
        self.api.up = true;
        self.api.hung = false;
        self.api.slow = 0;
        self.resume_watches();
        for volume in 0..self.volumes.len() {
            self.heal_disk(volume);
        }
        let now = self.now;
        for operator in &mut self.operators {
            operator.paused_until = operator.paused_until.min(now);
        }
        for process in self.procs.iter_mut().flatten() {
            process.paused_until = process.paused_until.min(now);
        }
        self.requeue_deferred();
        for which in 0..self.operators.len() {
            if !self.operators[which].up {
                self.schedule(SECOND, Event::OperatorStarts(which));
            }
        }
    }

    pub(crate) fn on_fault_event(&mut self, fault: FaultEvent) {
        self.note(|| format!("{fault:?}"));
        match fault {
            FaultEvent::HostReturns(host) => self.power_on(host),
            FaultEvent::LinkHeals(one, other) => {
                for (from, to) in [(one, other), (other, one)] {
                    self.net.set_blocked(from, to, false);
                    self.net.set_loss(from, to, 0);
                    self.net.set_slow(from, to, 0);
                }
            }
            FaultEvent::SiteHeals(site) => {
                for other in 0..=self.client_site() {
                    self.net.set_blocked(site, other, false);
                    self.net.set_blocked(other, site, false);
                }
            }
            FaultEvent::GroupReconnects(group) if self.faults.active => {
                self.net.set_cut_off(group, false);
            }
            // The storm's end has healed it, and a later partition must last.
            FaultEvent::GroupReconnects(_) => {}
            FaultEvent::ApiRecovers => {
                self.api.up = true;
                self.api.hung = false;
            }
            FaultEvent::ApiSpeedsUp => self.api.slow = 0,
            FaultEvent::WatchesResume => self.resume_watches(),
            FaultEvent::DiskHeals(volume) => self.heal_disk(volume),
            FaultEvent::Transition(fault) => self.inject_transition_fault(fault),
        }
    }

    pub(super) fn heal_disk(&mut self, at: usize) {
        let volume = &mut self.volumes[at];
        volume.health = Health::Good;
        volume.full = false;
        volume.fail_next_sync = false;
        volume.crash_on_write = false;
        let user = self
            .running()
            .find(|(_, process)| process.volume == at)
            .map(|(proc, _)| proc);
        if let Some(proc) = user {
            self.start_sync(proc);
        }
    }

    /// The process of the newest view's primary.
    pub fn primary(&self) -> Option<ProcRef> {
        let view = self.api.newest()?;
        self.running()
            .find(|(_, process)| process.node == view.primary)
            .map(|(proc, _)| proc)
    }

    /// The process of a synchronous standby in the newest view.
    pub fn standby(&self) -> Option<ProcRef> {
        let view = self.api.newest()?;
        self.running()
            .find(|(_, process)| view.synchronous.contains(&process.node))
            .map(|(proc, _)| proc)
    }

    /// A running operator that considers itself the leader.
    pub fn leading_operator(&self) -> Option<usize> {
        let leads = |operator: &crate::operator::Operator| operator.up && operator.leading;
        self.operators.iter().position(leads)
    }

    /// Logs and counts a fault.
    pub fn record_fault(&mut self, kind: FaultKind) {
        self.note(|| format!("fault: {kind}"));
        self.report.fault(kind);
    }
}
