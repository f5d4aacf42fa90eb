//! Decides whether a new connection is served, when it is accepted and again when its tenant is known.
//!
//! Evicted clients that redial would evict others without end. So when evictions are near, a connection of a
//! large owner needs a *token*, of which one a second returns. Without one, it gets a
//! [trial](super::trial) or is held unanswered, which silences its client. Only its time of arrival tells a newcomer
//! from a crowd of the same owner: a redial follows an eviction, and must leave the last tokens to the others.

use std::collections::VecDeque;
use std::time::Duration;

use super::charged::MEMORY_CONNECTION_BYTES;
use super::pressure::{Pressure, Share, Usage};
use super::ranking::Owner;

/// A token returns after this many passes of the reclaimer.
const TOKEN_PASSES: u64 = 10;
/// The tokens that no redial gets.
const NEWCOMER_TOKENS: u64 = 32;
/// A redial is expected for this many passes, because a leaked client never makes one.
const REDIAL_PASSES: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Serve,
    /// The listener must ask again, and accept no other connection meanwhile.
    Wait,
    /// It gets no answer until the shortage ends.
    Hold,
    Close,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    /// It was accepted this long ago.
    Accepted(Duration),
    /// Its tenant has a `share` of `all` connections, of which the open files allow `max`.
    Identified { share: Share, all: u64, max: u64 },
}

#[derive(Debug, Default)]
pub(super) struct Gate {
    /// The passes until all tokens have returned.
    spent: u64,
    /// The owner of each expected redial, and the passes that are left for it.
    redials: VecDeque<(Owner, u64)>,
    /// The same for those of them that follow a trial.
    retrials: VecDeque<(Owner, u64)>,
}

impl Gate {
    /// Decides on a connection of `owner`, which [may be large](super::ranking::Ranking::is_large).
    pub fn admit(
        &mut self,
        usage: Option<Usage>,
        stage: Stage,
        (owner, is_large): (Owner, bool),
        has_token: &mut bool,
    ) -> Admission {
        let waited = match stage {
            // The last eighth of the open files is for the tenants that hold few.
            Stage::Identified { share, all, max }
                if all > max - max / 8 && share.exceeds_part_of(all) =>
            {
                return Admission::Close;
            }
            Stage::Identified { .. } => None,
            Stage::Accepted(waited) => Some(waited),
        };
        let Some(usage) = usage.filter(|usage| usage.pressure() >= Pressure::Short) else {
            return Admission::Serve;
        };
        // A connection that waits must not pass for a redial of those that were evicted for it.
        if usage.is_near_evictions() && !*has_token && waited.is_none_or(|time| time.is_zero()) {
            let redial = self.redials.iter().position(|redial| redial.0 == owner);
            let is_redial = redial.and_then(|at| self.redials.remove(at)).is_some();
            if is_redial || is_large {
                // All tokens together fill a quarter of the reserve, which is more than a shortage leaves.
                let tokens = usage.reserve / 4 / MEMORY_CONNECTION_BYTES;
                let kept = if is_redial { NEWCOMER_TOKENS } else { 0 };
                if self.spent + TOKEN_PASSES > (tokens - kept) * TOKEN_PASSES {
                    return match waited {
                        Some(_) if !usage.can_hold_connection() => Admission::Close,
                        _ => Admission::Hold,
                    };
                }
                self.spent += TOKEN_PASSES;
                *has_token = true;
            }
        }
        match waited {
            Some(time) if time < usage.accept_delay() || !usage.fits_connection() => {
                Admission::Wait
            }
            _ => Admission::Serve,
        }
    }

    /// Each call stands for one connection, because other clients may have the same owner.
    pub fn expect_redial(&mut self, owner: Owner) {
        self.redials.push_back((owner, REDIAL_PASSES));
    }

    /// Expects the redial of a client whose trial is over. It gets no other, or it would never back off.
    pub fn expect_retrial(&mut self, owner: Owner) {
        self.expect_redial(owner);
        self.retrials.push_back((owner, REDIAL_PASSES));
    }

    /// Whether a connection of `owner` counts as such a redial.
    pub fn take_retrial(&mut self, owner: Owner) -> bool {
        let retrial = self.retrials.iter().position(|retrial| retrial.0 == owner);
        retrial.and_then(|at| self.retrials.remove(at)).is_some()
    }

    /// Takes back the token of a connection that has closed by itself.
    pub const fn return_token(&mut self) {
        self.spent = self.spent.saturating_sub(TOKEN_PASSES);
    }

    pub fn count_pass(&mut self) {
        self.spent = self.spent.saturating_sub(1);
        for expected in [&mut self.redials, &mut self.retrials] {
            expected.retain_mut(|(_, passes)| {
                *passes -= 1;
                *passes > 0
            });
        }
    }
}

#[cfg(test)]
mod tests;
