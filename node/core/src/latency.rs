//! Measures, on the primary's clock, how long each node takes to make an entry durable, and
//! compares the nodes with each other. The operator decides what to do about a slow one.
//!
//! One entry at a time is timed for each node, and a follower's fastest heartbeat round trip is
//! discounted as distance. Three detectors use these samples:
//!
//! - A slow node: its mean over a period is several times the fastest node's, as with a slow disk.
//!   Each such period adds to [`Latency::slow_for`], and a healthy one subtracts from it.
//! - Outliers: few samples are long, but they cost much of the period, as with packet loss. Such a
//!   period adds half as much. Losses are random, so a period without one subtracts only if the
//!   periods before it were cheap too.
//! - A stall: writes are waiting for one follower right now, while the primary's disk and another
//!   follower respond as usual. It sets [`Latency::stalled`] without waiting for the period's end.
//!
//! Nothing is measured across a pause of this process or during bulk writes, because a wait then
//! says nothing about the node.

use std::collections::BTreeMap;

use crate::ids::{Index, Micros, NodeId};

/// The nodes are compared once per period.
const PERIOD: Micros = Micros::from_millis(1_000);
/// Upper bound of [`Latency::slow_for`], so that a recovered node does not look slow for long.
const SLOW_FOR_MAX: Micros = Micros::from_millis(20_000);
/// A verdict lapses after this long without a write.
const VERDICT_TTL: Micros = Micros::from_millis(300_000);
/// A follower's figures outlast a disconnect of this length, such as that of a view change.
const ABSENCE_MAX: Micros = Micros::from_millis(3_000);
/// A node is slow above both this latency and [`SLOW_FACTOR`] times the fastest node's.
const SLOW_MIN: Micros = Micros::from_millis(10);
const SLOW_FACTOR: u64 = 4;
/// A follower is blamed if its outliers cost writes this much of a period.
const LOST_SLOW: Micros = Micros::from_millis(125);
/// Below this cost, the period counts in its favor.
const LOST_HEALTHY: Micros = Micros::from_millis(50);
/// No period counts in its favor while the recent ones have cost this much on average.
const LOST_RECENTLY: Micros = Micros::from_millis(80);
/// A follower has stalled after both this time and [`STALL_FACTOR`] times its mean latency.
const STALL_MIN: Micros = Micros::from_millis(300);
const STALL_FACTOR: u64 = 10;
/// A heartbeat reply is prompt if it takes at most this much longer than the fastest one did.
const PROMPT_REPLY: Micros = Micros::from_millis(30);
/// At this many bytes in a period, latency reflects bandwidth and writeback instead of health.
const BULK_BYTES: usize = 8 << 20;
/// How long after bulk data nothing is measured.
const BULK_SETTLES: Micros = Micros::from_millis(5_000);

/// How fast a node makes entries durable. For a follower, this covers its disk, CPU and network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Latency {
    /// The mean over the last few seconds with writes.
    pub mean: Micros,
    /// Grows while the node is much slower than its peers, and shrinks while it is not.
    pub slow_for: Micros,
    /// Writes have waited unusually long for this follower, while another one responds as usual.
    pub stalled: bool,
}

/// The samples of one node. One entry at a time is timed, so their sum is time spent waiting.
#[derive(Debug, Default)]
struct Gauge {
    /// The entry being timed, and when the node was given it.
    probe: Option<(Index, Micros)>,
    /// The node has caught up. Earlier samples would measure its backlog.
    is_warm: bool,
    /// The sum and the number of this period's samples.
    waited: u64,
    count: u64,
    /// The same for the samples that exceed the distance by more than `outlier_above`.
    outliers_waited: u64,
    outliers: u64,
    outlier_above: Option<u64>,
    /// The cost of this node's outliers, and the unavoidable cost, as decaying means per period.
    recent_cost: u64,
    recent_unavoidable: u64,
    mean: u64,
    /// The longest sample, decaying.
    peak: u64,
    slow_for: Micros,
    sampled_at: Micros,
    seen_at: Micros,
    /// The fastest heartbeat round trip, which is due to distance and not held against the node.
    distance: Option<Micros>,
    /// When the last heartbeat reply arrived, if it was prompt.
    prompt_at: Option<Micros>,
}

