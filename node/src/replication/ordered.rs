//! The queue of ordered commands between a protocol's writer and the driver, and the accounting
//! that bounds it.
//!
//! One lock covers the queue and the open writer. A command is therefore either queued before its
//! writer closes, or refused along with all later ones.

use bytes::Bytes;
use parking_lot::Mutex;
use standby_core::Index;
use standby_interface::ReplicationError;
use tokio::sync::{Notify, oneshot};
use tokio_util::sync::CancellationToken;

use crate::limits::{BULK_UNCOMMITTED_BYTES, PROPOSALS_IN_FLIGHT_BYTES, PROPOSALS_IN_FLIGHT_MAX};

/// The size of a set of commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    commands: usize,
    bytes: usize,
    /// The part of `bytes` that was admitted as bulk data.
    bulk_bytes: usize,
}

impl Usage {
    fn add(&mut self, other: Self) {
        self.commands += other.commands;
        self.bytes += other.bytes;
        self.bulk_bytes += other.bulk_bytes;
    }

    fn subtract(&mut self, other: Self) {
        self.commands -= other.commands;
        self.bytes -= other.bytes;
        self.bulk_bytes -= other.bulk_bytes;
    }
}

/// The commands that the driver appends together.
#[derive(Debug, Default)]
pub struct Batch {
    pub commands: Vec<Bytes>,
    pub usage: Usage,
    /// Each receives an index at or after the last of `commands`.
    pub flushes: Vec<oneshot::Sender<Index>>,
}

impl Batch {
    fn is_empty(&self) -> bool {
        self.commands.is_empty() && self.flushes.is_empty()
    }
}

/// Identifies a writer, and signals when it closes.
#[derive(Clone, Debug)]
pub struct Term {
    number: u64,
    closed: CancellationToken,
}

impl Term {
    /// Resolves once the writer is closed.
    pub async fn closed(&self) {
        self.closed.cancelled().await;
    }
}

#[derive(Debug, Default)]
struct State {
    /// Whether a writer may be opened.
    accepting: bool,
    /// The open writer.
    term: Option<Term>,
    terms: u64,
    queued: Batch,
    /// Commands that are queued, or in the log but not committed.
    uncommitted: Usage,
    /// Bulk capacity that was granted and is not used yet.
    granted_bytes: usize,
    /// A node that may be promoted has too much left to apply.
    apply_lags: bool,
}

impl State {
    fn check(&self, term: &Term) -> Result<(), ReplicationError> {
        match &self.term {
            Some(open) if open.number == term.number => Ok(()),
            _ => Err(ReplicationError::NotPrimary),
        }
    }

    fn close_writer(&mut self) {
        if let Some(term) = self.term.take() {
            term.closed.cancel();
        }
    }

    /// Grants bulk capacity if it is available. A request above the limit needs all of it.
    fn try_grant(&mut self, bytes: usize) -> bool {
        let used = self.uncommitted.bulk_bytes + self.granted_bytes;
        let bytes = bytes.min(BULK_UNCOMMITTED_BYTES);
        let granted = !self.apply_lags && used + bytes <= BULK_UNCOMMITTED_BYTES;
        if granted {
            self.granted_bytes += bytes;
        }
        granted
    }
}

/// Ordered commands on their way to the log.
#[derive(Debug, Default)]
pub struct OrderedQueue {
    state: Mutex<State>,
    /// Held by the first waiter for bulk capacity. It is fair, so the others wait in order.
    bulk_turn: tokio::sync::Mutex<()>,
    bulk_freed: Notify,
}

// The writer's side. A method that returns `true` found the queue empty, so the caller must wake
// the driver.
impl OrderedQueue {
    /// Opens a writer and closes the previous one, whose queued commands are still written.
    pub(super) fn open(&self) -> Result<Term, ReplicationError> {
        let mut state = self.state.lock();
        if !state.accepting {
            return Err(ReplicationError::NotPrimary);
        }
        state.close_writer();
        state.terms += 1;
        let term = Term {
            number: state.terms,
            closed: CancellationToken::new(),
        };
        state.term = Some(term.clone());
        Ok(term)
    }

