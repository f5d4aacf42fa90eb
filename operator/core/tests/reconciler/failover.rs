//! The order of effects on the failover path, and the handling of failed and lost API calls.

use standby_api::reasons::{EventReason, Phase};
use standby_core::Micros;
use standby_operator_core::model::LinkState;
use standby_operator_core::reconciler::limits::{
    BACKGROUND_DEFERRED_POLL_MS, VIEW_WRITES_PER_PASS_MAX,
};
use standby_operator_core::reconciler::{Effect, FailureKind, Input, Report, Requeue, Urgency};
use standby_operator_core::resources::endpoint_slice::Family;

use super::driver::{Driver, failure};
use crate::support::{ObservationExt, healthy_view, id};

/// A driver whose primary has died and whose pass is waiting for the write that promotes `db-2`.
fn promoting() -> Driver {
    let mut driver = Driver::steady();
    driver.world.lose(1);
    driver.world.set_link(2, LinkState::Refused);
    driver.world.set_link(3, LinkState::Refused);
    driver.start();
    assert_eq!(driver.pending_view().primary, id(2));
    driver
}

fn reads(driver: &Driver, expected: Urgency) -> bool {
    matches!(driver.effects.last(), Some(Effect::ReadView(urgency)) if *urgency == expected)
}

/// How often the last effects confirmed a view, counted a failover and emitted its Event.
fn failover_reports(driver: &Driver) -> [usize; 3] {
    [
        driver.count(|effect| matches!(effect, Effect::Report(Report::ViewConfirmed))),
        driver.count(|effect| matches!(effect, Effect::Report(Report::PrimaryChanged(Some(_))))),
        driver.count(
            |effect| matches!(effect, Effect::Emit(event) if event.reason == EventReason::Failover),
        ),
    ]
}

#[test]
fn new_leader_reads_the_view_first_and_later_passes_make_no_calls() {
    let mut driver = Driver::new();
    driver.start();
    assert!(reads(&driver, Urgency::Takeover));

    let mut driver = Driver::steady();
    driver.start();
    assert_eq!(
        driver.count(|effect| matches!(effect, Effect::PublishEndpoint(_))),
        0
    );
    let Some(Effect::Requeue(requeue)) = driver.effects.last() else {
        panic!("the pass waits for {:?}", driver.effects.last());
    };
    assert_eq!(requeue.alive, ["db-1", "db-2", "db-3"]);
}

#[test]
fn promotion_is_written_against_the_known_version_without_a_read() {
    let driver = promoting();
    let version = driver.pending_write().metadata.resource_version;
    assert_eq!(version.as_deref(), Some("41"));
    assert_eq!(failover_reports(&driver), [0; 3]);
}

#[test]
fn recorded_view_is_pushed_and_then_published_in_the_same_pass() {
    let mut driver = promoting();
    let promoted = driver.pending_view();
    driver.send(Input::ViewWritten(Ok(driver.pending_write())));
    assert_eq!(failover_reports(&driver), [1; 3]);
    let mut effects = driver.effects.iter();
    assert!(effects.any(
        |effect| matches!(effect, Effect::CommandNodes(push) if push.view.as_ref() == Some(&promoted))
    ));
    let Some(Effect::PublishEndpoint(write)) = effects.next() else {
        panic!("the endpoint is not published: {:?}", driver.effects);
    };
    let primary = write.endpoint.primary.as_ref().expect("a primary");
    assert_eq!(primary.pod, "db-2");
    assert_eq!(write.version.as_deref(), Some("7"));
    assert_eq!(write.urgency, Urgency::Failover);
}

#[test]
fn background_work_waits_until_the_endpoint_is_published() {
    let mut driver = promoting();
    driver.send(Input::ViewWritten(Ok(driver.pending_write())));
    assert!(driver.offered.is_none());
    assert!(driver.requeue_ms() <= BACKGROUND_DEFERRED_POLL_MS);

    driver.send(Input::EndpointWritten(Family::V4, Ok(Some("8".into()))));
    driver.start();
    assert!(driver.offered.is_some());
}

#[test]
fn write_whose_response_was_lost_is_counted_once_it_is_read_back() {
    let mut driver = promoting();
    let promoted = driver.pending_view();
    driver.send(Input::ViewWritten(Err(failure(FailureKind::NoResponse))));
    assert_eq!(failover_reports(&driver), [0; 3]);
    assert_eq!(driver.requeue_ms(), 200);

    driver.operator.advance(200);
    driver.start();
    assert!(reads(&driver, Urgency::Failover));
    driver.view_read(&promoted, "42");
    assert_eq!(failover_reports(&driver), [1; 3]);
    let failover = driver.operator.reconciler.tracker().failover.as_ref();
    assert_eq!(
        failover.and_then(|failover| failover.recorded),
        Some(driver.operator.now)
    );

    driver.start();
    assert_eq!(failover_reports(&driver), [0; 3]);
}

