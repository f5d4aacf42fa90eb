//! Runs a call's reads within the memory budget.
//!
//! A read is first tried inline, which means without a turn and with a small allowance. If it
//! outgrows that, it either becomes a [listing](crate::listing), or starts again in a turn, with
//! more memory at each attempt. A range that is likely to be large becomes a listing at once.

use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_interface::Limit;
use standby_interface::budget::{Reservation, Turn};
use tokio::time::timeout;

use super::Call;
use crate::blocking::run_blocking;
use crate::error::EtcdError;
use crate::limits::{INLINE_READ_BYTES_MIN, INLINE_READ_KEYS, SHORT_READ_TURNS, TURN_WAIT_MS};
use crate::memory::{Allowance, Attempt};

/// How much work a read may be, judged by its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    /// It reads single keys.
    Point,
    /// It reads ranges, which may turn out to be small.
    Range,
    /// It does work that an [`Allowance`] cannot cut short, so it always needs a turn.
    Scan,
}

impl Effort {
    pub(crate) const fn of_range(range_end: &[u8]) -> Self {
        if range_end.is_empty() {
            Self::Point
        } else {
            Self::Range
        }
    }
}

impl Call {
    /// The size of the largest message that is read inline.
    pub(crate) fn inline_bytes_max(&self) -> usize {
        self.memory().frame_bytes().max(INLINE_READ_BYTES_MIN)
    }

    /// Runs `work`, which builds the next message, without a turn. The attempt succeeds only if the
    /// message takes about one frame or less.
    pub(crate) async fn read_inline<T>(
        &self,
        effort: Effort,
        work: impl FnOnce(&mut Allowance) -> Result<T, EtcdError>,
    ) -> Attempt<T> {
        let frame_bytes = self.memory().frame_bytes();
        // An allowance counts every byte twice: as data, and in its encoding.
        let max_bytes = 2 * self.inline_bytes_max() as u64;
        let mut allowance = Allowance::up_to(max_bytes)
            .within(self.client().budget().reservation(), frame_bytes as u64)
            .visiting(INLINE_READ_KEYS);
        let attempt = match effort {
            Effort::Point => allowance.attempt(work),
            Effort::Range => {
                let _permit = self.memory().inline_reads().acquire().await;
                run_blocking(|| allowance.attempt(work))
            }
            Effort::Scan => Attempt::Outgrown,
        };
        if let Attempt::Finished(Ok(_)) = attempt
            && let Some(memory) = allowance.take_reservation()
        {
            self.sending().prepare(memory, None);
        }
        attempt
    }

    /// Runs `work`, which builds the next message, within `max_bytes` of memory. If the read needs
    /// a turn, the call keeps that turn until the message is encoded.
    pub(crate) async fn read<T>(
        &self,
        effort: Effort,
        max_bytes: u64,
        mut work: impl FnMut(&mut Allowance) -> Result<T, EtcdError>,
    ) -> Result<T, EtcdError> {
        if let Attempt::Finished(result) = self.read_inline(effort, &mut work).await {
            return result;
        }
        let mut needed_bytes = 2 * self.memory().frame_bytes() as u64;
        loop {
            let (turn, memory) = self.turn(needed_bytes).await?;
            let mut allowance = Allowance::up_to(max_bytes).within(memory, 0);
            if let Attempt::Finished(result) = run_blocking(|| allowance.attempt(&mut work)) {
                if let Some(memory) = allowance.take_reservation()
                    && result.is_ok()
                {
                    self.sending().prepare(memory, Some(turn));
                }
                return result;
            }
            let next_bytes = allowance.next_attempt_bytes();
            needed_bytes = next_bytes.ok_or(EtcdError::ResponseTooLarge)?;
        }
    }

    /// Waits for a turn, and for `bytes` of the budget.
    pub(crate) async fn turn(&self, bytes: u64) -> Result<(Turn, Reservation), EtcdError> {
        let limit = Duration::from_millis(TURN_WAIT_MS);
        let is_long = self.shared.turns.fetch_add(1, Ordering::Relaxed) >= SHORT_READ_TURNS;
        let granted = timeout(limit, self.client().turn_of_read(bytes, is_long)).await;
        granted.map_err(|_| {
            Limit::ResponseMemory.record(None);
            EtcdError::Timeout
        })
    }

    /// Ends the turn that [`Call::read`] took, and keeps its memory. A call must do this before it
    /// waits for anything else.
    pub(crate) fn end_turn(&self) {
        self.sending().end_turn();
    }

    /// Waits for the memory to encode a response of `bytes`, unless [`Call::read`] has reserved it.
    /// After a timeout the call continues without a reservation, because its write is committed and
    /// must be answered.
    pub(crate) async fn reserve(&self, bytes: usize) {
        if bytes <= self.memory().frame_bytes() || self.sending().prepared_bytes() >= bytes as u64 {
            return;
        }
        self.sending().release_prepared();
        if let Ok((turn, memory)) = self.turn(bytes as u64).await {
            self.sending().prepare(memory, Some(turn));
        }
    }
}
