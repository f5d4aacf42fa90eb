//! Bounds the kernel's memory for data that slow readers have not taken.
//!
//! Socket buffers count toward the relay's memory limit, and exceeding that would end all
//! connections at once. So the relay counts the directions of connections whose buffers are full.
//! If there are too many, it resets the one that has been blocked longest.

use std::collections::BTreeMap;
use std::task::Waker;

use parking_lot::Mutex;

use crate::limits::BACKLOG_BYTES;

/// The directions of all connections whose buffers are full.
#[derive(Debug)]
pub struct Backlogs {
    max: usize,
    blocked: Mutex<Blocked>,
}

#[derive(Debug, Default)]
struct Blocked {
    /// The wakers by ticket, so the first has been blocked longest.
    wakers: BTreeMap<u64, Waker>,
    next_ticket: u64,
}

/// One direction of a connection.
pub struct Backlog<'a> {
    all: &'a Backlogs,
    /// Set while it is blocked. It was evicted if its ticket is no longer in [`Blocked::wakers`].
    ticket: Option<u64>,
}

impl Backlogs {
    /// Allows as many full buffers as fit in three quarters of `memory_limit`.
    pub fn within(memory_limit: Option<u64>) -> Self {
        let max =
            memory_limit.and_then(|limit| usize::try_from(limit / 4 * 3 / BACKLOG_BYTES).ok());
        Self {
            max: max.unwrap_or(usize::MAX).max(1),
            blocked: Mutex::default(),
        }
    }

    pub const fn add(&self) -> Backlog<'_> {
        Backlog {
            all: self,
            ticket: None,
        }
    }
}

impl Backlog<'_> {
    /// Notes that the reader has stopped taking data. Returns false if this backlog was evicted,
    /// and its connection must be reset. An eviction wakes `waker`.
    pub fn block(&mut self, waker: &Waker) -> bool {
        let mut blocked = self.all.blocked.lock();
        if let Some(ticket) = self.ticket {
            return blocked.wakers.contains_key(&ticket);
        }
        let ticket = blocked.next_ticket;
        blocked.next_ticket += 1;
        blocked.wakers.insert(ticket, waker.clone());
        self.ticket = Some(ticket);
        if blocked.wakers.len() > self.all.max
            && let Some((_, oldest)) = blocked.wakers.pop_first()
        {
            oldest.wake();
        }
        true
    }

    /// Notes that the reader has taken something.
    pub fn unblock(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.all.blocked.lock().wakers.remove(&ticket);
        }
    }
}

impl Drop for Backlog<'_> {
    fn drop(&mut self) {
        self.unblock();
    }
}
