//! Lets clients take turns at something that they share.
//!
//! Each client has a queue of its own, and only the call at its front goes on to wait for the shared
//! resource. So a call waits for one call of each other client, however many those have sent.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A queue for each client `K`, which exists while a call is in it.
#[derive(Default)]
pub(crate) struct Queues<K> {
    by_client: Mutex<HashMap<K, Weak<Semaphore>>>,
}

impl<K: Eq + Hash> Queues<K> {
    /// Waits for the place at the front of the queue of `client`. Returns `None` if it has `calls_max` calls.
    pub async fn reach_front(&self, client: K, calls_max: usize) -> Option<OwnedSemaphorePermit> {
        self.join(client, calls_max)?.acquire_owned().await.ok()
    }

    fn join(&self, client: K, calls_max: usize) -> Option<Arc<Semaphore>> {
        let mut by_client = self.by_client.lock();
        if let Some(queue) = by_client.get(&client).and_then(Weak::upgrade) {
            // Each call in the queue holds one reference.
            return (Arc::strong_count(&queue) <= calls_max).then_some(queue);
        }
        if by_client.len() == by_client.capacity() {
            by_client.retain(|_, queue| queue.strong_count() > 0);
        }
        let queue = Arc::new(Semaphore::new(1));
        by_client.insert(client, Arc::downgrade(&queue));
        Some(queue)
    }
}
