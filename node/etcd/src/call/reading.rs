//! Runs a call's reads within the memory budget.
//!
//! A read is first tried inline, which means without a turn and with a small allowance. If it
//! outgrows that, it either becomes a [listing](crate::listing), or starts again in a turn, with
//! more memory at each attempt. A range that is likely to be large becomes a listing at once.
//!
//! The turn ends with the read. Its memory belongs to the response, as the extension [`Reserved`], so
//! a service that only looks at a response, and then waits, keeps neither.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_interface::Limit;
use standby_interface::budget::{Reservation, Turn};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tonic::Response;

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

/// The memory of the response that has this extension.
#[derive(Clone)]
pub(crate) struct Reserved(Arc<Reservation>);

impl Reserved {
    /// Makes `response` the owner of `memory`.
    pub(crate) fn attach<M>(mut response: Response<M>, memory: Option<Reservation>) -> Response<M> {
        if let Some(memory) = memory {
            response.extensions_mut().insert(Self(Arc::new(memory)));
        }
        response
    }

    /// Takes the memory from the `extensions` of a response.
    pub(crate) fn take(extensions: &mut http::Extensions) -> Option<Reservation> {
        Arc::into_inner(extensions.remove::<Self>()?.0)
    }
}

impl Call {
    /// The size of the largest message that is read inline.
    pub(crate) fn inline_bytes_max(&self) -> usize {
        self.memory().frame_bytes().max(INLINE_READ_BYTES_MIN)
    }

    /// Runs `work`, which builds a message, without a turn. The attempt succeeds only if the message
    /// takes about one frame or less.
    pub(crate) async fn read_inline<M>(
        &self,
        effort: Effort,
        work: impl FnOnce(&mut Allowance) -> Result<M, EtcdError>,
    ) -> Attempt<Response<M>> {
        let frame_bytes = self.memory().frame_bytes();
        // An allowance counts every byte twice: as data, and in its encoding.
        let max_bytes = 2 * self.inline_bytes_max() as u64;
        let mut allowance = Allowance::up_to(max_bytes)
            .within(self.client().budget().reservation(), frame_bytes as u64)
            .visiting(INLINE_READ_KEYS);
        match effort {
            Effort::Point => attempt(&mut allowance, work),
            Effort::Range => {
                let _permit = self.memory().inline_reads().acquire().await;
                run_blocking(|| attempt(&mut allowance, work))
            }
            Effort::Scan => Attempt::Outgrown,
        }
    }

    /// Runs `work`, which builds a message, within `max_bytes` of memory.
    pub(crate) async fn read<M>(
        &self,
        effort: Effort,
        max_bytes: u64,
        mut work: impl FnMut(&mut Allowance) -> Result<M, EtcdError>,
    ) -> Result<Response<M>, EtcdError> {
        if let Attempt::Finished(result) = self.read_inline(effort, &mut work).await {
            return result;
        }
        let mut needed_bytes = 2 * self.memory().frame_bytes() as u64;
        loop {
            let (_turn, memory) = self.turn(needed_bytes).await?;
            let mut allowance = Allowance::up_to(max_bytes).within(memory, 0);
            if let Attempt::Finished(result) = run_blocking(|| attempt(&mut allowance, &mut work)) {
                return result;
            }
            let next_bytes = allowance.next_attempt_bytes();
            needed_bytes = next_bytes.ok_or(EtcdError::ResponseTooLarge)?;
        }
    }

    /// Runs `work`, which may block, in a turn and with `bytes` of the budget.
    pub(crate) async fn in_turn<T>(
        &self,
        bytes: u64,
        work: impl FnOnce(Reservation) -> Result<T, EtcdError>,
    ) -> Result<T, EtcdError> {
        let (_turn, memory) = self.turn(bytes).await?;
        run_blocking(|| work(memory))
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

    /// Waits until this call's write may return values of `bytes`. Hold the result until they are reserved.
    pub(crate) async fn admit_returned_values(
        &self,
        bytes: u64,
    ) -> Result<Option<OwnedSemaphorePermit>, EtcdError> {
        let admitted = timeout(Duration::from_millis(TURN_WAIT_MS), async {
            let _next = self.connection().returning.lock().await;
            self.memory().admit_returned_values(bytes).await
        });
        admitted.await.map_err(|_| {
            Limit::ResponseMemory.record(None);
            EtcdError::Timeout
        })
    }

    /// Waits for the memory to encode a response of `bytes`. After a timeout the call continues without a
    /// reservation, because its write is committed and must be answered.
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<Reservation> {
        if bytes <= self.memory().frame_bytes() {
            return None;
        }
        let (_turn, memory) = self.turn(bytes as u64).await.ok()?;
        Some(memory)
    }
}

/// Runs `work` within `allowance`, and passes the memory that it took to its response.
fn attempt<M>(
    allowance: &mut Allowance,
    work: impl FnOnce(&mut Allowance) -> Result<M, EtcdError>,
) -> Attempt<Response<M>> {
    match allowance.attempt(work) {
        Attempt::Finished(result) => {
            let memory = allowance.take_reservation();
            let respond = |message| Reserved::attach(Response::new(message), memory);
            Attempt::Finished(result.map(respond))
        }
        Attempt::Outgrown => Attempt::Outgrown,
    }
}
