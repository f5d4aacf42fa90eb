//! Faults that target a transition. When an operator enters the chosen phase, one to three faults
//! follow before it is likely to have left that phase.

use standby_api::names;
use standby_api::reasons::Phase;

use super::FaultEvent;
use crate::disk::Health;
use crate::report::FaultKind;
use crate::time::{MS, SECOND, Time};
use crate::workload::Workload;
use crate::world::{Event, ProcRef, World};

/// The phases to choose from. Rare phases are repeated to give them more weight.
const TARGET_PHASES: [Phase; 18] = [
    Phase::Adopting,
    Phase::Establishing,
    Phase::ReplacingSynchronous,
    Phase::DroppingPendingStandby,
    Phase::PreparingSwitchover,
    Phase::PreparingSwitchover,
    Phase::PreparingSwitchover,
    Phase::PreparingSwitchover,
    Phase::SwitchingOver,
    Phase::SwitchingOver,
    Phase::SwitchingOver,
    Phase::SwitchingOver,
    Phase::PrimaryFenced,
    Phase::Suspected,
    Phase::FailoverThrottled,
    Phase::FailingOver,
    Phase::Starting,
    Phase::Hibernating,
];

/// A fault injected during a transition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransitionFault {
    /// Any random fault.
    Any,
    /// The primary crashes.
    Primary,
    /// A synchronous standby crashes.
    Standby,
    /// The leading operator crashes.
    Operator,
    /// The leading operator's commands do not reach the primary, but the primary's reports still
    /// arrive.
    CommandsLost,
    /// The primary is paused briefly.
    PrimaryPaused,
    /// A synchronous standby's pod is deleted.
    StandbyDeleted,
    /// The switchover target's disk hangs.
    TargetHangs,
    /// The switchover target crashes.
    Target,
    /// A node other than the primary crashes.
    Node,
    /// The API server refuses requests for this long.
    ApiRefuses(Time),
    /// The administrator withdraws the switchover request.
    RequestWithdrawn,
    /// The administrator wakes the hibernating cluster.
    Wake,
}

impl<W: Workload> World<W> {
    /// Chooses the next phase to target, or none.
    pub(super) fn choose_target_phase(&mut self) {
        let enabled = self.rng.permille(700);
        let at = self.rng.index(TARGET_PHASES.len());
        self.faults.target_phase = enabled.then_some(TARGET_PHASES[at]);
    }

    /// Called when an operator enters `phase`. Injects faults if that phase is targeted.
    pub fn on_phase_entered(&mut self, phase: Phase) {
        let targeted = self.faults.target_phase == Some(phase);
        if !targeted || self.now < self.faults.suspended_until {
            return;
        }
        self.faults.target_phase = None;
        let transition_faults = self.transition_faults(phase);
        self.record_fault(match transition_faults.len() {
            1 => FaultKind::OneTransitionFault,
            2 => FaultKind::TwoTransitionFaults,
            _ => FaultKind::ThreeTransitionFaults,
        });
        for (after, fault) in transition_faults {
            if after == 0 {
                self.inject_transition_fault(fault);
            } else {
                self.schedule(after, Event::Fault(FaultEvent::Transition(fault)));
            }
        }
    }

    /// Draws one to three faults with their delays: either ones that `phase` is vulnerable to, or
    /// random ones.
    fn transition_faults(&mut self, phase: Phase) -> Vec<(Time, TransitionFault)> {
        let soon = self.rng.between(MS, 40 * MS);
        let later = soon + self.rng.between(MS, 900 * MS);
        let specific = self.rng.permille(650);
        match phase {
            Phase::PreparingSwitchover if specific => match self.rng.below(4) {
                0 => vec![(0, TransitionFault::Target)],
                1 => vec![
                    (0, TransitionFault::Target),
                    (soon, TransitionFault::RequestWithdrawn),
                ],
                2 => vec![
                    (0, TransitionFault::CommandsLost),
                    (soon, TransitionFault::RequestWithdrawn),
                ],
                _ => vec![
                    (0, TransitionFault::TargetHangs),
                    (soon, TransitionFault::Operator),
                    (later, TransitionFault::Primary),
                ],
            },
            Phase::SwitchingOver if specific => match self.rng.below(4) {
                0 => vec![
                    (0, TransitionFault::CommandsLost),
                    (soon, TransitionFault::StandbyDeleted),
                ],
                3 => vec![
                    (0, TransitionFault::PrimaryPaused),
                    (MS, TransitionFault::StandbyDeleted),
                ],
                1 => vec![
                    (soon, TransitionFault::Standby),
                    (later, TransitionFault::Operator),
                ],
                _ => vec![
                    (0, TransitionFault::CommandsLost),
                    (soon, TransitionFault::Primary),
                    (later, TransitionFault::Operator),
                ],
            },
            Phase::Hibernating if specific => {
                let wake = self.rng.between(100 * MS, 14 * SECOND);
                match self.rng.below(2) {
                    0 => vec![(wake, TransitionFault::Wake)],
                    _ => vec![(soon, TransitionFault::Any), (wake, TransitionFault::Wake)],
                }
            }
            Phase::FirstView => {
                // The write of the view fails, and a node is unreachable by the time the API server
                // is back.
                let duration = self.rng.between(150 * MS, 500 * MS);
                vec![
                    (0, TransitionFault::ApiRefuses(duration)),
                    (duration - 20 * MS, TransitionFault::Node),
                ]
            }
            _ => self.random_transition_faults(soon, later),
        }
    }

