//! Decides when the user sees what a verb is waiting for. Transfers have bars of their own.

use std::io::{IsTerminal as _, stderr};
use std::sync::atomic::{AtomicBool, Ordering};

use standby_zeo_transfer::limits::PROGRESS_INTERVAL;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::cli::{Arguments, Format, Verb};
use crate::limits::{PROGRESS_REPEAT_MS, ms};
use crate::output::note;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Enables progress, unless the verb has `--quiet` or a script may parse errors on standard error.
pub(crate) fn configure(arguments: &Arguments) {
    let is_quiet = match &arguments.verb {
        Verb::Usage(args) => args.common.quiet,
        Verb::Top(args) => args.common.quiet,
        Verb::Rewind(args) => args.quiet,
        Verb::Import(args) => args.options.quiet,
        Verb::Export(args) => args.options.quiet,
        Verb::Check(args) => args.options.quiet,
        _ => false,
    };
    let is_read = arguments.global.output == Format::Text || stderr().is_terminal();
    IS_ENABLED.store(is_read && !is_quiet, Ordering::Relaxed);
}

/// A wait, which lasts until this is dropped. A short one prints nothing.
pub(crate) struct ProgressLine(watch::Sender<String>);

impl ProgressLine {
    /// Begins a wait that `text` describes.
    pub(crate) fn start(text: impl Into<String>) -> Self {
        let (sender, receiver) = watch::channel(text.into());
        if IS_ENABLED.load(Ordering::Relaxed) {
            tokio::spawn(print_while_waiting(receiver, note));
        }
        Self(sender)
    }

    /// Replaces the description.
    pub(crate) fn show(&self, text: &str) {
        self.0.send_replace(text.to_owned());
    }
}

/// Repeats an unchanged text now and then, so that the command does not seem to hang.
async fn print_while_waiting(text: watch::Receiver<String>, mut print: impl FnMut(&str)) {
    let start = Instant::now();
    let mut last = (String::new(), start);
    loop {
        sleep(PROGRESS_INTERVAL).await;
        if text.has_changed().is_err() {
            return;
        }
        let current = text.borrow().clone();
        if current != last.0 || last.1.elapsed() >= ms(PROGRESS_REPEAT_MS) {
            print(&format!("{current} ({} s)", start.elapsed().as_secs()));
            last = (current, Instant::now());
        }
    }
}

#[cfg(test)]
mod tests;
