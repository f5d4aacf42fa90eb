//! Keeps an overloaded relay useful.
//!
//! The runtime has one queue for all tasks. When thousands of connections have data and CPU is short, a
//! pass over that queue takes seconds. Every response would then miss its client's deadline, and the
//! repeated requests would keep the queue full. The nodes would look silent too, because their reports
//! wait in the same queue.
//!
//! So a connection needs a *turn* to copy data, and each pass has a limited number of turns. The other
//! connections wait here, in order and without using CPU. Responses have more turns than requests, so
//! a request that has been passed on is answered promptly.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;
use tokio_util::sync::PollSemaphore;

use crate::limits::CONGESTED_AFTER;

/// The turns of one direction.
#[derive(Debug)]
pub struct Turns {
    per_pass: usize,
    left: Arc<Semaphore>,
    running_low: Notify,
}

/// One connection's place in the queue for turns.
pub struct Waiter<'a> {
    turns: &'a Turns,
    left: PollSemaphore,
}

impl Turns {
    pub fn new(per_pass: usize) -> Self {
        Self {
            per_pass,
            left: Arc::new(Semaphore::new(per_pass)),
            running_low: Notify::new(),
        }
    }

    /// Renews the turns, at most once in each pass. It never returns.
    pub async fn renew(&self) {
        loop {
            self.running_low.notified().await;
            // This resumes after the runtime has polled its sockets, and run the tasks that were ready.
            tokio::task::yield_now().await;
            self.left
                .add_permits(self.per_pass.saturating_sub(self.left.available_permits()));
        }
    }

    pub fn waiter(&self) -> Waiter<'_> {
        Waiter {
            turns: self,
            left: PollSemaphore::new(Arc::clone(&self.left)),
        }
    }

    /// Waits for one turn.
    pub async fn take(&self) {
        let mut waiter = self.waiter();
        std::future::poll_fn(|context| waiter.poll_turn(context)).await;
    }

    /// Finds out whether the queue is long, by waiting in it.
    pub async fn is_congested(&self) -> bool {
        let began = tokio::time::Instant::now();
        // On a starved CPU, the turn may arrive before the task has seen its timeout.
        let _ = timeout(CONGESTED_AFTER, self.take()).await;
        began.elapsed() >= CONGESTED_AFTER
    }
}

impl Waiter<'_> {
    pub fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        ready!(self.left.poll_acquire(context))
            .expect("the semaphore is never closed")
            .forget();
        if self.left.available_permits() <= self.turns.per_pass / 2 {
            self.turns.running_low.notify_one();
        }
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests;
