//! A fast write load with a history: writers put unique keys through `etcd-client` while a watch
//! observes them. A put with an unknown outcome is never retried.

mod check;
mod client;
mod history;
pub mod limits;
pub mod measurement;
mod plan;
mod remote;
pub mod report;
mod watch;
mod writer;

use std::sync::Arc;

use futures::future::LocalBoxFuture;
use tokio::sync::watch as signal;
use tokio::task::JoinSet;
use tokio::time::timeout;

pub use self::check::{Stored, Verdict, compare, compare_writes, read_back, read_back_locally};
pub use self::client::{Target, Tls, local_revision, revision};
pub use self::history::{Gap, History, Put, WatchEvent, now_us};
pub use self::plan::Plan;
pub use self::remote::{Message, RemoteWorkload};

use crate::limits::{CHECK_TIMEOUT, FAILOVER_TIMEOUT, WATCH_SETTLE};
use standby_e2e_base::command::poll_until;
use standby_e2e_base::error::{Error, Result};

/// The progress of a running load.
pub trait Load {
    /// The number of writes acknowledged so far.
    fn acknowledged(&self) -> usize;

    /// The time of the last acknowledgment in microseconds since the Unix epoch, or 0 before the
    /// first.
    fn last_acknowledged_us(&self) -> i64;

    /// The longest write gap that ends after `since_us`.
    fn longest_gap(&self, since_us: i64) -> Option<Gap>;

    /// What the reports of a gap call this load's requests.
    fn request_kind(&self) -> &'static str {
        "writes"
    }

    /// Text to append to the report of a write gap.
    fn gap_details(&self, _since_us: i64) -> String {
        String::new()
    }

    /// Waits until every client has had a write acknowledged since `since_us`. Needed only for
    /// clients without a request timeout, where one can hang while the others continue.
    fn wait_for_all_clients(&self, _since_us: i64) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Prints the longest write gap that ends after `since_us`, and returns it in milliseconds.
    fn report_gap(&self, title: &str, since_us: i64) -> Result<f64> {
        let requests = self.request_kind();
        let gap = self.longest_gap(since_us);
        let gap = gap.ok_or_else(|| Error::Unexpected(format!("no {requests} succeeded")))?;
        let millis = gap.millis();
        let details = self.gap_details(since_us);
        eprintln!("       {title}: {requests} paused for {millis:.0} ms{details}");
        Ok(millis)
    }

    /// Waits for `count` more acknowledged writes, and for [`Load::wait_for_all_clients`].
    fn wait_for_acks(&self, count: usize) -> LocalBoxFuture<'_, Result<()>> {
        let wanted = self.acknowledged() + count;
        let since_us = now_us();
        Box::pin(async move {
            poll_until(
                &format!("{count} more acknowledged {}", self.request_kind()),
                FAILOVER_TIMEOUT,
                async || match self.acknowledged() {
                    enough if enough >= wanted => Ok(()),
                    fewer => Err(format!("{} of {count}", count - (wanted - fewer))),
                },
            )
            .await?;
            self.wait_for_all_clients(since_us).await
        })
    }
}

impl Load for Workload {
    fn acknowledged(&self) -> usize {
        self.history.acknowledged()
    }

    fn last_acknowledged_us(&self) -> i64 {
        self.history.last_acknowledged_us()
    }

    fn longest_gap(&self, since_us: i64) -> Option<Gap> {
        self.history.copy().longest_gap(since_us)
    }
}

/// A running workload.
pub struct Workload {
    plan: Plan,
    history: Arc<history::Shared>,
    stop_writers: signal::Sender<bool>,
    stop_watch: signal::Sender<bool>,
    writers: JoinSet<()>,
    watch: JoinSet<()>,
}

impl Workload {
    /// Opens the watch, then starts the writers.
    pub async fn start(plan: Plan) -> Result<Self> {
        let history = Arc::new(history::Shared::default());
        let (stop_writers, writers_stop) = signal::channel(false);
        let (stop_watch, watch_stop) = signal::channel(false);
        let revision = client::revision(&plan.target).await?;
        let mut watch = JoinSet::new();
        watch.spawn(watch::run(
            plan.clone(),
            revision + 1,
            history.clone(),
            watch_stop,
        ));
        let mut writers = JoinSet::new();
        for number in 0..plan.writers {
            writers.spawn(writer::run(
                plan.clone(),
                number,
                history.clone(),
                writers_stop.clone(),
            ));
        }
        Ok(Self {
            plan,
            history,
            stop_writers,
            stop_watch,
            writers,
            watch,
        })
    }

    /// Stops the writers, reads all keys back, waits for the watch to catch up, and checks the
    /// history.
    pub async fn finish(mut self) -> Result<(History, Verdict)> {
        self.stop_writers.send_replace(true);
        while self.writers.join_next().await.is_some() {}
        let stored = timeout(
            CHECK_TIMEOUT,
            read_back(&self.plan.target, &self.plan.prefix),
        )
        .await
        .map_err(|_| Error::Timeout {
            what: "reading back what was written".to_owned(),
            waited: CHECK_TIMEOUT,
            last: String::new(),
        })??;
        let last = stored.values().map(|one| one.revision).max().unwrap_or(0);
        // Events that are still missing after the timeout count as missed.
        let _ = poll_until("the watch to catch up", WATCH_SETTLE, async || {
            match self.history.last_seen() {
                seen if seen >= last => Ok(()),
                seen => Err(format!("at revision {seen} of {last}")),
            }
        })
        .await;
        self.stop_watch.send_replace(true);
        while self.watch.join_next().await.is_some() {}
        let history = self.history.copy();
        let verdict = compare(&history, &stored);
        Ok((history, verdict))
    }
}
