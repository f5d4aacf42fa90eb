//! Progress output for long steps: progress bars on a terminal, plain lines otherwise.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};

/// How often a long step reports when there is no terminal.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Shows progress on standard error, so that results can be piped.
pub struct Progress {
    bars: MultiProgress,
    terminal: bool,
}

/// A step in progress.
pub struct Step {
    bar: ProgressBar,
    title: String,
    started: Instant,
    terminal: bool,
    /// Dropping it ends the reports.
    _reports: Option<mpsc::SyncSender<()>>,
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Progress {
    /// Creates a progress display.
    pub fn new() -> Self {
        let bars = MultiProgress::with_draw_target(ProgressDrawTarget::stderr_with_hz(8));
        let terminal = std::io::IsTerminal::is_terminal(&std::io::stderr());
        Self { bars, terminal }
    }

    /// Starts a step of unknown length.
    ///
    /// # Panics
    /// Never: the template is a constant.
    pub fn step(&self, title: &str) -> Step {
        let style = ProgressStyle::with_template("{spinner} {prefix} {elapsed} {wide_msg}")
            .expect("the template is a constant");
        self.begin(title, ProgressBar::new_spinner().with_style(style))
    }

    /// Starts a step of known length, with an estimate of the time left.
    ///
    /// # Panics
    /// Never: the template is a constant.
    pub fn counted(&self, title: &str) -> Step {
        let style = ProgressStyle::with_template(
            "{spinner} {prefix} [{bar:30}] {percent}% {msg}, about {eta} left",
        )
        .expect("the template is a constant")
        .progress_chars("=> ");
        self.begin(title, ProgressBar::new(1).with_style(style))
    }

    /// Prints a line above the progress bars.
    pub fn println(&self, text: &str) {
        if self.terminal {
            // A closed terminal must not stop the run.
            let _ = self.bars.println(text);
        } else {
            eprintln!("{text}");
        }
    }

    fn begin(&self, title: &str, bar: ProgressBar) -> Step {
        let bar = self.bars.add(bar).with_prefix(title.to_owned());
        bar.enable_steady_tick(Duration::from_millis(200));
        if !self.terminal {
            eprintln!("{title} ...");
        }
        Step {
            _reports: (!self.terminal).then(|| report_periodically(bar.clone())),
            bar,
            title: title.to_owned(),
            started: Instant::now(),
            terminal: self.terminal,
        }
    }
}

/// Prints the state of a hidden bar as plain lines, until the returned sender is dropped.
fn report_periodically(bar: ProgressBar) -> mpsc::SyncSender<()> {
    let (sender, stop) = mpsc::sync_channel(0);
    std::thread::spawn(move || {
        while stop.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout)
            && !bar.is_finished()
        {
            let mut state = vec![format!("{} s", bar.elapsed().as_secs())];
            if let Some(length) = bar.length().filter(|length| *length > 1) {
                state.push(format!("{} of {length}", bar.position()));
            }
            state.extend(Some(bar.message()).filter(|message| !message.is_empty()));
            eprintln!("  {} ... {}", bar.prefix(), state.join(", "));
        }
    });
    sender
}

impl Step {
    /// Sets the message next to the bar.
    pub fn set_message(&self, text: &str) {
        self.bar.set_message(text.to_owned());
    }

    /// Sets the total number of work items.
    pub fn set_length(&self, length: u64) {
        self.bar.set_length(length);
    }

    /// Marks `parts` more work items as done.
    pub fn inc(&self, parts: u64) {
        self.bar.inc(parts);
    }

    /// Finishes the step and prints its duration.
    pub fn done(&self) {
        let seconds = self.started.elapsed().as_secs_f64();
        self.bar.finish_and_clear();
        let text = format!("  {} ({seconds:.1} s)", self.title);
        if self.terminal {
            self.bar.suspend(|| eprintln!("{text}"));
        } else {
            eprintln!("{text}");
        }
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
