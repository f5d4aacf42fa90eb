//! Progress on standard error: a bar on a terminal, otherwise a line every few seconds.

use std::io::{self, Write};
use std::time::Instant;

use indicatif::{HumanBytes, ProgressBar, ProgressFinish, ProgressStyle};

use crate::limits::PROGRESS_INTERVAL;

const TEMPLATE: &str = "{msg} [{wide_bar}] {bytes}/{total_bytes} {bytes_per_sec}, {eta} left";

/// The progress of one activity.
pub struct Progress {
    activity: &'static str,
    total: u64,
    display: Display,
}

enum Display {
    None,
    Bar(ProgressBar),
    /// The time of the last line.
    Lines(Instant),
}

impl Progress {
    /// Starts an activity of `total` bytes, which may be an estimate.
    pub fn start(activity: &'static str, total: u64, quiet: bool) -> Self {
        let bar = ProgressBar::new(total).with_finish(ProgressFinish::AndClear);
        let display = match ProgressStyle::with_template(TEMPLATE) {
            _ if quiet => Display::None,
            Ok(style) if !bar.is_hidden() => Display::Bar(
                bar.with_style(style.progress_chars("=> "))
                    .with_message(activity),
            ),
            _ => Display::Lines(Instant::now()),
        };
        Self {
            activity,
            total,
            display,
        }
    }

    /// Like [`Progress::set`], with a new estimate of the total.
    pub fn set_of(&mut self, done: u64, total: u64) {
        self.total = total;
        self.set(done);
    }

    /// Shows that `done` bytes are done.
    pub fn set(&mut self, done: u64) {
        self.total = self.total.max(done);
        match &mut self.display {
            Display::Bar(bar) => {
                if bar.length() != Some(self.total) {
                    bar.set_length(self.total);
                }
                bar.set_position(done);
            }
            Display::Lines(last) if last.elapsed() >= PROGRESS_INTERVAL => {
                *last = Instant::now();
                let done = HumanBytes(done);
                let total = HumanBytes(self.total);
                // A closed standard error must not stop the transfer.
                let _ = writeln!(io::stderr(), "{}: {done} of {total}", self.activity);
            }
            Display::Lines(_) | Display::None => {}
        }
    }
}
