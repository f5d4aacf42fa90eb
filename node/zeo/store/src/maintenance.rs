//! Background work: checkpoints, and the compaction that follows a pack.

mod compaction;
mod prune;
mod rewrite;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_interface::MachineError;

use compaction::Compaction;

use crate::damage::FailedCompaction;
use crate::error::Result;
use crate::limits::{CHECKPOINT_AGE_MS, CHECKPOINT_QUIET_MS, COMPACTION_RETRY_MS};
use crate::store::Store;

struct Inner {
    store: Arc<Store>,
    compaction: Mutex<Option<Compaction>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    stopping: AtomicBool,
}

/// Runs the store's background work on threads, or step by step.
#[derive(Clone)]
pub struct Maintenance(Arc<Inner>);

impl Maintenance {
    pub(crate) fn new(store: Arc<Store>) -> Self {
        Self(Arc::new(Inner {
            store,
            compaction: Mutex::default(),
            threads: Mutex::default(),
            stopping: AtomicBool::new(false),
        }))
    }

    /// Makes everything applied so far durable.
    pub fn checkpoint(&self) -> Result<()> {
        self.0.store.checkpoint()
    }

    /// Does a part of the last pack's compaction, and returns whether to call again. Compaction
    /// pauses while a snapshot is open, because a later pack may remove what it has yet to send.
    /// After a failure other than a full disk, it does nothing until the next pack or restart.
    pub fn compact_step(&self) -> Result<bool> {
        let store = &self.0.store;
        let mut running = self.0.compaction.lock();
        let pack = {
            let view = store.shared.view.read();
            if !view.info().compacting {
                return Ok(false);
            }
            view.summary.pack
        };
        let damage = &store.shared.damage;
        if !store.has_space() || damage.compaction_failure(pack).is_some() {
            return Ok(false);
        }
        if store.durable.lock().pack != pack {
            return store.checkpoint().map(|()| true);
        }
        if !store.snapshots.lock().is_empty() {
            return Ok(false);
        }
        // A failed step leaves none running, so the next one starts over.
        let mut compaction = match running.take().filter(|compaction| compaction.pack == pack) {
            Some(compaction) => compaction,
            None => Compaction::start(store, pack)?,
        };
        let more = compaction.step(store, &self.0.stopping);
        let more = more.inspect_err(|error| {
            if !error.is_disk_full() {
                store.shared.report(error);
                let cause = error.to_string();
                *damage.failed_compaction.lock() = Some(FailedCompaction { pack, cause });
            }
        })?;
        *running = more.then_some(compaction);
        Ok(more)
    }

    /// Starts the threads, which end when the state is dropped. Only a failed checkpoint calls
    /// `on_error`, because nothing can become durable after it.
    pub fn spawn(self, on_error: impl Fn(MachineError) + Send + Sync + 'static) -> io::Result<()> {
        self.start_thread("checkpoint", move |this| {
            if let Err(error) = this.run_checkpoints()
                && !this.is_stopping()
            {
                let position = this.0.store.durable.lock().applied;
                on_error(error.at(position));
            }
        })?;
        self.start_thread("compaction", Self::run_compactions)
    }

    fn start_thread(
        &self,
        name: &str,
        work: impl FnOnce(&Self) + Send + 'static,
    ) -> io::Result<()> {
        let this = self.clone();
        let thread = thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || work(&this))?;
        self.0.threads.lock().push(thread);
        Ok(())
    }

    /// Makes the threads check for work now.
    pub(crate) fn wake(&self) {
        for handle in self.0.threads.lock().iter() {
            handle.thread().unpark();
        }
    }

    pub(crate) fn has_threads(&self) -> bool {
        !self.0.threads.lock().is_empty()
    }

    pub(crate) fn stop(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
        self.wake();
        let threads = std::mem::take(&mut *self.0.threads.lock());
        for handle in threads {
            // A panic has already been reported.
            let _ = handle.join();
        }
    }

    /// Durably removes all data.
    pub(crate) fn clear(&self) -> Result<()> {
        let mut running = self.0.compaction.lock();
        *running = None;
        self.0.store.clear()
    }

    fn is_stopping(&self) -> bool {
        self.0.stopping.load(Ordering::Relaxed)
    }

    fn run_checkpoints(&self) -> Result<()> {
        let mut seen = None;
        let mut seen_at = Instant::now();
        let mut last = Instant::now();
        let quiet = Duration::from_millis(CHECKPOINT_QUIET_MS);
        while !self.is_stopping() {
            let (backlog, progress) = {
                let writer = self.0.store.writer.lock();
                (
                    writer.backlog(),
                    Some((writer.meta.applied, writer.unsynced.bytes)),
                )
            };
            if progress != seen {
                (seen, seen_at) = (progress, Instant::now());
            }
            let old = last.elapsed() >= Duration::from_millis(CHECKPOINT_AGE_MS);
            let due = backlog > 0 || old || seen_at.elapsed() >= quiet;
            let runs = due && self.0.store.has_space();
            if runs {
                self.checkpoint()?;
                last = Instant::now();
            }
            if backlog == 0 || !runs {
                thread::park_timeout(quiet);
            }
        }
        Ok(())
    }

    fn run_compactions(&self) {
        let mut retry_at = Instant::now();
        while !self.is_stopping() {
            match (Instant::now() >= retry_at).then(|| self.compact_step()) {
                Some(Ok(true)) => continue,
                None | Some(Ok(false)) => {}
                Some(Err(error)) if error.is_disk_full() => {
                    tracing::warn!(%error, "the pack is waiting for disk space");
                    retry_at = Instant::now() + Duration::from_millis(COMPACTION_RETRY_MS);
                }
                Some(Err(_)) if self.is_stopping() => {}
                // The node can still serve. If it cannot write, the next checkpoint fails too.
                Some(Err(error)) => {
                    tracing::error!(%error, "cannot remove the packed revisions");
                }
            }
            thread::park_timeout(Duration::from_millis(CHECKPOINT_QUIET_MS));
        }
    }
}
