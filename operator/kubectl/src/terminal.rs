//! Input from the user while a command runs: answers and signals.

use std::io::{Write as _, stderr, stdin};

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;

/// Waits for a signal that would end the process. None does after the first poll.
pub(crate) async fn interrupted() {
    let received = |kind| async move { signal(kind).ok()?.recv().await };
    tokio::select! {
        Some(()) = received(SignalKind::interrupt()) => {}
        Some(()) = received(SignalKind::terminate()) => {}
        Some(()) = received(SignalKind::hangup()) => {}
        else => std::future::pending().await,
    }
}

/// Asks on standard error, and returns whether the answer is yes.
pub(crate) async fn confirm(question: &str) -> bool {
    let _ = write!(stderr(), "{question} [y/N] ");
    let (sender, answer) = oneshot::channel();
    // The runtime would wait for a blocking task of its own at exit.
    std::thread::spawn(move || sender.send(stdin().lines().next()));
    let Ok(Some(Ok(line))) = answer.await else {
        return false;
    };
    matches!(line.trim().to_lowercase().as_str(), "y" | "yes")
}
