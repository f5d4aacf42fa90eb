//! The state that the connections, the terms and the packs of one server share.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::Timestamp;
use parking_lot::Mutex;
use standby_diagnosis::top::Top;
use standby_interface::OrderedReplication;
use standby_zeo_protocol::Value;
use standby_zeo_store::Reader;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::clock::{Reading, unix_now};
use crate::commit::ClientId;
use crate::errors::Failure;
use crate::event_log::EventLog;
use crate::invalidations::Invalidations;
use crate::metrics::Metrics;
use crate::options::ServerOptions;
use crate::pack::Schedule;
use crate::pools::Pools;
use crate::term::Term;

pub(crate) struct Shared {
    pub(crate) options: ServerOptions,
    pub(crate) reader: Reader,
    pub(crate) invalidations: Arc<Invalidations>,
    pub(crate) replication: Arc<dyn OrderedReplication<()>>,
    pub(crate) state_dir: PathBuf,
    pub(crate) blob_dir: PathBuf,
    pub(crate) memory: Arc<Pools>,
    /// Permits for [`Shared::scan`].
    pub(crate) scans: Arc<Semaphore>,
    pub(crate) metrics: Metrics,
    pub(crate) log: EventLog,
    pub(crate) top: Top,
    pub(crate) term: watch::Sender<Option<Arc<Term>>>,
    /// One permit: packs do not overlap.
    pub(crate) packing: Arc<Semaphore>,
    pub(crate) schedule: Mutex<Schedule>,
    /// Why the last pack failed.
    pub(crate) pack_failure: Mutex<Option<String>>,
    pub(crate) connection_slots: Arc<Semaphore>,
    pub(crate) stopped: CancellationToken,
    pub(crate) started: Timestamp,
    pub(crate) client_ids: AtomicU64,
}

impl Shared {
    pub(crate) fn new_client_id(&self) -> ClientId {
        ClientId(self.client_ids.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn current_term(&self) -> Option<Arc<Term>> {
        self.term.borrow().clone()
    }

    /// Whether the store has the import mark, or a client is copying transactions without it.
    pub(crate) fn is_importing(&self) -> bool {
        let blocks_packs = |term: Arc<Term>| term.check_no_import(None).is_err();
        self.reader.info().importing || self.current_term().is_some_and(blocks_packs)
    }

    /// The Unix time of a pack that keeps `days` of history, by default those of the flag.
    pub(crate) fn pack_time(&self, days: Option<u32>) -> f64 {
        let days = days.unwrap_or(self.options.pack_keep_days);
        self.schedule.lock().pack_time(Reading::now(), days)
    }

    /// Runs a read that may wait for the disk on a blocking thread.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let reader = self.reader.clone();
        let done = tokio::task::spawn_blocking(move || read(&reader)).await;
        done.map_err(|error| Failure::Closed(error.to_string()))?
    }

    /// Like [`Shared::read`], for a read that may take so long that it must not hold one of the
    /// budget's turns. Only a few such reads run at once.
    pub(crate) async fn scan<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let permit = Arc::clone(&self.scans).acquire_owned().await;
        let scan = move |reader: &Reader| {
            let _permit = permit;
            read(reader)
        };
        self.read(scan).await
    }

    /// The fields of `server_status` and `ruok`.
    pub(crate) fn status(&self) -> [(&'static str, Value); 13] {
        let metrics = &self.metrics;
        let (held, waiting) = self
            .current_term()
            .map_or((None, 0), |term| term.lock_status());
        let lock_time = held.map(|held| unix_now() - held.as_secs_f64());
        let start = self.started.strftime("%a %b %e %H:%M:%S %Y").to_string();
        [
            ("loads", metrics.loads.get().into()),
            ("stores", metrics.stores.get().into()),
            ("commits", metrics.commits.get().into()),
            ("aborts", metrics.aborts.get().into()),
            ("conflicts", metrics.conflicts.get().into()),
            (
                "conflicts_resolved",
                metrics.conflicts_resolved.get().into(),
            ),
            ("active_txns", metrics.transactions.get().into()),
            ("connections", self.invalidations.connections().into()),
            ("waiting", waiting.into()),
            ("lock_time", lock_time.into()),
            ("start", start.into()),
            (
                "last-transaction",
                format!("{:016x}", self.reader.last_tid().0).into(),
            ),
            (
                "timeout-thread-is-alive",
                (!self.stopped.is_cancelled()).into(),
            ),
        ]
    }
}
