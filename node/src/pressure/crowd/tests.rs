use super::*;

#[test]
fn many_clients_are_a_crowd_only_after_their_arrival_or_a_change_of_primary() {
    let mut meter = CrowdMeter::default();
    let mut now = Instant::now();
    for (seconds, connections, primary, expected) in [
        (1, 100, "a", false),
        (1, 100, "b", false),
        (1, 3_000, "b", true),
        (60, 3_000, "b", false),
        (15, 3_000, "a", true),
        (15, 3_000, "a", false),
    ] {
        let mut is_present = false;
        for _ in 0..seconds {
            now += Duration::from_secs(1);
            is_present = meter.record(
                connections,
                Some(NodeId::new(primary, "0123456789abcdef")),
                now,
            );
        }
        assert_eq!(is_present, expected, "{connections} at {primary}");
    }
}
