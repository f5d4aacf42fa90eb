//! The request log, which has lines about single requests. A request never waits for its line.
//!
//! A thread writes them from a bounded queue. Each [`Kind`] has its own rate limit, so that a flood
//! of slow requests cannot displace an auth change. Lines beyond either bound are dropped and counted.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts, Registry};

use crate::limits::{REQUEST_LOG_QUEUE_LINES, REQUEST_LOG_WINDOW};

/// The `tracing` target of every line. Support bundles redact `key` and `range_end` in these.
pub const TARGET: &str = standby_core::texts::REQUEST_LOG_TARGET;

/// What a line is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A slow request, or a long hold of the commit lock.
    Slow,
    /// A range deletion.
    Deletion,
    /// A change of users or roles, or a snapshot of all data.
    Auth,
    /// An unresolved conflict.
    Conflict,
    /// A failed login.
    Login,
    /// A request that lacks a permission or a valid token.
    Refusal,
}

impl Kind {
    /// Every kind, in the order of their declaration.
    const ALL: [Self; 6] = [
        Self::Slow,
        Self::Deletion,
        Self::Auth,
        Self::Conflict,
        Self::Login,
        Self::Refusal,
    ];

    const fn label(self) -> &'static str {
        match self {
            Self::Slow => "slow",
            Self::Deletion => "deletion",
            Self::Auth => "auth",
            Self::Conflict => "conflict",
            Self::Login => "login",
            Self::Refusal => "refusal",
        }
    }

    /// The most lines of this kind in one [`REQUEST_LOG_WINDOW`].
    const fn lines_max(self) -> u32 {
        match self {
            Self::Deletion => 100,
            Self::Auth => 500,
            Self::Slow | Self::Conflict | Self::Login | Self::Refusal => 10,
        }
    }
}

/// The current window of each kind.
type Windows = Mutex<[Window; Kind::ALL.len()]>;

type Line = Box<dyn FnOnce() + Send>;

static LOG: LazyLock<RequestLog> = LazyLock::new(RequestLog::start);

/// Queues the `tracing` call that `prepare` returns, unless the kind is over its rate. The call
/// must own only what it prints. A slice of a request would keep the whole request in memory.
pub fn write<F: FnOnce() + Send + 'static>(kind: Kind, prepare: impl FnOnce() -> F) {
    LOG.write(kind, Instant::now(), prepare);
}

/// Registers the count of dropped lines.
pub fn register(registry: &Registry) -> prometheus::Result<()> {
    registry.register(Box::new(LOG.dropped.clone()))
}

struct RequestLog {
    queue: SyncSender<Line>,
    windows: Arc<Windows>,
    dropped: IntCounterVec,
}

#[derive(Clone, Copy)]
struct Window {
    start: Instant,
    lines: u32,
    /// The dropped lines that the log has not mentioned yet.
    unreported: u64,
}

impl RequestLog {
    fn start() -> Self {
        let help = "Lines that the request log dropped at its rate limit or with a full queue.";
        let options = Opts::new("standby_node_request_log_dropped_total", help);
        let dropped = IntCounterVec::new(options, &["kind"]).expect("the metric name is valid");
        for kind in Kind::ALL {
            dropped.with_label_values(&[kind.label()]).reset();
        }
        let window = Window {
            start: Instant::now(),
            lines: 0,
            unreported: 0,
        };
        let windows = Arc::new(Mutex::new([window; Kind::ALL.len()]));
        let (queue, lines) = sync_channel(REQUEST_LOG_QUEUE_LINES);
        let shared = Arc::clone(&windows);
        let thread = std::thread::Builder::new().name("request-log".to_owned());
        if let Err(error) = thread.spawn(move || drain(&lines, &shared)) {
            tracing::warn!(%error, "cannot start the request log; its lines are dropped");
        }
        Self {
            queue,
            windows,
            dropped,
        }
    }

    fn write<F>(&self, kind: Kind, now: Instant, prepare: impl FnOnce() -> F)
    where
        F: FnOnce() + Send + 'static,
    {
        let is_within_rate = {
            let window = &mut self.windows.lock()[kind as usize];
            if now.duration_since(window.start) >= REQUEST_LOG_WINDOW {
                window.start = now;
                window.lines = 0;
            }
            window.lines = window.lines.saturating_add(1);
            window.lines <= kind.lines_max()
        };
        if !is_within_rate || self.queue.try_send(Box::new(prepare())).is_err() {
            self.windows.lock()[kind as usize].unreported += 1;
            self.dropped.with_label_values(&[kind.label()]).inc();
        }
    }
}

/// Writes the queued lines. At most once per window, it also logs how many were dropped.
fn drain(lines: &Receiver<Line>, windows: &Windows) {
    let mut reported = Instant::now();
    let mut wait = Duration::MAX;
    loop {
        wait = match lines.recv_timeout(wait) {
            Ok(line) => {
                line();
                REQUEST_LOG_WINDOW
            }
            // A line is only dropped within a window of a queued one. After the report below, there
            // is nothing to do until the next line.
            Err(RecvTimeoutError::Timeout) => Duration::MAX,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if reported.elapsed() < REQUEST_LOG_WINDOW {
            continue;
        }
        reported = Instant::now();
        for kind in Kind::ALL {
            let count = std::mem::take(&mut windows.lock()[kind as usize].unreported);
            if count > 0 {
                tracing::warn!(target: TARGET, kind = kind.label(), count, "the request log dropped lines");
            }
        }
    }
}

#[cfg(test)]
mod tests;
