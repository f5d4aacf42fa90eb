//! A leader that loses the API is suspended, and then resumes with what it knew.

use standby_sim::Layout;

use super::for_each_seed;

const THREE: Layout = Layout {
    nodes: 3,
    standbys: 1,
    distance_ms: 0,
};

/// Loses the primary while the API is away for `outage_ms`, and returns each seed's resumptions.
fn resumptions_after(outage_ms: u64) -> Vec<u64> {
    for_each_seed(THREE, |cluster| {
        let primary = cluster.primary();
        cluster.think_ms = 100;
        cluster.stop_api();
        cluster.write_for(outage_ms - 1_000);
        cluster.power_off(primary);
        cluster.write_for(1_000);
        cluster.start_api();
        cluster.write_for(10_000);
        assert_ne!(cluster.primary(), primary);
        assert!(cluster.write_for(1_000) > 0);
        cluster.resumptions()
    })
}

#[test]
fn a_suspended_leader_resumes_and_fails_over() {
    assert!(resumptions_after(6_000).iter().all(|count| *count == 1));
}

#[test]
fn a_long_outage_ends_the_term() {
    assert!(resumptions_after(40_000).iter().all(|count| *count == 0));
}
