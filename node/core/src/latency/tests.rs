use std::hash::{DefaultHasher, Hash, Hasher};

use super::*;

const MS: u64 = 1_000;
const HEALTHY: [u64; 3] = [MS, 2 * MS, 2 * MS];

/// One writer on a primary with a standby and a replica. Arrays are in that order.
struct Cluster {
    latencies: Latencies,
    nodes: [NodeId; 2],
    round_trips: [u64; 2],
    now: u64,
    index: u64,
    has_stalled: bool,
}

impl Cluster {
    fn at_distance(round_trips: [u64; 2]) -> Self {
        Self {
            latencies: Latencies::new(Micros(100 * MS)),
            nodes: ["b", "c"].map(|name| NodeId::new(name, "1")),
            round_trips,
            now: 1_000 * MS,
            index: 0,
            has_stalled: false,
        }
    }

    fn healthy() -> Self {
        let mut cluster = Self::at_distance([200, 200]);
        cluster.run(3, |_| HEALTHY);
        cluster
    }

    /// Steps the primary `elapsed` into a write that takes each node `takes`.
    fn step(&mut self, takes: [u64; 3], elapsed: u64) {
        let now = Micros(self.now + elapsed);
        let last = Index(self.index);
        let durable = takes.map(|took| Index(self.index - u64::from(elapsed < took)));
        let followers = (0..2).map(|at| (&self.nodes[at], last, durable[at + 1]));
        self.latencies.observe(last, durable[0], followers, now);
        for (node, took) in self.nodes.iter().zip(self.round_trips) {
            self.latencies.replied(node, Micros(now.0 - took), now);
        }
        let standby = self.latencies.of(&self.nodes[0], Micros(elapsed), now);
        self.has_stalled |= standby.is_some_and(|latency| latency.stalled);
    }

    fn write(&mut self, takes: [u64; 3]) {
        self.index += 1;
        let end = takes.into_iter().max().unwrap();
        (0..=end / MS).for_each(|millis| self.step(takes, millis * MS));
        self.now += end + MS;
    }

    fn run(&mut self, seconds: u64, takes: impl Fn(u64) -> [u64; 3]) {
        let end = self.now + seconds * 1_000 * MS;
        while self.now < end {
            self.write(takes(self.index));
        }
    }

    fn slow_seconds(&self) -> [u64; 3] {
        let [standby, replica] = self
            .nodes
            .each_ref()
            .map(|node| &self.latencies.followers[node]);
        [&self.latencies.own, standby, replica].map(|gauge| gauge.slow_for.0 / PERIOD.0)
    }
}

#[test]
fn a_slow_disk_is_blamed_on_its_node_until_it_recovers() {
    for slow in 0..3 {
        let mut cluster = Cluster::healthy();
        let mut takes = HEALTHY;
        let mut expected = [0; 3];
        (takes[slow], expected[slow]) = (66 * MS, 20);
        cluster.run(30, |_| takes);
        assert_eq!(cluster.slow_seconds(), expected);
        cluster.run(22, |_| HEALTHY);
        assert_eq!(cluster.slow_seconds(), [0; 3]);
    }
}

#[test]
fn rare_long_waits_count_although_the_mean_is_low() {
    let mut cluster = Cluster::healthy();
    cluster.run(12, |index| {
        [MS, if index % 48 == 0 { 202 * MS } else { 2 * MS }, 2 * MS]
    });
    assert!(cluster.latencies.followers[&cluster.nodes[0]].mean < SLOW_MIN.0);
    assert!(matches!(cluster.slow_seconds(), [0, 5 | 6, 0]));
}

#[test]
fn packet_loss_that_costs_a_fifth_of_the_rate_counts_unless_both_followers_have_it() {
    let lossy = |index| if index % 50 == 0 { 40 * MS } else { 2 * MS };
    let mut one = Cluster::healthy();
    let mut both = Cluster::healthy();
    one.run(12, |index| [MS, lossy(index), 2 * MS]);
    assert!(matches!(one.slow_seconds(), [0, 5 | 6, 0]));
    both.run(12, |index| [MS, lossy(index), lossy(index + 7)]);
    assert_eq!(both.slow_seconds(), [0; 3]);
}

/// Whether an event with a chance of one in `odds` occurs. The same `key` gives the same answer.
fn occurs(key: impl Hash, odds: u64) -> bool {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish().is_multiple_of(odds)
}

