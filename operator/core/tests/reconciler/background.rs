//! Which background actions a pass offers, and when a batch may start.

use standby_core::Micros;
use standby_operator_core::reconciler::limits::CACHE_LAG_MS;

use super::driver::Driver;
use crate::support::ObservationExt;

#[test]
fn executed_action_is_not_repeated_until_the_caches_have_had_time() {
    let mut driver = Driver::steady();
    driver.world.pod_of(3).role_label = None;
    driver.start();
    let actions = driver.offered.take().expect("background work");
    assert_eq!(actions.len(), 1, "{actions:?}");
    let background = driver.operator.reconciler.background();
    let now = driver.operator.now;
    assert!(background.try_start(now));
    assert!(!background.try_start(now), "one batch at a time");
    background.finish(true, actions.clone(), now);

    driver.start();
    assert_eq!(driver.offered, Some(Vec::new()));
    assert_eq!(driver.requeue_ms(), CACHE_LAG_MS + 1);
    driver.operator.advance(CACHE_LAG_MS + 1);
    driver.start();
    assert_eq!(driver.offered, Some(actions));
}

#[test]
fn deferred_batch_shortens_the_requeue_time() {
    let mut driver = Driver::steady();
    let background = driver.operator.reconciler.background();
    let now = driver.operator.now;
    assert!(background.try_start(now));
    background.finish(false, Vec::new(), now);
    assert!(!background.try_start(now));
    driver.start();
    assert_eq!(driver.requeue_ms(), 201);
}

#[test]
fn a_running_batch_does_not_postpone_the_timer_of_an_overdue_status() {
    let mut driver = Driver::steady();
    let now = driver.operator.now;
    assert!(driver.operator.reconciler.background().try_start(now));
    driver.deferred = Some(Micros::from_millis(70));
    driver.start();
    assert_eq!(driver.requeue_ms(), 70);
}

#[test]
fn actions_of_separate_batches_do_not_take_turns_while_a_cache_is_stale() {
    let mut driver = Driver::steady();
    for serial in [2, 3] {
        driver.world.pod_of(serial).role_label = None;
        driver.start();
        let actions = driver.offered.take().expect("background work");
        assert_eq!(actions.len(), 1, "{actions:?}");
        let now = driver.operator.now;
        driver
            .operator
            .reconciler
            .background()
            .finish(true, actions, now);
    }
    driver.start();
    assert_eq!(driver.offered, Some(Vec::new()));
}
