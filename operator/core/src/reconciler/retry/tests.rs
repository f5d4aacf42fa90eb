use super::*;

#[test]
fn delay_starts_at_the_minimum_and_doubles_up_to_the_maximum() {
    let mut retry = Retry::<1_000>::default();
    let now = Micros::from_millis(5);
    assert!(retry.allows(now));
    for delay_ms in [200, 400, 800, 1_000] {
        retry.failed(now);
        assert!(!retry.allows(Micros::from_millis(4 + delay_ms)));
        assert!(retry.allows(Micros::from_millis(5 + delay_ms)));
    }
    retry.succeeded();
    assert!(retry.allows(now) && retry.take_deferred(now).is_none());
    retry.failed(now);
    assert_eq!(retry.not_before.since(now).as_millis(), RETRY_MIN_MS);
}

#[test]
fn deferred_attempt_is_retried_even_if_the_backoff_ended_during_the_pass() {
    let mut retry = Retry::<1_000>::default();
    retry.failed(Micros(0));
    assert!(!retry.allows(Micros::from_millis(199)));
    let remaining = retry.take_deferred(Micros::from_millis(300));
    assert_eq!(remaining, Some(Micros::from_millis(1)));
}
