//! Fault injection. A storm is a period of random faults. They often come in quick succession, so
//! that they hit transitions in progress.

mod transitions;
mod random;
mod volumes;

pub use transitions::Strike;
use standby_operator_core::plan::Phase;

use crate::disk::Health;
use crate::profile::Profile;
use crate::time::{SECOND, Time};
use crate::world::{Event, ProcRef, World};

/// A scheduled end of a fault, or a delayed transition fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A host regains power.
    HostReturns(usize),
    /// All faults on the link between two sites end.
    LinkHeals(usize, usize),
    /// A site is no longer isolated.
    SiteHeals(usize),
    /// The API server is available again.
    ApiServes,
    /// The API server is no longer slow.
    ApiQuick,
    /// Watches deliver events again.
    WatchesFlow,
    /// All faults of a disk end.
    DiskHeals(usize),
    Strikes(Strike),
}

/// The state of the fault injector.
#[derive(Debug)]
pub struct Faults {
    /// A storm is in progress.
    pub active: bool,
    every: Time,
    /// When a volume was last lost, rolled back or corrupted.
    pub volume_at: Time,
    /// No new faults are injected until this time.
    pub calm_until: Time,
    /// The phase that triggers the next transition faults.
    pub ambush: Option<Phase>,
    /// Number of storms started.
    pub storms: u32,
}

impl Faults {
    #[must_use]
    pub fn new(profile: &Profile) -> Self {
        Self {
            active: false,
            every: profile.fault_every,
            volume_at: 0,
            calm_until: 0,
            storms: 0,
            ambush: profile.disturbed_beginning.then_some(Phase::FirstView),
        }
    }
}

impl World {
    /// Starts injecting random faults.
    pub fn storm_begins(&mut self) {
        self.faults.active = true;
        self.faults.storms += 1;
        let after = self.rng.below(self.faults.every);
        self.schedule(after, Event::DrawFault);
        self.lie_in_wait();
    }

    /// Stops injecting faults and ends the active ones.
    pub fn storm_ends(&mut self) {
        self.note(|| "the storm ends".into());
        self.faults.active = false;
        self.faults.ambush = None;
        self.calm();
    }

    /// Ends all faults of links, hosts, disks, processes and the API server.
    pub(crate) fn calm(&mut self) {
        self.net.heal();
        for host in 0..self.hosts.all.len() {
            self.host_returns(host);
        }
        self.api.up = true;
        self.api.hung = false;
        self.api.slow = 0;
        self.watches_flow();
        for volume in 0..self.volumes.len() {
            self.disk_heals(volume);
        }
        let now = self.now;
        for operator in &mut self.operators {
            operator.paused_until = operator.paused_until.min(now);
        }
        for process in self.procs.iter_mut().flatten() {
            process.paused_until = process.paused_until.min(now);
        }
        self.wake_up();
        for which in 0..self.operators.len() {
            if !self.operators[which].up {
                self.schedule(SECOND, Event::OperatorStarts(which));
            }
        }
    }

    pub(crate) fn fault(&mut self, fault: Fault) {
        self.note(|| format!("{fault:?}"));
        match fault {
            Fault::HostReturns(host) => self.host_returns(host),
            Fault::LinkHeals(one, other) => {
                for (from, to) in [(one, other), (other, one)] {
                    self.net.set_cut(from, to, false);
                    self.net.set_loss(from, to, 0);
                    self.net.set_slow(from, to, 0);
                }
            }
            Fault::SiteHeals(site) => {
                for other in 0..=self.client_site() {
                    self.net.set_cut(site, other, false);
                    self.net.set_cut(other, site, false);
                }
            }
            Fault::ApiServes => {
                self.api.up = true;
                self.api.hung = false;
            }
            Fault::ApiQuick => self.api.slow = 0,
            Fault::WatchesFlow => self.watches_flow(),
            Fault::DiskHeals(volume) => self.disk_heals(volume),
            Fault::Strikes(strike) => self.strike(strike),
        }
    }

    pub(super) fn disk_heals(&mut self, at: usize) {
        let volume = &mut self.volumes[at];
        volume.health = Health::Good;
        volume.full = false;
        volume.fails = false;
        volume.tears = false;
        let user = self
            .running()
            .find(|(_, process)| process.volume == at)
            .map(|(proc, _)| proc);
        if let Some(proc) = user {
            self.disk_begins(proc);
        }
    }

    /// The process of the newest view's primary.
    #[must_use]
    pub fn leader(&self) -> Option<ProcRef> {
        let view = self.api.newest()?;
        self.running()
            .find(|(_, process)| process.node == view.primary)
            .map(|(proc, _)| proc)
    }

    /// The process of a synchronous standby in the newest view.
    #[must_use]
    pub fn standby(&self) -> Option<ProcRef> {
        let view = self.api.newest()?;
        self.running()
            .find(|(_, process)| view.synchronous.contains(&process.node))
            .map(|(proc, _)| proc)
    }

    /// A running operator that considers itself the leader.
    #[must_use]
    pub fn leading_operator(&self) -> Option<usize> {
        let leads = |operator: &crate::operator::Operator| operator.up && operator.leading;
        self.operators.iter().position(leads)
    }

    /// Logs and counts a fault.
    pub fn tell_fault(&mut self, kind: &str) {
        self.note(|| format!("fault: {kind}"));
        self.report.fault(kind);
    }
}
