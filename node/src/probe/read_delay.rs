//! Times the node's own linearizable reads for relays, which move clients away from a node that lags.
//!
//! A read starts only when a relay asks, so a cluster without such clients stays idle. It runs on the
//! clients' runtime, and is timed from the probe port's, so a blocked runtime shows as a delay too.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use standby_interface::Replication;
use standby_relay::report::Member;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The least pause between two reads, however many relays ask.
const PAUSE: Duration = Duration::from_millis(100);
/// The number of reads in the median.
const SAMPLES: usize = 9;

/// The delays of the current read and the latest ones.
#[derive(Debug, Default)]
pub struct ReadDelay {
    reads: Mutex<Reads>,
    requested: Notify,
}

#[derive(Debug, Default)]
struct Reads {
    waiting_since: Option<Instant>,
    finished_at: Option<Instant>,
    /// The newest is first.
    durations: VecDeque<Duration>,
}

impl ReadDelay {
    /// Performs the requested reads, until it is dropped.
    pub async fn run<O>(self: Arc<Self>, replication: Arc<impl Replication<O>>) {
        loop {
            self.requested.notified().await;
            while replication.read_barrier_anywhere().await.is_err() {
                sleep(PAUSE).await;
            }
            let mut reads = self.reads.lock();
            let duration = reads.waiting_since.take().map(|since| since.elapsed());
            reads.durations.push_front(duration.unwrap_or_default());
            reads.durations.truncate(SAMPLES);
            reads.finished_at = Some(Instant::now());
        }
    }

    /// Starts a read, unless one is running or has just finished.
    pub(super) fn request(&self) {
        let mut reads = self.reads.lock();
        if reads.waiting_since.is_none() && reads.finished_at.is_none_or(|at| at.elapsed() >= PAUSE)
        {
            reads.waiting_since = Some(Instant::now());
            self.requested.notify_one();
        }
    }

    /// How long the current read has been waiting.
    pub(super) fn waiting(&self) -> Duration {
        let since = self.reads.lock().waiting_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn report(&self, port: u16) -> Member {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut durations = Vec::from(self.reads.lock().durations.clone());
        // One slow read must not decide while there are few.
        durations.resize(SAMPLES, Duration::ZERO);
        durations.sort();
        Member {
            port,
            waiting_ms: millis(self.waiting()),
            median_ms: millis(durations[SAMPLES / 2]),
        }
    }
}
