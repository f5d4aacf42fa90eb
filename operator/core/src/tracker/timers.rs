//! Timers for conditions that must last a while before the planner acts on them.

use standby_core::{Epoch, Micros};

/// Measures how long a condition has held without interruption in the current epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timer(Option<(Epoch, Micros)>);

impl Timer {
    /// Starts the timer if the condition `holds` and stops it otherwise. A new epoch restarts it.
    pub(crate) fn update(&mut self, holds: bool, epoch: Epoch, now: Micros) {
        match self.0 {
            Some((started_in, _)) if holds && started_in == epoch => {}
            _ => self.0 = holds.then_some((epoch, now)),
        }
    }

    /// How long the condition has held, or zero if it does not.
    pub(crate) fn elapsed(&self, now: Micros) -> Micros {
        self.started_at()
            .map_or(Micros(0), |start| now.since(start))
    }

    /// When the condition began to hold.
    pub(crate) fn started_at(&self) -> Option<Micros> {
        self.0.map(|(_, start)| start)
    }
}

/// One timer per condition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timers {
    /// This operator has observed the current epoch.
    pub in_epoch: Timer,
    /// The cluster is healthy.
    pub healthy: Timer,
    /// A caught-up node is better isolated from the primary than the standby, or has a fuller
    /// history.
    pub better_standby: Timer,
    /// There is a suspicion that does not warrant an action.
    pub suspicion: Timer,
    /// The primary is suspected, has failed or is switching over.
    pub primary_disrupted: Timer,
    /// The primary has failed.
    pub primary_failed: Timer,
    /// A node could be promoted, except that another may have a longer log (V11).
    pub awaiting_longer_log: Timer,
    /// No synchronous standby is acknowledging writes.
    pub standby_missing: Timer,
    /// The primary has stepped down.
    pub stepped_down: Timer,
    /// The primary has not adopted its view.
    pub adopting: Timer,
}
