//! Bounds the kernel's memory for data that slow readers have not taken. It counts toward the
//! relay's memory limit, so too many full buffers would end all connections at once.

use std::collections::BTreeMap;
use std::task::Waker;

use parking_lot::Mutex;

use crate::limits::BACKLOG_BYTES;

/// The directions of connections whose buffers are full, by how long they have been.
#[derive(Debug)]
pub struct Backlogs {
    max: usize,
    blocked: Mutex<(u64, BTreeMap<u64, Waker>)>,
}

/// One direction of a connection.
pub struct Backlog<'a> {
    all: &'a Backlogs,
    place: Option<u64>,
}

impl Backlogs {
    /// Allows as many as fit in three quarters of `memory_limit`.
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
            place: None,
        }
    }
}

impl Backlog<'_> {
    /// Notes that the reader takes nothing. Returns false if the connection must be reset, for which
    /// `waker` is woken.
    pub fn block(&mut self, waker: &Waker) -> bool {
        let (last, blocked) = &mut *self.all.blocked.lock();
        if let Some(place) = self.place {
            return blocked.contains_key(&place);
        }
        *last += 1;
        blocked.insert(*self.place.insert(*last), waker.clone());
        if blocked.len() > self.all.max
            && let Some((_, oldest)) = blocked.pop_first()
        {
            oldest.wake();
        }
        true
    }

    /// Notes that the reader has taken something.
    pub fn unblock(&mut self) {
        if let Some(place) = self.place.take() {
            self.all.blocked.lock().1.remove(&place);
        }
    }
}

impl Drop for Backlog<'_> {
    fn drop(&mut self) {
        self.unblock();
    }
}