/// The times of a write on busy hosts, where each of the `lossy` nodes loses 2 % of the writes.
fn on_busy_hosts(seed: u64, index: u64, lossy: &[usize]) -> [u64; 3] {
    let shared_stall = u64::from(occurs((seed, index), 150)) * 80 * MS;
    std::array::from_fn(|node| {
        let is_lost = lossy.contains(&node) && occurs((seed, index, node), 50);
        8 * MS + shared_stall + u64::from(is_lost) * 205 * MS
    })
}

/// The highest `slow_for` that a follower reaches in `seconds`, in seconds.
fn worst_on_busy_hosts(seed: u64, seconds: u64, lossy: &[usize]) -> u64 {
    let mut cluster = Cluster::healthy();
    let start = cluster.now;
    let mut worst = 0;
    while cluster.now - start < seconds * PERIOD.0 {
        cluster.write(on_busy_hosts(seed, cluster.index, lossy));
        let [_, standby, replica] = cluster.slow_seconds();
        worst = worst.max(standby).max(replica);
    }
    worst
}

#[test]
fn random_packet_loss_adds_up_although_some_periods_have_none() {
    let missed: Vec<u64> = (0..40)
        .filter(|seed| worst_on_busy_hosts(*seed, 60, &[1]) < 5)
        .collect();
    assert_eq!(missed, [0; 0]);
}

#[test]
fn random_packet_loss_at_both_followers_does_not_add_up() {
    for seed in 0..4 {
        assert!(worst_on_busy_hosts(seed, 600, &[1, 2]) < 5, "seed {seed}");
    }
}

#[test]
fn occasional_hiccups_do_not_add_up() {
    let mut cluster = Cluster::healthy();
    cluster.run(60, |index| {
        [MS, if index % 400 == 0 { 250 * MS } else { 2 * MS }, 2 * MS]
    });
    assert_eq!(
        (cluster.slow_seconds(), cluster.has_stalled),
        ([0; 3], false)
    );
}

#[test]
fn equally_slow_and_distant_nodes_are_not_slow() {
    let mut cluster = Cluster::healthy();
    cluster.run(30, |_| [60 * MS, 80 * MS, 50 * MS]);
    assert_eq!(cluster.slow_seconds(), [0; 3]);
    let mut cluster = Cluster::at_distance([80 * MS, 200]);
    cluster.run(30, |_| [MS, 82 * MS, 2 * MS]);
    assert_eq!(cluster.slow_seconds(), [0; 3]);
}

#[test]
fn a_stall_counts_only_while_the_other_nodes_work_as_usual() {
    let stalls = |before: fn(&mut Cluster), takes| {
        let mut cluster = Cluster::healthy();
        before(&mut cluster);
        cluster.write(takes);
        cluster.has_stalled
    };
    let stall = [MS, 400 * MS, 2 * MS];
    assert!(stalls(|_| {}, stall));
    assert!(!stalls(|_| {}, [MS, 400 * MS, 350 * MS]));
    assert!(!stalls(|_| {}, [350 * MS, 400 * MS, 2 * MS]));
    assert!(!stalls(
        |cluster| cluster.write([MS, 2 * MS, 250 * MS]),
        stall
    ));
    assert!(!stalls(|cluster| cluster.round_trips[1] = 100 * MS, stall));
    assert!(!stalls(|cluster| cluster.run(5, |_| [60 * MS; 3]), stall));
}

#[test]
fn a_pause_of_the_primary_is_not_blamed_on_the_standby() {
    let mut cluster = Cluster::healthy();
    cluster.index += 1;
    for millis in [0, 1, 2, 500, 501, 502] {
        cluster.step([MS, 502 * MS, 2 * MS], millis * MS);
    }
    assert!(!cluster.has_stalled);
}

#[test]
fn a_500_mb_transaction_and_its_writeback_are_not_measured() {
    let mut cluster = Cluster::healthy();
    for _ in 0..500 {
        cluster.latencies.appended(1 << 20, Micros(cluster.now));
        cluster.write([5 * MS, 50 * MS, 10 * MS]);
    }
    cluster.write([MS, 2_000 * MS, 2 * MS]);
    assert!(matches!(cluster.slow_seconds(), [0, 0 | 1, 0]) && !cluster.has_stalled);
}

#[test]
fn a_hung_replica_is_slow_but_one_that_catches_up_is_not() {
    for (mut cluster, is_slow) in [
        (Cluster::healthy(), true),
        (Cluster::at_distance([0; 2]), false),
    ] {
        cluster.write([MS, 2 * MS, 10_000 * MS]);
        assert_eq!(cluster.slow_seconds()[2] >= 5, is_slow);
    }
}
