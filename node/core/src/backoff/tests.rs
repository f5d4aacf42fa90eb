use super::*;

#[test]
fn delay_starts_at_min_and_doubles_up_to_max() {
    let mut backoff = Backoff::from_millis(200, 1_000);
    let delays = [(); 5].map(|()| backoff.next_delay());
    let expected = [200, 400, 800, 1_000, 1_000].map(Micros::from_millis);
    assert_eq!(delays, expected);
    assert_eq!(backoff.failures(), 5);
}

#[test]
fn reset_returns_to_min() {
    let mut backoff = Backoff::from_millis(5, 100);
    backoff.record_failure();
    assert_eq!(backoff.delay(), Micros::from_millis(10));
    backoff.reset();
    assert_eq!(backoff, Backoff::from_millis(5, 100));
    assert_eq!(backoff.delay(), Micros::from_millis(5));
}

#[test]
fn large_failure_counts_do_not_overflow() {
    let backoff = Backoff::from_millis(200, 30_000);
    for failures in [63, 64, u32::MAX] {
        assert_eq!(backoff.delay_after(failures), Micros::from_millis(30_000));
    }
}

#[test]
fn max_wins_over_a_larger_min() {
    let backoff = Backoff::from_millis(200, 50);
    assert_eq!(backoff.delay(), Micros::from_millis(50));
}