    /// Closes the writer of `term`, if it is still open.
    pub(super) fn close(&self, term: &Term) {
        let mut state = self.state.lock();
        if state.check(term).is_ok() {
            state.close_writer();
        }
    }

    /// Fails if the writer of `term` is closed.
    pub(super) fn check_open(&self, term: &Term) -> Result<(), ReplicationError> {
        self.state.lock().check(term)
    }

    pub(super) fn submit(&self, term: &Term, command: Bytes) -> Result<bool, ReplicationError> {
        let mut state = self.state.lock();
        state.check(term)?;
        // A small command may use up another caller's grant. The total stays the same.
        let bulk_bytes = state.granted_bytes.min(command.len());
        state.granted_bytes -= bulk_bytes;
        let usage = Usage {
            commands: 1,
            bytes: command.len(),
            bulk_bytes,
        };
        let was_empty = state.queued.is_empty();
        state.uncommitted.add(usage);
        state.queued.usage.add(usage);
        state.queued.commands.push(command);
        Ok(was_empty)
    }

    pub(super) fn request_flush(
        &self,
        term: &Term,
        reply: oneshot::Sender<Index>,
    ) -> Result<bool, ReplicationError> {
        let mut state = self.state.lock();
        state.check(term)?;
        let was_empty = state.queued.is_empty();
        state.queued.flushes.push(reply);
        Ok(was_empty)
    }

    /// Checks that the queue is below its limits, and returns the size of the uncommitted commands.
    pub(super) fn check_capacity(&self, term: &Term) -> Result<u64, ReplicationError> {
        let state = self.state.lock();
        state.check(term)?;
        let Usage {
            commands, bytes, ..
        } = state.uncommitted;
        if commands >= PROPOSALS_IN_FLIGHT_MAX || bytes >= PROPOSALS_IN_FLIGHT_BYTES {
            return Err(ReplicationError::Overloaded);
        }
        Ok(bytes as u64)
    }

    /// Waits for bulk capacity. The caller must also wait for the writer to close.
    pub(super) async fn grant_bulk(
        &self,
        term: &Term,
        bytes: usize,
    ) -> Result<(), ReplicationError> {
        let _turn = self.bulk_turn.lock().await;
        loop {
            let freed = self.bulk_freed.notified();
            {
                let mut state = self.state.lock();
                state.check(term)?;
                if state.try_grant(bytes) {
                    return Ok(());
                }
            }
            freed.await;
        }
    }
}

// The driver's side.
impl OrderedQueue {
    /// Allows writers to be opened.
    pub(super) fn start_accepting(&self) {
        self.state.lock().accepting = true;
    }

    /// Closes the writer, allows no other, and forgets the uncommitted commands. Returns those that
    /// were still queued.
    pub(super) fn stop_accepting(&self) -> Vec<Bytes> {
        let mut state = self.state.lock();
        state.close_writer();
        let fresh = State {
            terms: state.terms,
            ..State::default()
        };
        std::mem::replace(&mut *state, fresh).queued.commands
    }

    /// Removes the queued commands.
    pub(super) fn take(&self) -> Batch {
        std::mem::take(&mut self.state.lock().queued)
    }

    /// Records that a batch was committed.
    pub(super) fn committed(&self, usage: Usage) {
        self.state.lock().uncommitted.subtract(usage);
        if usage.bulk_bytes > 0 {
            self.bulk_freed.notify_waiters();
        }
    }

    pub(super) fn has_writer(&self) -> bool {
        self.state.lock().term.is_some()
    }

    /// Pauses or resumes bulk data.
    pub(super) fn set_apply_lags(&self, lags: bool) {
        let lagged = std::mem::replace(&mut self.state.lock().apply_lags, lags);
        if lagged && !lags {
            self.bulk_freed.notify_waiters();
        }
    }

    /// Drops the flushes and the grants of callers that are gone. A caller uses its grant at once,
    /// so one that is still unused here is almost always abandoned.
    pub(super) fn prune_abandoned(&self) {
        let mut state = self.state.lock();
        state.queued.flushes.retain(|reply| !reply.is_closed());
        if std::mem::take(&mut state.granted_bytes) > 0 {
            self.bulk_freed.notify_waiters();
        }
    }
}
