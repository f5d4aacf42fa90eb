//! The read-write slice of each address family, and refusals to write it.

use serde_json::json;
use standby_api::reasons::EventReason;
use standby_operator_core::model::Event;
use standby_operator_core::reconciler::{ApiFailure, Effect, FailureKind, Input};
use standby_operator_core::resources::endpoint_slice::Family;

use super::driver::{Driver, failure};
use crate::simulation::operator::{resource, valid_spec};
use crate::support::{ObservationExt, healthy_view};

/// The family and address of each slice that the last pass wrote.
fn writes(driver: &Driver) -> Vec<(Family, Option<String>)> {
    let write = |effect: &Effect| {
        let Effect::PublishEndpoint(write) = effect else {
            return None;
        };
        let primary = write.endpoint.primary.as_ref();
        Some((
            write.endpoint.family,
            primary.map(|target| target.address.to_string()),
        ))
    };
    driver.effects.iter().filter_map(write).collect()
}

fn first_pass(driver: &mut Driver) {
    driver.start();
    driver.view_read(&healthy_view(), "41");
}

#[test]
fn dual_stack_primary_is_published_in_both_families() {
    let mut driver = Driver::new();
    let pod = driver.world.pod_of(1);
    pod.secondary_ip = pod.ip.replace("fd00::1".into());
    first_pass(&mut driver);
    let expected = [
        (Family::V4, Some("10.0.0.1".into())),
        (Family::V6, Some("fd00::1".into())),
    ];
    assert_eq!(writes(&driver), expected);

    // Each slice has its own version and its own retries.
    let timeout = failure(FailureKind::NoResponse);
    driver.send(Input::EndpointWritten(Family::V4, Ok(Some("7".into()))));
    driver.send(Input::EndpointWritten(Family::V6, Err(timeout)));
    driver.operator.advance(1_000);
    driver.start();
    assert_eq!(writes(&driver), expected[1..]);
}

#[test]
fn slice_of_a_family_that_no_pod_has_is_emptied() {
    let mut driver = Driver::new();
    driver.slices.v6 = Some("5".into());
    first_pass(&mut driver);
    assert_eq!(writes(&driver)[1], (Family::V6, None));
}

#[test]
fn cluster_is_unavailable_while_its_slice_is_refused() {
    let available = |driver: &mut Driver| {
        driver.operator.advance(1_000);
        driver.start();
        driver.update_status().conditions[1].reason.clone()
    };
    let mut driver = Driver::new();
    first_pass(&mut driver);
    let refusal = ApiFailure {
        event: Some(Event::new(EventReason::ObjectRefused, "exceeded quota")),
        ..failure(FailureKind::Rejected)
    };
    driver.send(Input::EndpointWritten(Family::V4, Err(refusal)));
    assert_eq!(available(&mut driver), "ObjectRefused");
    driver.send(Input::EndpointWritten(Family::V4, Ok(Some("7".into()))));
    assert_eq!(available(&mut driver), "AcceptsWrites");
}

#[test]
fn changed_inherited_metadata_rewrites_the_slice_at_once() {
    let mut driver = Driver::steady();
    let mut spec = valid_spec();
    for (metadata, count) in [(json!({}), 0), (json!({"labels": {"team": "shop"}}), 1)] {
        spec["inheritedMetadata"] = metadata;
        driver.load(&resource("c0ffee", &spec), None);
        driver.start();
        assert_eq!(writes(&driver).len(), count);
    }
}
