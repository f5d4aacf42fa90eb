//! Limits how many TLS handshakes are in progress.
//!
//! After a failover, thousands of clients connect at once. If all their handshakes shared the CPU,
//! most would time out unfinished, their clients would start over, and requests would wait behind
//! them. So each handshake takes a turn. The newest client goes first, because one that has waited
//! long may have given up.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::limits::{HANDSHAKE_TURN_MS, HANDSHAKES_MAX};

/// The handshakes of a node's client ports. Clones share the limit.
#[derive(Clone, Debug, Default)]
pub(super) struct Handshakes(Arc<Mutex<Turns>>);

#[derive(Debug, Default)]
struct Turns {
    taken: usize,
    /// The oldest is in front. Each holds a connection slot, which bounds their number.
    waiting: VecDeque<oneshot::Sender<Turn>>,
}

/// The permission for one handshake. It passes to the next client when it is dropped.
#[derive(Debug)]
pub(super) struct Turn(Option<Handshakes>);

impl Handshakes {
    /// Waits for a turn. The caller applies the timeout.
    pub(super) async fn turn(&self) -> Turn {
        let turn = {
            let mut turns = self.0.lock();
            if turns.taken < HANDSHAKES_MAX {
                turns.taken += 1;
                return Turn(Some(self.clone()));
            }
            while turns
                .waiting
                .front()
                .is_some_and(oneshot::Sender::is_closed)
            {
                turns.waiting.pop_front();
            }
            let (sender, turn) = oneshot::channel();
            turns.waiting.push_back(sender);
            turn
        };
        turn.await
            .expect("a waiter stays queued until it gets a turn")
    }

    /// Takes the newest waiter, or frees a turn if there is none.
    fn next_waiter(&self) -> Option<oneshot::Sender<Turn>> {
        let mut turns = self.0.lock();
        let next = turns.waiting.pop_back();
        turns.taken -= usize::from(next.is_none());
        next
    }
}

impl Turn {
    /// Runs `handshake`. One whose client stalls loses the turn, but may still finish.
    pub(super) async fn run<F: Future>(self, handshake: F) -> F::Output {
        let mut handshake = pin!(handshake);
        let in_turn = timeout(Duration::from_millis(HANDSHAKE_TURN_MS), &mut handshake).await;
        drop(self);
        match in_turn {
            Ok(output) => output,
            Err(_) => handshake.await,
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        while let Some(waiter) = self.0.as_ref().and_then(Handshakes::next_waiter) {
            // A waiter that has given up returns the turn.
            if let Err(mut returned) = waiter.send(Self(self.0.take())) {
                self.0 = returned.0.take();
            }
        }
    }
}

#[cfg(test)]
mod tests;