impl Gauge {
    fn observe(&mut self, given: Index, durable: Index, now: Micros) {
        self.seen_at = now;
        if let Some((_, since)) = self.probe.take_if(|(index, _)| *index <= durable) {
            self.sample(now.since(since), now);
        }
        if given > durable {
            self.probe.get_or_insert((given, now));
        }
    }

    fn sample(&mut self, took: Micros, now: Micros) {
        if self.is_warm {
            self.waited += took.0;
            self.count += 1;
            let net = took.since(self.distance.unwrap_or_default()).0;
            if self.outlier_above.is_some_and(|limit| net > limit) {
                self.outliers_waited += net;
                self.outliers += 1;
            }
            self.peak = self.peak.max(took.0);
            self.sampled_at = now;
        }
        self.is_warm |= took < PERIOD;
    }

    fn waiting(&self, now: Micros) -> Micros {
        self.probe.map_or(Micros(0), |(_, since)| now.since(since))
    }

    /// This period's mean, or else the earlier one, less the distance. `None` without any sample.
    fn net_mean(&self) -> Option<u64> {
        let earlier = Some(self.mean).filter(|mean| *mean > 0);
        let mean = self.waited.checked_div(self.count).or(earlier)?;
        Some(mean.saturating_sub(self.distance.unwrap_or_default().0))
    }

    /// Ends a period. `fastest` is the lowest mean of any node, and `unavoidable` the time that
    /// outliers would cost with the best other follower in this node's place.
    fn end_period(&mut self, fastest: u64, unavoidable: u64, now: Micros) {
        if let Some((mean, net)) = self.waited.checked_div(self.count).zip(self.net_mean()) {
            let lost = self.outliers_waited.saturating_sub(2 * unavoidable);
            self.recent_cost = (3 * self.recent_cost + self.outliers_waited) / 4;
            self.recent_unavoidable = (3 * self.recent_unavoidable + unavoidable) / 4;
            let lost_recently = self.recent_cost.saturating_sub(2 * self.recent_unavoidable);
            if net > SLOW_MIN.0.max(SLOW_FACTOR * fastest) {
                self.slow_for = self.slow_for.plus(PERIOD);
                // This evidence is not random, so a recovery counts at once.
                self.recent_cost = 0;
            } else if lost >= LOST_SLOW.0 && self.outliers > 1 {
                // Packet loss delays few writes, but for long. So does a busy host, which is why
                // this evidence counts half.
                self.slow_for = self.slow_for.plus(Micros(PERIOD.0 / 2));
            } else if lost < LOST_HEALTHY.0 && lost_recently < LOST_RECENTLY.0 {
                self.slow_for = self.slow_for.since(PERIOD);
            }
            self.mean = match self.mean {
                0 => mean,
                earlier => earlier.midpoint(mean),
            };
        } else if now.since(self.sampled_at) >= VERDICT_TTL {
            self.slow_for = Micros(0);
        }
        self.slow_for = self.slow_for.min(SLOW_FOR_MAX);
        self.peak -= self.peak / 8;
        (self.waited, self.count) = (0, 0);
        (self.outliers_waited, self.outliers) = (0, 0);
    }

    fn latency(&self) -> Option<Latency> {
        self.is_warm.then(|| Latency {
            mean: Micros(self.mean).max(self.distance.unwrap_or_default()),
            slow_for: self.slow_for,
            stalled: false,
        })
    }
}

/// The latencies of a primary and its followers. They outlast a change of standby.
#[derive(Debug)]
pub(crate) struct Latencies {
    /// Steps and heartbeat replies are at most this far apart, unless something is wrong.
    gap_max: Micros,
    own: Gauge,
    followers: BTreeMap<NodeId, Gauge>,
    period_ends: Micros,
    period_bytes: usize,
    bulk_until: Micros,
}

impl Latencies {
    /// `heartbeat` is the interval between the primary's heartbeats.
    pub fn new(heartbeat: Micros) -> Self {
        Self {
            gap_max: heartbeat.plus(Micros(heartbeat.0 / 2)),
            own: Gauge::default(),
            followers: BTreeMap::new(),
            period_ends: Micros(0),
            period_bytes: 0,
            bulk_until: Micros(0),
        }
    }

