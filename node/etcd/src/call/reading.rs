//! Runs a call's reads within the memory budget.
//!
//! A read is first tried inline, with a small allowance. One that outgrows it either becomes a
//! [listing](crate::listing), or starts again in a turn, with more memory at each attempt.

use std::time::Duration;

use standby_interface::budget::{Reservation, Turn};
use tokio::time::timeout;

use super::Call;
use crate::blocking::run_blocking;
use crate::error::EtcdError;
use crate::limits::{INLINE_READ_BYTES_MIN, INLINE_READ_KEYS, TURN_WAIT_MS};
use crate::memory::{Allowance, Attempt};

/// The work of a read, as far as its request shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Effort {
    /// Single keys.
    Point,
    /// Ranges, which may turn out to be small.
    Range,
    /// Work that an [`Allowance`] cannot cut short.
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
    /// Runs `work` for the next message without waiting, if that message is about one frame or less.
    pub(crate) async fn read_inline<T>(
        &self,
        effort: Effort,
        work: impl FnOnce(&mut Allowance) -> Result<T, EtcdError>,
    ) -> Attempt<T> {
        let frame_bytes = self.memory().frame_bytes();
        // An allowance counts the data and its encoding.
        let mut allowance = Allowance::up_to(2 * frame_bytes.max(INLINE_READ_BYTES_MIN) as u64)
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
            self.0.sending.lock().prepare(None, Some(memory));
        }
        attempt
    }

    /// Runs `work` for the next message, which may take `max_bytes`. If it needs a turn, that lasts
    /// until the message is encoded.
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
            let (turn, memory) = self.first_turn(needed_bytes).await?;
            let mut allowance = Allowance::up_to(max_bytes).within(memory, 0);
            if let Attempt::Finished(result) = run_blocking(|| allowance.attempt(&mut work)) {
                if let (Ok(_), Some(memory)) = (&result, allowance.take_reservation()) {
                    self.0.sending.lock().prepare(Some(turn), Some(memory));
                }
                return result;
            }
            let next_bytes = allowance.next_attempt_bytes();
            needed_bytes = next_bytes.ok_or(EtcdError::ResponseTooLarge)?;
        }
    }

    /// Like [`Call::turn`], for a read that has done no work yet. It is refused if too many reads
    /// wait, unless it is the only one of its connection.
    pub(crate) async fn first_turn(&self, bytes: u64) -> Result<(Turn, Reservation), EtcdError> {
        let (_waiting, is_alone) = self.0.connection.count_waiting_read();
        if !is_alone && self.memory().has_too_many_waiting_reads() {
            return Err(EtcdError::TooManyRequests);
        }
        self.turn(bytes).await
    }

    /// Waits for a turn, and for `bytes` of the budget.
    pub(crate) async fn turn(&self, bytes: u64) -> Result<(Turn, Reservation), EtcdError> {
        let limit = Duration::from_millis(TURN_WAIT_MS);
        let granted = timeout(limit, self.client().turn(bytes)).await;
        granted.map_err(|_| EtcdError::Timeout)
    }

    /// Ends the turn of [`Call::read`] before a wait, and keeps the memory.
    pub(crate) fn end_turn(&self) {
        self.0.sending.lock().turn = None;
    }

    /// Waits for the memory to encode a response of `bytes`, unless [`Call::read`] has reserved it.
    /// After the timeout it goes on without, because the response is that of a committed write.
    pub(crate) async fn reserve(&self, bytes: usize) {
        if bytes <= self.memory().frame_bytes()
            || self.0.sending.lock().prepared_bytes() >= bytes as u64
        {
            return;
        }
        self.0.sending.lock().prepare(None, None);
        if let Ok((turn, memory)) = self.turn(bytes as u64).await {
            self.0.sending.lock().prepare(Some(turn), Some(memory));
        }
    }
}
