use super::*;

#[test]
fn clock_tracks_boottime() {
    let clock = Clock::start();
    let before = clock_gettime(SINCE_BOOT);
    let first = clock.now();
    std::thread::sleep(Duration::from_millis(20));
    let last = clock.now();
    let after = clock_gettime(SINCE_BOOT);
    let nanos = (after.tv_sec - before.tv_sec) * 1_000_000_000 + after.tv_nsec - before.tv_nsec;
    let spent = last.since(first).0;
    assert!(spent >= 20_000, "{spent} µs");
    assert!(spent <= u64::try_from(nanos / 1_000).expect("after") + 1);
}