#[test]
fn write_that_never_arrived_is_repeated_and_not_counted() {
    let mut driver = promoting();
    driver.send(Input::ViewWritten(Err(failure(FailureKind::NoResponse))));
    driver.start();
    driver.view_read(&healthy_view(), "41");
    assert_eq!(failover_reports(&driver), [0; 3]);
    assert_eq!(driver.pending_view().primary, id(2));
}

#[test]
fn superseded_write_is_planned_again_a_bounded_number_of_times() {
    for kind in [FailureKind::Conflict, FailureKind::NotFound] {
        let mut driver = promoting();
        for attempt in 0..VIEW_WRITES_PER_PASS_MAX {
            let version = driver.pending_write().metadata.resource_version;
            assert_eq!(version, Some((41 + attempt).to_string()));
            driver.send(Input::ViewWritten(Err(failure(kind))));
            assert!(reads(&driver, Urgency::Failover));
            driver.view_read(&healthy_view(), &(42 + attempt).to_string());
        }
        assert!(matches!(driver.effects.last(), Some(Effect::Requeue(_))));
    }
}

#[test]
fn failed_passes_back_off_from_200_ms_and_reset_on_success() {
    let mut driver = Driver::new();
    for delay_ms in [200, 400, 800, 1_000, 1_000] {
        driver.start();
        driver.view_read_fails();
        assert_eq!(driver.requeue_ms(), delay_ms);
    }
    driver.start();
    driver.view_read(&healthy_view(), "41");
    driver.send(Input::StartFailed("no identity".into()));
    assert_eq!(driver.requeue_ms(), 200);
}

#[test]
fn view_is_read_again_before_writing_over_another_clients_slice() {
    let mut driver = Driver::steady();
    driver.slices.v4 = Some("9".into());
    driver.start();
    assert_eq!(driver.count(|effect| matches!(effect, Effect::Wake)), 1);
    assert_eq!(
        driver.count(|effect| matches!(effect, Effect::PublishEndpoint(_))),
        0
    );

    driver.start();
    assert!(reads(&driver, Urgency::Failover));
    driver.view_read(&healthy_view(), "41");
    let over_theirs = |effect: &Effect| matches!(effect, Effect::PublishEndpoint(write) if write.version.as_deref() == Some("9"));
    assert_eq!(driver.count(over_theirs), 1);
}

#[test]
fn only_a_conflict_on_the_slice_invalidates_the_view() {
    for (kind, rereads) in [
        (FailureKind::Conflict, true),
        (FailureKind::NoResponse, false),
    ] {
        let mut driver = Driver::new();
        driver.start();
        driver.view_read(&healthy_view(), "41");
        driver.send(Input::EndpointWritten(Family::V4, Err(failure(kind))));
        driver.start();
        assert_eq!(reads(&driver, Urgency::Failover), rereads, "{kind:?}");
    }
}

#[test]
fn live_view_below_the_watermark_is_not_trusted() {
    for (watermark, trusted) in [
        (healthy_view(), true),
        (healthy_view().promote(id(2)), false),
    ] {
        let mut driver = Driver::new();
        driver.watermark = Some(watermark);
        driver.start();
        driver.view_read(&healthy_view(), "41");
        let healthy = |effect: &Effect| matches!(effect, Effect::Planned(round) if round.plan.phase == Phase::Healthy);
        assert_eq!(driver.count(healthy), usize::from(trusted));
    }
}

#[test]
fn idle_driver_wakes_at_the_deadline_or_when_a_stream_is_lost() {
    let ms = Micros::from_millis;
    let sleep = |lost_at: &[Option<Micros>], now| {
        Requeue::sleep_time(ms(1_000), lost_at.iter().copied(), ms(now))
    };
    assert_eq!(sleep(&[], 400), Some(ms(600)));
    assert_eq!(sleep(&[Some(ms(700)), Some(ms(500))], 400), Some(ms(101)));
    assert_eq!(sleep(&[Some(ms(700)), None], 400), None);
    assert_eq!(sleep(&[Some(ms(2_000))], 1_000), None);
}
