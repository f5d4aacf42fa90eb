//! Limits the rate of log lines that clients can cause.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The period in which a log line that a client causes is not repeated for the same subject.
pub const LOG_WINDOW: Duration = Duration::from_secs(10);
/// The most such lines of one kind in that period.
pub const LOG_WINDOW_LINES: usize = 16;

/// Admits one line for each subject in a [`LOG_WINDOW`], up to a total. With a client's host as the
/// subject, a client that keeps retrying hides no other.
#[derive(Debug)]
pub struct LogLimit {
    lines_max: usize,
    window: Mutex<Option<Window>>,
}

#[derive(Debug)]
struct Window {
    started: Instant,
    subject_hashes: Vec<u64>,
}

impl LogLimit {
    /// Allows `lines_max` lines in each window.
    #[must_use]
    pub const fn new(lines_max: usize) -> Self {
        Self {
            lines_max,
            window: Mutex::new(None),
        }
    }

    /// Counts a line about `subject`, and returns whether to log it.
    pub fn admits(&self, subject: impl Hash) -> bool {
        let mut hasher = DefaultHasher::new();
        subject.hash(&mut hasher);
        self.admits_at(hasher.finish(), Instant::now())
    }

    fn admits_at(&self, subject_hash: u64, now: Instant) -> bool {
        let mut window = self.window.lock();
        window.take_if(|window| now >= window.started + LOG_WINDOW);
        let window = window.get_or_insert_with(|| Window {
            started: now,
            subject_hashes: Vec::new(),
        });
        let logged = &mut window.subject_hashes;
        let is_admitted = logged.len() < self.lines_max && !logged.contains(&subject_hash);
        logged.extend(is_admitted.then_some(subject_hash));
        is_admitted
    }
}

/// Runs a logging statement under a [`LogLimit`] of its own, optionally for each subject.
#[macro_export]
macro_rules! rate_limited {
    (per $subject:expr, $log:expr) => {{
        static LIMIT: $crate::LogLimit = $crate::LogLimit::new($crate::LOG_WINDOW_LINES);
        if LIMIT.admits($subject) {
            $log;
        }
    }};
    ($log:expr) => {
        $crate::rate_limited!(per(), $log)
    };
}

#[cfg(test)]
mod tests;
