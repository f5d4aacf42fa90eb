use super::*;

#[test]
fn the_cap_is_the_highest_under_which_all_streams_fit() {
    let held = [1, 1, 7, 40, 40, 100];
    let mut counts = StreamCounts::default();
    for streams in held {
        counts.update(0, 40);
        counts.update(40, streams);
    }
    let kept = |cap: u64| held.iter().map(|streams| cap.min(*streams)).sum::<u64>();
    for total in 0..189 {
        let cap = counts.cap(total).unwrap();
        assert!(kept(cap) <= total && kept(cap + 1) > total, "{total}");
    }
    assert_eq!(counts.cap(189), None);
    for streams in held {
        counts.update(streams, 0);
    }
    assert_eq!(counts.cap(0), None);
}
