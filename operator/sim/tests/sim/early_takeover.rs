//! Faults of the host that runs both the leading operator and the primary. Times are simulated.

use standby_sim::SharedHost;

const SEEDS: u64 = 12;
/// The limit of the write gap. A follower that waits for the Lease to expire needs 3.5 s or more.
const GAP_MAX_MS: u64 = 2_500;
/// The time until the new primary is published: the detection, or at worst a poll of the Lease, a
/// renewal interval and the margin.
const PUBLISHED_MEDIAN_MS: u64 = 1_300;
const PUBLISHED_MAX_MS: u64 = 1_800;

#[track_caller]
fn for_each_seed<T>(steps: impl Fn(&mut SharedHost) -> T) -> Vec<T> {
    let run = |seed| SharedHost::run(seed, &steps).unwrap_or_else(|failure| panic!("{failure}"));
    (0..SEEDS).map(run).collect()
}

#[track_caller]
fn assert_fails_over_early(fault: fn(&mut SharedHost)) {
    let mut times = for_each_seed(|script| {
        fault(script);
        let times = script.await_failover(GAP_MAX_MS).expect("writes resume");
        // An isolated leader may still believe that it leads when the partition ends.
        script.heal();
        script.advance(5_000);
        assert!(script.has_failed_over() && script.is_primary_published());
        assert_eq!(script.leader_changes(), 1);
        times
    });
    times.sort_unstable();
    eprintln!("{times:?}");
    assert!(times[times.len() / 2].published_ms <= PUBLISHED_MEDIAN_MS);
    assert!(times[times.len() - 1].published_ms <= PUBLISHED_MAX_MS);
}

#[test]
fn failover_does_not_wait_for_the_lease_when_the_host_loses_power() {
    assert_fails_over_early(SharedHost::power_off_host);
}

#[test]
fn failover_does_not_wait_for_the_lease_when_the_host_is_isolated() {
    assert_fails_over_early(SharedHost::isolate_host);
}

#[test]
fn a_living_leader_fails_over_by_itself() {
    for_each_seed(|script| {
        script.pause_primary();
        script.advance(4_000);
        assert!(script.has_failed_over());
        assert_eq!(script.leader_changes(), 0);
    });
}

#[test]
fn late_renewals_and_a_partitioned_follower_change_nothing() {
    for_each_seed(|script| {
        script.slow_down_api(600);
        script.partition_host_from_follower();
        script.advance(10_000);
        assert!(!script.has_failed_over());
        assert_eq!(script.leader_changes(), 0);
    });
}
