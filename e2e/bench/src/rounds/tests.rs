use super::*;

/// Standby has three times the throughput of etcd, at a quarter of its CPU time and latency.
pub fn example() -> Rounds {
    let mut rounds = Rounds::default();
    for (system, per_second, cost) in [(STANDBY, 300.0, 1_u32), ("etcd", 100.0, 4)] {
        let time = Duration::from_secs(cost.into());
        let report = Report {
            per_second,
            p50_ms: cost.into(),
            p99_ms: cost.into(),
        };
        let usage = GroupUsage {
            user: time,
            system: time,
            busiest_process: time,
            busiest: (time, "apply".to_owned()),
            elapsed: time,
        };
        rounds.push(system, Round::new(report, 1_000, usage, time));
    }
    rounds
}

#[test]
fn every_ratio_is_above_one_where_standby_is_better() {
    let expected = [
        ("", 3.0),
        ("-busiest", 4.0),
        ("-cpu", 4.0),
        ("-p50", 4.0),
        ("-p99", 4.0),
    ];
    assert_eq!(example().ratios("etcd"), expected.into());
    assert!(example().ratios("runzeo").is_empty());
}

#[test]
fn each_system_goes_first_in_turn() {
    assert_eq!(
        rotating(&['a', 'b', 'c'], 3).collect::<String>(),
        "abcbcacab"
    );
}
