//! Pods that a backup tool has recreated, and pods that wait for their volume.

use standby_api::names;
use standby_api::reasons::EventReason;
use standby_core::Micros;
use standby_operator_core::model::{Container, Observation, Stream};

use super::{Change, planned, steady_plan};
use crate::support::{ObservationExt, deletes_pods, healthy_view, observed};

/// Makes a pod one from an older spec, whose node has not started.
fn hold_back(observation: &mut Observation, serial: u32) {
    let facts = observation.node_of(serial);
    (facts.report, facts.stream) = (None, Stream::None);
    let pod = observation.pod_of(serial);
    pod.container = Container::default();
    pod.built_from = Some("older".into());
}

#[test]
fn restored_pod_is_left_alone_until_it_has_started() {
    let states: [Change; 3] = [
        |_| {},
        |observation| {
            let pod = observation.pod_of(3);
            (pod.host, pod.waiting_reason) = (None, "Unschedulable".into());
            pod.pinned_volume = Some("the-old-volume".into());
        },
        |observation| {
            hold_back(observation, 1);
            hold_back(observation, 2);
        },
    ];
    for change in states {
        let mut observation = observed(Some(healthy_view()));
        hold_back(&mut observation, 3);
        change(&mut observation);
        assert!(
            deletes_pods(&planned(&observation)),
            "unless it is restored"
        );
        for serial in 1..=3 {
            observation.pod_of(serial).adopted = true;
        }
        for plan in [planned(&observation), steady_plan(&observation)] {
            assert!(!deletes_pods(&plan), "{plan}");
        }
    }
}

#[test]
fn restored_pod_is_replaced_on_request_or_once_it_runs() {
    let mut running = observed(Some(healthy_view()));
    running.pod_of(3).adopted = true;
    assert!(!deletes_pods(&planned(&running)), "it is up to date");
    running.pod_of(3).built_from = Some("older".into());
    assert!(deletes_pods(&planned(&running)));

    hold_back(&mut running, 3);
    running.annotate(names::ANNOTATION_RESTART, "db-3@pod-3");
    assert!(deletes_pods(&planned(&running)));
}

#[test]
fn advice_for_a_pod_that_does_not_start_depends_on_its_volume() {
    for (serial, bound_to, advice) in [
        (3, None, "node.kubernetes.io/out-of-service"),
        (3, Some("host-3"), "delete the PVC db-3"),
        (2, Some("host-2"), "keep the PVC db-2"),
    ] {
        let mut observation = observed(Some(healthy_view()));
        observation.pod_of(serial).sandbox_pending_since = Some(Micros(0));
        observation.pvc_of(serial).bound_to_host = bound_to.map(Into::into);
        let plan = steady_plan(&observation);
        let mut events = plan.events.iter();
        let event = events.find(|event| event.reason == EventReason::PodStuckStarting);
        let message = &event.expect("an Event").message;
        assert!(message.contains(advice), "{message}");
        assert_eq!(message.contains("delete"), advice.contains("delete"));
    }
}
