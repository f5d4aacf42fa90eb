//! Values that two or more threads write, each through its own methods.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use tokio::sync::Notify;

/// Lets the state reclaim the disk space of the log retained for returning nodes, which can resync
/// from a snapshot instead.
#[derive(Debug)]
pub struct LogSpace {
    wanted: AtomicBool,
    /// The log's total size; `u64::MAX` until known.
    held_bytes: AtomicU64,
}

impl Default for LogSpace {
    fn default() -> Self {
        Self {
            wanted: AtomicBool::new(false),
            held_bytes: AtomicU64::new(u64::MAX),
        }
    }
}

impl LogSpace {
    /// Whether the log should release its retained space.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(Ordering::Relaxed)
    }

    /// Sets whether the state needs the space.
    pub fn want(&self, wanted: bool) {
        self.wanted.store(wanted, Ordering::Relaxed);
    }

    /// Records the log's size.
    pub fn hold(&self, bytes: u64) {
        self.held_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Whether the log could release `bytes`.
    #[must_use]
    pub fn has(&self, bytes: u64) -> bool {
        self.held_bytes.load(Ordering::Relaxed) >= bytes
    }
}

/// The sources from which a lost state could currently be rebuilt.
#[derive(Debug, Default)]
pub struct Rebuildable {
    from_log: AtomicBool,
    from_peer: AtomicBool,
}

impl Rebuildable {
    /// Records whether the log reaches back to the first entry.
    pub fn set_from_log(&self, complete: bool) {
        self.from_log.store(complete, Ordering::Relaxed);
    }

    /// Records whether another node in the view's complete set is reachable.
    pub fn set_from_peer(&self, reachable: bool) {
        self.from_peer.store(reachable, Ordering::Relaxed);
    }

    /// Whether any source is available.
    #[must_use]
    pub fn holds(&self) -> bool {
        self.from_log.load(Ordering::Relaxed) || self.from_peer.load(Ordering::Relaxed)
    }
}

/// Bytes received but not yet processed. A follower stops reading from its primary while the
/// backlog is too large.
#[derive(Debug, Default)]
pub struct LogBacklog {
    bytes: AtomicU64,
    shrunk: Notify,
}

impl LogBacklog {
    /// Adds received bytes.
    pub fn grow(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Removes processed bytes.
    pub fn shrink(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shrunk.notify_waiters();
    }

    /// Whether the backlog is above `limit`.
    pub fn exceeds(&self, limit: u64) -> bool {
        self.bytes.load(Ordering::Relaxed) > limit
    }

    /// Resolves when the backlog is at most `limit`.
    pub async fn below(&self, limit: u64) {
        loop {
            let shrunk = self.shrunk.notified();
            if !self.exceeds(limit) {
                return;
            }
            shrunk.await;
        }
    }
}

/// Lets other threads see how long an operation has been running.
#[derive(Debug)]
pub struct Stopwatch {
    origin: Instant,
    /// The start time in milliseconds from `origin`, plus one; zero when stopped.
    since_ms: AtomicU64,
}

impl Default for Stopwatch {
    fn default() -> Self {
        Self {
            origin: Instant::now(),
            since_ms: AtomicU64::new(0),
        }
    }
}

impl Stopwatch {
    fn now_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.origin.elapsed().as_millis());
        elapsed.unwrap_or(u64::MAX).saturating_add(1)
    }

    /// Marks the start of an operation.
    pub fn start(&self) {
        self.since_ms.store(self.now_ms(), Ordering::Relaxed);
    }

    /// Starts the stopwatch, unless it has been running for less than `limit_ms`. Returns whether
    /// it did.
    pub fn restart_after(&self, limit_ms: u64) -> bool {
        let due = self.since_ms.load(Ordering::Relaxed) == 0 || self.running_ms() >= limit_ms;
        if due {
            self.start();
        }
        due
    }

    /// Marks the end of the operation.
    pub fn stop(&self) {
        self.since_ms.store(0, Ordering::Relaxed);
    }

    /// How long the current operation has been running; zero if there is none.
    #[must_use]
    pub fn running_ms(&self) -> u64 {
        match self.since_ms.load(Ordering::Relaxed) {
            0 => 0,
            since => self.now_ms().saturating_sub(since),
        }
    }
}