    /// One fault after `soon`, and up to two more from `later` on.
    fn random_transition_faults(
        &mut self,
        soon: Time,
        later: Time,
    ) -> Vec<(Time, TransitionFault)> {
        let first = *[
            TransitionFault::Any,
            TransitionFault::Primary,
            TransitionFault::Standby,
            TransitionFault::Operator,
        ]
        .get(self.rng.index(4))
        .expect("index is in range");
        let mut transition_faults = vec![(soon, first)];
        let more = self.rng.below(3);
        for at in 0..more {
            let after = later + at * self.rng.between(MS, 700 * MS);
            transition_faults.push((after, TransitionFault::Any));
        }
        transition_faults
    }

    pub(super) fn inject_transition_fault(&mut self, fault: TransitionFault) {
        let storm_ended = !self.faults.active && self.faults.storms > 0;
        if storm_ended || self.now < self.faults.suspended_until {
            return;
        }
        self.note(|| format!("transition fault: {fault:?}"));
        match fault {
            TransitionFault::Any if self.faults.active => self.inject_random_fault(),
            TransitionFault::Any => {}
            TransitionFault::Primary => self.crash_in_transition(self.primary()),
            TransitionFault::Standby => self.crash_in_transition(self.standby()),
            TransitionFault::Node => {
                let primary_proc = self.primary();
                let others = self.running().map(|(proc, _)| proc);
                let other = others.filter(|proc| Some(*proc) != primary_proc).last();
                self.crash_in_transition(other);
            }
            TransitionFault::Operator => {
                if let Some(which) = self.leading_operator() {
                    self.record_fault(FaultKind::OperatorCrash);
                    let again = self.rng.between(SECOND, 4 * SECOND);
                    self.kill_operator(which, Some(again));
                }
            }
            TransitionFault::CommandsLost => self.drop_commands(),
            TransitionFault::PrimaryPaused => {
                let until = self.now + self.rng.between(300 * MS, 3 * SECOND);
                let primary_proc = self.primary();
                if let Some(process) = primary_proc.and_then(|proc| self.proc_mut(proc)) {
                    process.paused_until = process.paused_until.max(until);
                    self.record_fault(FaultKind::Pause);
                }
            }
            TransitionFault::StandbyDeleted => self.delete_standby_pod(),
            TransitionFault::TargetHangs => self.hang_target_disk(),
            TransitionFault::Target => {
                let target = self.target();
                self.crash_in_transition(target);
            }
            TransitionFault::ApiRefuses(duration) => {
                self.record_fault(FaultKind::ApiRefuses);
                self.api.up = false;
                self.schedule(duration, Event::Fault(FaultEvent::ApiRecovers));
            }
            TransitionFault::RequestWithdrawn => self.withdraw(names::ANNOTATION_SWITCHOVER),
            TransitionFault::Wake => self.set_hibernated(false),
        }
    }

    fn crash_in_transition(&mut self, proc: Option<ProcRef>) {
        if let Some(proc) = proc {
            self.record_fault(FaultKind::Crash);
            self.terminate_process(proc, "crashed during a transition");
        }
    }

    fn drop_commands(&mut self) {
        let from = self
            .leading_operator()
            .map(|which| self.operators[which].host);
        let (Some(from), Some(to)) = (from, self.host_of(self.primary())) else {
            return;
        };
        if from == to {
            return;
        }
        self.record_fault(FaultKind::OneWayPartition);
        self.net.set_blocked(from, to, true);
        let span = self.rng.between(SECOND, 8 * SECOND);
        self.schedule(span, Event::Fault(FaultEvent::LinkHeals(from, to)));
    }

    fn delete_standby_pod(&mut self) {
        let standby = self.standby().and_then(|proc| self.proc(proc));
        let pod = standby.map(|process| (process.node.name.clone(), process.pod_uid.clone()));
        let Some((name, uid)) = pod.filter(|_| self.api.up) else {
            return;
        };
        self.record_fault(FaultKind::PodDeleted);
        self.admin_deletes_pod(&name, &uid);
    }

    /// The target of the requested switchover.
    fn target(&self) -> Option<ProcRef> {
        let cluster = &self.api.objects.cluster;
        let annotations = cluster.metadata.annotations.as_ref()?;
        let request = annotations.get(names::ANNOTATION_SWITCHOVER)?;
        let name = request.split('@').next()?;
        let mut running = self.running();
        let found = running.find(|(_, process)| process.node.name == name);
        found.map(|(proc, _)| proc)
    }

    fn hang_target_disk(&mut self) {
        let target = self.target().and_then(|proc| self.proc(proc));
        let Some(at) = target.map(|process| process.volume) else {
            return;
        };
        self.record_fault(FaultKind::HungDisk);
        self.volumes[at].health = Health::Hung;
        let span = self.rng.between(500 * MS, 8 * SECOND);
        self.schedule(span, Event::Fault(FaultEvent::DiskHeals(at)));
    }
}
