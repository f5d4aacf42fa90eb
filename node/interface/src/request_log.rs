//! The request log: lines about single requests, which never wait for standard error.
//!
//! A thread writes them from a bounded queue. Each [`Kind`] has its own rate limit, so that a flood
//! of slow requests cannot displace an auth change. Lines beyond either bound are counted.

use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::{IntCounterVec, Opts, Registry};

use crate::limits::{REQUEST_LOG_QUEUE_LINES, REQUEST_LOG_WINDOW};

/// The `tracing` target of every line. Support bundles redact `key` and `range_end` in these.
pub const TARGET: &str = "standby::requests";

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

/// Each kind's label and lines per [`REQUEST_LOG_WINDOW`], in the order of [`Kind`].
const KINDS: [(&str, u32); 6] = [
    ("slow", 10),
    ("deletion", 100),
    ("auth", 500),
    ("conflict", 10),
    ("login", 10),
    ("refusal", 10),
];

type Line = Box<dyn FnOnce() + Send>;

static LOG: LazyLock<RequestLog> = LazyLock::new(RequestLog::start);

/// Queues the `tracing` call that `prepare` returns, unless the kind is over its rate. The call
/// must own only what it prints, and no slice of a request.
pub fn write<F: FnOnce() + Send + 'static>(kind: Kind, prepare: impl FnOnce() -> F) {
    LOG.write(kind, Instant::now(), prepare);
}

/// Registers the count of dropped lines.
pub fn register(registry: &Registry) -> prometheus::Result<()> {
    registry.register(Box::new(LOG.dropped.clone()))
}

struct RequestLog {
    queue: SyncSender<Line>,
    windows: Arc<Mutex<[Window; KINDS.len()]>>,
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
        for (label, _) in KINDS {
            dropped.with_label_values(&[label]).reset();
        }
        let window = Window {
            start: Instant::now(),
            lines: 0,
            unreported: 0,
        };
        let windows = Arc::new(Mutex::new([window; KINDS.len()]));
        let ((queue, lines), shared) = (sync_channel(REQUEST_LOG_QUEUE_LINES), windows.clone());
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
        let (label, lines_max) = KINDS[kind as usize];
        let is_within_rate = {
            let window = &mut self.windows.lock()[kind as usize];
            if now.duration_since(window.start) >= REQUEST_LOG_WINDOW {
                (window.start, window.lines) = (now, 0);
            }
            window.lines = window.lines.saturating_add(1);
            window.lines <= lines_max
        };
        if !is_within_rate || self.queue.try_send(Box::new(prepare())).is_err() {
            self.windows.lock()[kind as usize].unreported += 1;
            self.dropped.with_label_values(&[label]).inc();
        }
    }
}

/// Writes the lines, and once in each window the number of dropped ones.
fn drain(lines: &Receiver<Line>, windows: &Mutex<[Window; KINDS.len()]>) {
    let mut reported = Instant::now();
    let mut wait = Duration::MAX;
    loop {
        wait = match lines.recv_timeout(wait) {
            Ok(line) => {
                line();
                REQUEST_LOG_WINDOW
            }
            // No line was dropped later than a window after a queued one.
            Err(RecvTimeoutError::Timeout) => Duration::MAX,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if reported.elapsed() < REQUEST_LOG_WINDOW {
            continue;
        }
        reported = Instant::now();
        for (at, (kind, _)) in KINDS.into_iter().enumerate() {
            let count = std::mem::take(&mut windows.lock()[at].unreported);
            if count > 0 {
                tracing::warn!(target: TARGET, kind, count, "the request log dropped lines");
            }
        }
    }
}

#[cfg(test)]
mod tests;