    /// Notes the size of new entries.
    pub fn appended(&mut self, bytes: usize, now: Micros) {
        self.period_bytes = self.period_bytes.saturating_add(bytes);
        if self.period_bytes >= BULK_BYTES {
            self.bulk_until = now.plus(BULK_SETTLES);
        }
    }

    /// Notes a follower's reply to a heartbeat that was sent at `sent`.
    pub fn replied(&mut self, node: &NodeId, sent: Micros, now: Micros) {
        if let Some(gauge) = self.followers.get_mut(node) {
            let took = now.since(sent);
            let distance = gauge.distance.map_or(took, |known| known.min(took));
            gauge.distance = Some(distance);
            gauge.prompt_at = (took.since(distance) <= PROMPT_REPLY).then_some(now);
        }
    }

    /// Notes, after every step, the last index that each node was given and has made durable.
    pub fn observe<'a>(
        &mut self,
        last: Index,
        durable: Index,
        followers: impl Iterator<Item = (&'a NodeId, Index, Index)>,
        now: Micros,
    ) {
        if self.is_blind(now) {
            self.gauges().for_each(|gauge| gauge.probe = None);
        }
        self.own.observe(last, durable, now);
        for (node, given, durable) in followers {
            let gauge = match self.followers.get_mut(node) {
                Some(gauge) => gauge,
                None => self.followers.entry(node.clone()).or_default(),
            };
            gauge.observe(given, durable, now);
        }
        if now >= self.period_ends {
            self.end_period(now);
        }
    }

    /// Whether a wait says nothing about the node: this process was paused, or writes bulk data.
    fn is_blind(&self, now: Micros) -> bool {
        now.since(self.own.seen_at) > self.gap_max || now < self.bulk_until
    }

    fn gauges(&mut self) -> impl Iterator<Item = &mut Gauge> {
        self.followers.values_mut().chain([&mut self.own])
    }

    fn end_period(&mut self, now: Micros) {
        (self.period_ends, self.period_bytes) = (now.plus(PERIOD), 0);
        self.followers
            .retain(|_, gauge| now.since(gauge.seen_at) < ABSENCE_MAX);
        // A hung node completes no sample.
        for gauge in self.gauges().filter(|gauge| gauge.waiting(now) >= PERIOD) {
            gauge.sample(gauge.waiting(now), now);
        }
        let own = self.own.net_mean().unwrap_or(PERIOD.0);
        let best = self
            .followers
            .values()
            .filter_map(Gauge::net_mean)
            .min()
            .unwrap_or(own);
        let fastest = own.min(best);
        let own_cost = self.own.outliers_waited;
        let costs: Vec<_> = self
            .followers
            .values()
            .map(|follower| follower.outliers_waited)
            .collect();
        for (at, gauge) in self.followers.values_mut().enumerate() {
            let others = costs.iter().enumerate().filter(|(other, _)| *other != at);
            let alternative = others.map(|(_, cost)| *cost).min();
            gauge.end_period(fastest, own_cost.max(alternative.unwrap_or(0)), now);
        }
        self.own.end_period(fastest, own_cost, now);
        let limit = SLOW_MIN.0.max(SLOW_FACTOR * own.max(best));
        self.gauges()
            .for_each(|gauge| gauge.outlier_above = Some(limit));
    }

    /// The latency of the primary's own disk.
    pub fn own(&self) -> Option<Latency> {
        self.own.latency()
    }

    /// The latency of a follower for which writes have been `blocked` this long.
    pub fn of(&self, node: &NodeId, blocked: Micros, now: Micros) -> Option<Latency> {
        let gauge = self.followers.get(node)?;
        let blocked = blocked.min(gauge.waiting(now)).0;
        // Where other nodes have had such delays lately, they are the norm.
        let is_calm = |other: &Gauge| blocked > 2 * other.peak.max(other.waiting(now).0);
        let is_witness = |(name, other): (&NodeId, &Gauge)| {
            let is_recent = |at| now.since(at) <= self.gap_max;
            name != node && is_calm(other) && other.prompt_at.is_some_and(is_recent)
        };
        let latency = gauge.latency()?;
        Some(Latency {
            stalled: blocked >= STALL_MIN.0.max(STALL_FACTOR * latency.mean.0)
                && !self.is_blind(now)
                && is_calm(&self.own)
                && self.followers.iter().any(is_witness),
            ..latency
        })
    }
}

#[cfg(test)]
mod tests;
