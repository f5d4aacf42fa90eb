use super::*;

const NOW: Micros = Micros(0);
const REAPPLY: Micros = Micros::from_millis(60_000);

fn written(version: &str) -> LastWrite {
    LastWrite::new(Some(version.into()))
}

fn cached(version: &str) -> CachedSlices {
    CachedSlices {
        v4: Some(version.into()),
        reapply_interval: REAPPLY,
        ..CachedSlices::default()
    }
}

/// Asks for an empty slice and returns the write, if there is one.
fn write(
    publisher: &mut EndpointPublisher,
    cached: &CachedSlices,
    now: Micros,
) -> Option<EndpointWrite> {
    let endpoint = Endpoint {
        primary: None,
        family: Family::V4,
    };
    match publisher.publish(endpoint, cached, false, now) {
        Publication::Write(write) => Some(write),
        Publication::Skip => None,
        Publication::Overwritten => panic!("no other client wrote the slice"),
    }
}

/// A publisher that has written version 7.
fn published() -> EndpointPublisher {
    let mut publisher = EndpointPublisher::default();
    let first = write(&mut publisher, &cached("1"), NOW).expect("a write");
    assert_eq!((first.version, first.urgency), (None, Urgency::Takeover));
    publisher.on_written(Some("7".into()), NOW);
    publisher
}

#[test]
fn unchanged_endpoint_is_rewritten_only_after_the_interval_or_a_relist() {
    assert_eq!(write(&mut published(), &cached("7"), NOW), None);
    assert!(write(&mut published(), &cached("7"), REAPPLY).is_some());
    let relisted = CachedSlices {
        lists: 1,
        ..cached("7")
    };
    assert!(write(&mut published(), &relisted, NOW).is_some());
}

#[test]
fn write_in_flight_blocks_another_and_is_not_mistaken_for_an_overwrite() {
    let mut publisher = published();
    assert!(write(&mut publisher, &cached("7"), REAPPLY).is_some());
    assert_eq!(write(&mut publisher, &cached("8"), REAPPLY), None);
}

#[test]
fn version_is_kept_after_a_timeout_but_not_after_a_rejection() {
    for (kind, expected) in [
        (FailureKind::NoResponse, Some("7")),
        (FailureKind::Conflict, None),
        (FailureKind::Rejected, None),
    ] {
        let mut publisher = published();
        publisher.on_failed(kind, NOW);
        assert_eq!(write(&mut publisher, &cached("7"), NOW), None);
        let remaining = publisher.retry_in(NOW).expect("the write is deferred");
        let retry = write(&mut publisher, &cached("7"), remaining).expect("a retry");
        assert_eq!(retry.version.as_deref(), expected, "{kind:?}");
    }
}

#[test]
fn failed_write_causes_no_wake_up_once_no_plan_asks_for_it() {
    let mut publisher = EndpointPublisher::default();
    publisher.on_failed(FailureKind::NoResponse, NOW);
    let later = Micros::from_millis(FAILOVER_RETRY_MAX_MS);
    assert_eq!(publisher.retry_in(later), None);
}

#[test]
fn later_write_by_another_client_is_detected_once() {
    let mut slice = written("99");
    assert!(!slice.is_overwritten(Some("99".into())));
    assert!(slice.is_overwritten(Some("100".into())));
    assert_eq!(slice.version.as_deref(), Some("100"));
    assert!(!slice.is_overwritten(Some("100".into())));
}

#[test]
fn stale_cache_is_not_an_overwrite() {
    let mut slice = written("100");
    assert!(!slice.is_overwritten(None));
    assert!(!slice.is_overwritten(Some("99".into())));
    assert!(!slice.is_overwritten(Some("100".into())));
    // Before the first write there is nothing to compare with.
    assert!(!LastWrite::default().is_overwritten(Some("7".into())));
}

#[test]
fn deleted_slice_counts_as_overwritten() {
    let mut slice = written("100");
    assert!(!slice.is_overwritten(Some("100".into())));
    assert!(slice.is_overwritten(None));
    assert_eq!(slice.version, None);
    assert!(!slice.is_overwritten(None));
}

#[test]
fn refused_write_harms_clients_only_if_the_slice_may_be_wrong() {
    let impact = |mut publisher: EndpointPublisher, cached: &CachedSlices| {
        write(&mut publisher, cached, REAPPLY).expect("a write");
        publisher.impact()
    };
    assert_eq!(impact(published(), &cached("7")), Impact::Indirect);
    let new_leader = EndpointPublisher::default;
    assert_eq!(impact(new_leader(), &cached("7")), Impact::Clients);
    assert_eq!(
        impact(new_leader(), &CachedSlices::default()),
        Impact::Writes
    );
}
