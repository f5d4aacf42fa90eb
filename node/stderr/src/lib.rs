//! Writes log lines to standard error without ever depending on it.
//!
//! A container runtime may stop reading that pipe, and a file behind it may be on a full disk.
//! Neither may block or fail the thread that logs, so a thread of its own does the writing.
//!
//! While standard error works, the caller waits for its line. The last lines before an exit or an
//! abort are then not lost, as they would be in a plain queue. Once a line has taken too long, callers
//! stop waiting until the queue is empty again, and lines that do not fit are dropped and counted.

#![forbid(unsafe_code)]

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How long a caller waits for its line to be written.
const WRITE_WAIT: Duration = Duration::from_millis(50);
/// The total size of the lines that may wait.
const QUEUE_BYTES: usize = 1 << 20;

/// What a server logs at its start, unless it was compiled with the release profile's optimizations.
pub const BUILD_NOTICE: Option<&str> = match env!("OPT_LEVEL").as_bytes() {
    b"0" | b"1" => {
        Some("this build is not fully optimized, and is not for production or benchmarks")
    }
    _ => None,
};

static STDERR: LazyLock<Arc<Queue>> = LazyLock::new(|| Queue::start(io::stderr()));

/// A writer for `tracing-subscriber`. Each write must consist of whole lines. Writes never fail.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        STDERR.write(lines);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The number of lines that were dropped because standard error was blocked or failed.
#[must_use]
pub fn dropped_lines() -> u64 {
    STDERR.state.lock().dropped
}

/// Whether a direct write to standard error would probably block.
#[must_use]
pub fn is_blocked() -> bool {
    STDERR.state.lock().is_blocked
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    added: Condvar,
    finished: Condvar,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The number of lines that were ever queued.
    added: u64,
    /// The number of queued lines whose write has ended, successfully or not.
    finished: u64,
    dropped: u64,
    is_blocked: bool,
}

impl Queue {
    fn start(output: impl Write + Send + 'static) -> Arc<Self> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        let thread = std::thread::Builder::new().name("stderr".to_owned());
        // Without the thread, the queue fills up and later lines count as dropped.
        let _ = thread.spawn(move || shared.drain(output));
        queue
    }

    fn write(&self, line: &[u8]) {
        let mut state = self.state.lock();
        if state.bytes >= QUEUE_BYTES {
            state.dropped += 1;
            return;
        }
        state.lines.push_back(line.to_vec());
        state.bytes += line.len();
        state.added += 1;
        self.added.notify_one();
        let number = state.added;
        let must_wait = |state: &mut State| !state.is_blocked && state.finished < number;
        let waited = self
            .finished
            .wait_while_for(&mut state, must_wait, WRITE_WAIT);
        if waited.timed_out() {
            state.is_blocked = state.finished < number;
        }
    }

    fn drain(&self, mut output: impl Write) {
        let mut state = self.state.lock();
        loop {
            let Some(line) = state.lines.pop_front() else {
                state.is_blocked = false;
                self.added.wait(&mut state);
                continue;
            };
            state.bytes -= line.len();
            drop(state);
            let written = output.write_all(&line);
            state = self.state.lock();
            state.finished += 1;
            if written.is_err() {
                state.dropped += 1;
            }
            self.finished.notify_all();
        }
    }
}

#[cfg(test)]
mod tests;
