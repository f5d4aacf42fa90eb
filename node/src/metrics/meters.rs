//! The counters and histograms that the node's threads update. They use etcd's names, so that etcd's
//! dashboards work.

use std::time::Instant;

use parking_lot::Mutex;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts, Registry, Result,
    exponential_buckets,
};
use standby_core::{Epoch, Message};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{InspectReader, InspectWriter};

/// The counters and histograms that the node's threads update.
#[derive(Debug)]
pub struct Meters {
    /// Times each sync of the log.
    pub log_sync: Histogram,
    /// Times each batch of the state machine.
    pub apply: Histogram,
    /// Counts proposals that were refused or timed out.
    pub proposals_failed: IntCounter,
    /// Counts the writes that this node passed to a primary.
    pub forwarded_writes: ForwardedWrites,
    pub(super) primary_changes: IntCounter,
    round_trips: HistogramVec,
    dial_failures: IntCounterVec,
    sent_bytes: IntCounter,
    received_bytes: IntCounter,
}

impl Default for Meters {
    fn default() -> Self {
        Self::new().expect("the metric names and buckets are valid")
    }
}

impl Meters {
    fn new() -> Result<Self> {
        // etcd's buckets start at 1 ms, which is above most syncs of an SSD.
        let disk_buckets = exponential_buckets(0.000_125, 2.0, 17)?;
        let disk_histogram = |name: &str, help: &str| {
            Histogram::with_opts(HistogramOpts::new(name, help).buckets(disk_buckets.clone()))
        };
        Ok(Self {
            log_sync: disk_histogram(
                "etcd_disk_wal_fsync_duration_seconds",
                "Duration of syncs of the write-ahead log.",
            )?,
            apply: disk_histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of applying a batch of entries to the state.",
            )?,
            proposals_failed: IntCounter::new(
                "etcd_server_proposals_failed_total",
                "Writes that replication refused or did not complete.",
            )?,
            forwarded_writes: ForwardedWrites::new()?,
            primary_changes: IntCounter::new(
                "etcd_server_leader_changes_seen_total",
                "Primaries that this process has seen in turn, including the first.",
            )?,
            round_trips: HistogramVec::new(
                HistogramOpts::new(
                    "etcd_network_peer_round_trip_time_seconds",
                    "Round-trip time of the primary's heartbeats.",
                )
                .buckets(exponential_buckets(0.0001, 2.0, 16)?),
                &["To"],
            )?,
            dial_failures: IntCounterVec::new(
                Opts::new(
                    "etcd_network_peer_sent_failures_total",
                    "Failed attempts to connect to the primary.",
                ),
                &["To"],
            )?,
            sent_bytes: IntCounter::new(
                "etcd_network_peer_sent_bytes_total",
                "Bytes sent to peers.",
            )?,
            received_bytes: IntCounter::new(
                "etcd_network_peer_received_bytes_total",
                "Bytes received from peers.",
            )?,
        })
    }

    pub(super) fn register(&self, registry: &Registry) -> Result<()> {
        registry.register(Box::new(self.log_sync.clone()))?;
        registry.register(Box::new(self.apply.clone()))?;
        registry.register(Box::new(self.proposals_failed.clone()))?;
        registry.register(Box::new(self.forwarded_writes.all.clone()))?;
        registry.register(Box::new(self.primary_changes.clone()))?;
        registry.register(Box::new(self.round_trips.clone()))?;
        registry.register(Box::new(self.dial_failures.clone()))?;
        registry.register(Box::new(self.sent_bytes.clone()))?;
        registry.register(Box::new(self.received_bytes.clone()))
    }

    /// Counts a failed attempt to connect to `peer`.
    pub fn dial_failed(&self, peer: &str) {
        self.dial_failures.with_label_values(&[peer]).inc();
    }

    /// Counts the traffic of a peer connection.
    pub fn count_traffic<S: AsyncRead + AsyncWrite>(
        &self,
        stream: S,
    ) -> impl AsyncRead + AsyncWrite + use<S> {
        let add_to = |bytes: &IntCounter| {
            let bytes = bytes.clone();
            move |data: &[u8]| bytes.inc_by(data.len() as u64)
        };
        let stream = InspectReader::new(stream, add_to(&self.received_bytes));
        InspectWriter::new(stream, add_to(&self.sent_bytes))
    }

    /// A timer for the heartbeats of one peer connection.
    #[must_use]
    pub fn heartbeat_timer(&self) -> HeartbeatTimer {
        HeartbeatTimer {
            round_trips: self.round_trips.clone(),
            state: Mutex::default(),
        }
    }
}

/// Writes from the HA port, by their outcome.
#[derive(Debug)]
pub struct ForwardedWrites {
    /// Those that took effect.
    pub committed: IntCounter,
    /// Those that took no effect.
    pub refused: IntCounter,
    /// Those that may have taken effect.
    pub unknown: IntCounter,
    all: IntCounterVec,
}

impl ForwardedWrites {
    fn new() -> Result<Self> {
        let opts = Opts::new(
            "standby_node_forwarded_writes_total",
            "Writes that the HA port passed to a primary, by outcome.",
        );
        let all = IntCounterVec::new(opts, &["outcome"])?;
        Ok(Self {
            committed: all.with_label_values(&["committed"]),
            refused: all.with_label_values(&["refused"]),
            unknown: all.with_label_values(&["unknown"]),
            all,
        })
    }
}

/// Measures the round trip to a follower, with one heartbeat at a time.
#[derive(Debug)]
pub struct HeartbeatTimer {
    round_trips: HistogramVec,
    state: Mutex<Timing>,
}

#[derive(Debug, Default)]
struct Timing {
    /// The follower's histogram, once it has named itself.
    follower: Option<Histogram>,
    /// The epoch, sequence number and send time of the timed heartbeat.
    pending: Option<(Epoch, u64, Instant)>,
}

impl HeartbeatTimer {
    /// Call it with every message that the connection sends.
    pub fn sent(&self, message: &Message) {
        if let &Message::Heartbeat {
            epoch, sequence, ..
        } = message
        {
            let pending = &mut self.state.lock().pending;
            // A heartbeat of an earlier epoch may never be answered.
            if pending.is_none_or(|(timed, ..)| timed != epoch) {
                *pending = Some((epoch, sequence, Instant::now()));
            }
        }
    }

    /// Call it with every message that the connection receives.
    pub fn received(&self, message: &Message) {
        match message {
            Message::Hello(hello) => {
                let histogram = || self.round_trips.with_label_values(&[&hello.node.name]);
                self.state.lock().follower.get_or_insert_with(histogram);
            }
            Message::HeartbeatReply { sequence, .. } => {
                let mut state = self.state.lock();
                // A later reply means that the follower skipped the timed heartbeat.
                let ended = state.pending.take_if(|(_, timed, _)| *timed <= *sequence);
                if let (Some((_, timed, sent)), Some(follower)) = (ended, &state.follower)
                    && timed == *sequence
                {
                    follower.observe(sent.elapsed().as_secs_f64());
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests;
