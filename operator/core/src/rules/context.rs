//! The inputs of one planning pass.

use standby_core::Micros;

use crate::model::Observation;
use crate::tracker::{Timer, Tracker};

/// Everything that a decision may depend on.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub observation: &'a Observation,
    /// Already updated from `observation`.
    pub tracker: &'a Tracker,
    pub now: Micros,
}

impl<'a> Context<'a> {
    pub(crate) fn new(observation: &'a Observation, tracker: &'a Tracker, now: Micros) -> Self {
        Self {
            observation,
            tracker,
            now,
        }
    }

    /// Whether `timer` has been running for at least `limit_ms`.
    pub(crate) fn has_lasted(self, timer: Timer, limit_ms: u64) -> bool {
        timer.elapsed(self.now) >= Micros::from_millis(limit_ms)
    }

    /// Whether less than `limit_ms` has passed since `at`.
    pub(crate) fn is_within(self, at: Micros, limit_ms: u64) -> bool {
        self.now.since(at) < Micros::from_millis(limit_ms)
    }
}
