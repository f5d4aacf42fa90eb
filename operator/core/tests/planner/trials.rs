//! When a broken pod gets the other of two specs.

use standby_core::Micros;
use standby_operator_core::model::{Action, Container, HostFacts, Observation};
use standby_operator_core::plan::plan;
use standby_operator_core::spec::validate::TrialState;
use standby_operator_core::tracker::Tracker;

use crate::support::{ObservationExt, TEMPLATE, healthy_view, observed, running_trial};

fn with_new_spec() -> Observation {
    let mut observation = observed(Some(healthy_view()));
    let desired = &mut observation.cluster.desired;
    (desired.built_from, desired.trial) = ("new".into(), running_trial());
    observation
}

fn roll_back(observation: &mut Observation) {
    observation.cluster.desired.trial = TrialState::RolledBack {
        fallback: TEMPLATE.into(),
        node: None,
    };
}

/// The pods that the plan at `second` replaces, each with the spec of its successor.
fn replaced(observation: &Observation, tracker: &mut Tracker, second: u64) -> String {
    let now = Micros::from_millis(second * 1_000);
    tracker.observe(observation, now);
    let actions = plan(observation, tracker, now).actions.into_iter();
    let replaced = actions.filter_map(|planned| match planned.action {
        Action::DeletePod {
            node, replacement, ..
        } => Some(format!("{node} {:?}", replacement?.revision)),
        _ => None,
    });
    replaced.collect()
}

#[test]
fn writes_wait_for_a_trial_as_long_as_its_start_may_take() {
    for (reason, is_retry, timeout) in [
        ("ImagePullBackOff", false, 60),
        ("PodInitializing", false, 300),
        ("", true, 1_800),
    ] {
        let mut observation = with_new_spec();
        let tracker = &mut Tracker::default();
        if is_retry {
            roll_back(&mut observation);
        }
        observation.cluster.wanted.pop();
        observation.nodes.remove("db-3");
        observation.report_of(1).peers.clear();
        observation.fail_to_start(2, "");
        let pod = observation.pod_of(2);
        (pod.built_from, pod.waiting_reason) = (Some("new".into()), reason.into());
        pod.ready = false;
        pod.container = Container {
            running: is_retry.then(|| "c-2".into()),
            ..Container::default()
        };
        for second in [0, 30, timeout - 1] {
            assert_eq!(replaced(&observation, tracker, second), "", "{reason}");
        }
        assert_eq!(replaced(&observation, tracker, timeout), "db-2 LastHealthy");
    }
}

#[test]
fn a_brief_crash_does_not_bring_back_a_spec_that_was_rolled_back() {
    let mut observation = with_new_spec();
    let tracker = &mut Tracker::default();
    roll_back(&mut observation);
    observation.report_of(2).at = Micros::from_millis(990_000);
    let report = observation.node_of(2).report.clone();
    observation.fail_to_start(2, "");
    observation.node_of(2).report = report;
    assert_eq!(replaced(&observation, tracker, 1_000), "");
    assert_eq!(replaced(&observation, tracker, 1_290), "db-2 Desired");
}

fn crash_looping() -> Observation {
    let mut observation = with_new_spec();
    (1..=3).for_each(|serial| observation.fail_to_start(serial, ""));
    observation
}

#[test]
fn a_trial_on_a_dead_host_keeps_the_spec_from_no_broken_pod() {
    let mut observation = crash_looping();
    let tracker = &mut Tracker::default();
    observation.pod_of(3).built_from = Some("new".into());
    observation.pod_of(3).since = Micros::from_millis(90_000);
    assert_eq!(replaced(&observation, tracker, 100), "");
    observation.pvc_of(3).volume_host = HostFacts::NotReady(Micros(0));
    assert_eq!(replaced(&observation, tracker, 101), "db-1 Desired");
}

#[test]
fn broken_pods_wait_until_the_first_has_its_successor() {
    // Before and after a crash loop alone is a reason to replace a pod.
    for start in [100, 400] {
        let mut observation = crash_looping();
        let tracker = &mut Tracker::default();
        assert_eq!(replaced(&observation, tracker, start), "db-1 Desired");
        observation.pod_of(1).deleting_since = Some(Micros::from_millis(start * 1_000));
        assert_eq!(replaced(&observation, tracker, start + 1), "");
        observation.node_of(1).pod = None;
        assert_eq!(replaced(&observation, tracker, start + 2), "");
        assert_eq!(replaced(&observation, tracker, start + 300), "db-2 Desired");
    }
}
