//! A job queue for a blocking thread, with a receive timeout.
//!
//! It never spins: when all CPUs are busy, spinning takes time from the thread being waited for.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// All senders were dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

/// The receiving side of a job queue.
#[derive(Debug)]
pub struct Jobs<T> {
    inbox: UnboundedReceiver<T>,
    /// Jobs that [`Jobs::take_out_of_order`] passed over. They precede those in `inbox`.
    skipped: VecDeque<T>,
    /// Used only to block with a timeout.
    runtime: Runtime,
}

/// Creates an unbounded queue. Work in flight is bounded where it enters the node.
///
/// # Errors
/// If the runtime used for waiting cannot be created.
pub fn jobs<T>() -> std::io::Result<(UnboundedSender<T>, Jobs<T>)> {
    let (sender, inbox) = unbounded_channel();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()?;
    Ok((
        sender,
        Jobs {
            inbox,
            skipped: VecDeque::new(),
            runtime,
        },
    ))
}

impl<T> Jobs<T> {
    /// The next job; `None` on timeout.
    pub fn next_within(&mut self, limit: Duration) -> Result<Option<T>, Closed> {
        if let Some(job) = self.take() {
            return Ok(Some(job));
        }
        let inbox = &mut self.inbox;
        let waited = self
            .runtime
            .block_on(async { tokio::time::timeout(limit, inbox.recv()).await });
        match waited {
            Ok(Some(job)) => Ok(Some(job)),
            Ok(None) => Err(Closed),
            Err(_) => Ok(None),
        }
    }

    /// The next job, if one is already queued.
    pub fn take(&mut self) -> Option<T> {
        let skipped = self.skipped.pop_front();
        skipped.or_else(|| self.inbox.try_recv().ok())
    }

    /// The first queued job that is `urgent`. The others keep their order.
    pub fn take_out_of_order(&mut self, urgent: impl Fn(&T) -> bool) -> Option<T> {
        let arrived = std::iter::from_fn(|| self.inbox.try_recv().ok());
        self.skipped.extend(arrived);
        let at = self.skipped.iter().position(urgent)?;
        self.skipped.remove(at)
    }
}

#[cfg(test)]
mod tests;
