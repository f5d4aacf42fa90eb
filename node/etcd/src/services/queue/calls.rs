//! Runs the calls for one waiter's key one at a time.
//!
//! A client that times out retries with the same lease, and so the same key. The canceled call
//! deletes that key, which must not happen after the retry has acquired the lock.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, MutexGuard};

/// The number of calls in progress for each key, and the lock that they share. Cheap to clone.
#[derive(Clone, Default)]
pub(in crate::services) struct Calls(Arc<Mutex<HashMap<Bytes, Shared>>>);

#[derive(Default)]
struct Shared {
    calls: usize,
    lock: Arc<AsyncMutex<()>>,
}

/// A call in progress.
pub(super) struct Call<'a> {
    calls: &'a Calls,
    key: Bytes,
    lock: Arc<AsyncMutex<()>>,
}

impl Calls {
    pub(super) fn register(&self, key: Bytes) -> Call<'_> {
        let mut all = self.0.lock();
        let shared = all.entry(key.clone()).or_default();
        shared.calls += 1;
        Call {
            calls: self,
            key,
            lock: Arc::clone(&shared.lock),
        }
    }
}

impl Call<'_> {
    /// Waits for the earlier calls for the same key.
    pub async fn exclusive(&self) -> MutexGuard<'_, ()> {
        self.lock.lock().await
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let mut all = self.calls.0.lock();
        let shared = all.get_mut(&self.key).expect("the call is registered");
        shared.calls -= 1;
        if shared.calls == 0 {
            all.remove(&self.key);
        }
    }
}
