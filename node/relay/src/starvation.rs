//! Decides when a relay that gets too little CPU steps aside, and when it returns.
//!
//! A relay with a small CPU request gets almost none beside a busy neighbor, and its clients are then
//! better off without it. It reports that through the nodes. It steps aside only once the operator has
//! given its host a fallback, because a slow relay is better than none.
//!
//! A relay without clients hardly waits for a CPU, so that cannot show whether the neighbor has gone.
//! It returns once the host has had idle CPU for a while. That time doubles with each relapse.

use std::time::{Duration, Instant};

use crate::kernel::CpuReading;
use crate::limits::{
    BYPASS_AFTER_CROWD, BYPASS_CONNECTIONS_MAX, BYPASS_MOVE_AFTER, BYPASS_MOVE_INTERVAL, RECOVERY,
    RECOVERY_IDLE_MILLICORES, STARVED_AFTER,
};

/// What the relay does about its CPU. Each stage includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    #[default]
    Healthy,
    /// It only reports the shortage, because moving its clients would cost too many handshakes.
    Starved,
    WantsBypass,
    /// It is not ready, and moves its clients to the fallback.
    Bypassed,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Inputs {
    pub cpu: CpuReading,
    pub connections: usize,
    /// Whether many clients are reconnecting to any node.
    pub is_crowded: bool,
    /// Whether a node stands in for this relay.
    pub has_fallback: bool,
}

#[derive(Debug, Default)]
pub struct Starvation {
    stage: Stage,
    calm_since: Option<Instant>,
    /// When a move would last have cost too many handshakes.
    crowded_at: Option<Instant>,
    /// How long the calm must last.
    recovery: Duration,
    /// When the relay was last bypassed.
    bypassed_at: Option<Instant>,
    next_move: Option<Instant>,
}

impl Starvation {
    pub fn stage(&self) -> Stage {
        self.stage
    }

    /// Advances to `now`, and returns whether the nodes should ask the relay's clients to reconnect.
    pub fn record(&mut self, inputs: Inputs, now: Instant) -> bool {
        if inputs.is_crowded || inputs.connections > BYPASS_CONNECTIONS_MAX {
            self.crowded_at = Some(now);
        }
        self.stage = self.next_stage(inputs, now);
        if self.stage != Stage::Bypassed {
            self.next_move = None;
            return false;
        }
        self.bypassed_at = Some(now);
        let is_due = now >= *self.next_move.get_or_insert(now + BYPASS_MOVE_AFTER);
        let moves = is_due && inputs.connections > 0 && !inputs.is_crowded;
        if moves {
            self.next_move = Some(now + BYPASS_MOVE_INTERVAL);
        }
        moves
    }

    fn next_stage(&mut self, inputs: Inputs, now: Instant) -> Stage {
        let is_starved = inputs.connections > 0 && inputs.cpu.starved_for >= STARVED_AFTER;
        if self.stage == Stage::Healthy {
            if !is_starved {
                return Stage::Healthy;
            }
            let is_relapse = self
                .bypassed_at
                .is_some_and(|at| now - at < *RECOVERY.end());
            let recovery = if is_relapse {
                2 * self.recovery
            } else {
                Duration::ZERO
            };
            self.recovery = recovery.clamp(*RECOVERY.start(), *RECOVERY.end());
        }
        let is_host_busy = inputs.cpu.host_idle_millicores < RECOVERY_IDLE_MILLICORES;
        if is_starved || (self.stage == Stage::Bypassed && is_host_busy) {
            self.calm_since = None;
        } else if now - *self.calm_since.get_or_insert(now) >= self.recovery {
            return Stage::Healthy;
        }
        // The shortage must outlast the crowd, whose connections may only be between two attempts.
        let may_move = is_starved
            && self
                .crowded_at
                .is_none_or(|at| now - at >= BYPASS_AFTER_CROWD);
        match self.stage {
            Stage::Healthy | Stage::Starved if !may_move => Stage::Starved,
            Stage::WantsBypass | Stage::Bypassed if inputs.has_fallback => Stage::Bypassed,
            _ => Stage::WantsBypass,
        }
    }
}

#[cfg(test)]
mod tests;
