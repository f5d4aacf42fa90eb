//! Slow nodes, too few standbys, and volumes that fill up or change their class.

use standby_api::StandbyClusterStatus;
use standby_core::Micros;
use standby_operator_core::model::{Container, Observation, SlowNode};
use standby_operator_core::status::{differs, status};
use standby_operator_core::tracker::Tracker;

use super::{conditions, moment, status_of};
use crate::support::{ObservationExt, healthy_view, id, observed};

/// The status once `observation` has been unchanged for `seconds`.
fn after(observation: &Observation, seconds: i64) -> StandbyClusterStatus {
    let tracker = &mut Tracker::default();
    status_of(observation, tracker, None, moment(0));
    status_of(observation, tracker, None, moment(seconds))
}

#[test]
fn a_slow_node_is_named_with_its_latency_and_its_peers() {
    let observation = observed(Some(healthy_view()));
    let with_latency = |micros| {
        let mut plan = observation.first_plan(Micros(0));
        plan.slow_nodes.push(SlowNode {
            black_hole_peers: Vec::new(),
            name: "db-2".into(),
            shortage: None,
            latency: Micros(micros),
            peers: vec![("db-1".into(), Micros(450))],
            outlook: "it stays".into(),
        });
        status(
            &observation,
            &plan,
            &Tracker::default(),
            None,
            None,
            moment(0),
        )
    };
    let status = with_latency(66_700);
    assert_eq!(status.phase.as_deref(), Some("db-2 is slow (66 ms)"));
    assert_eq!(conditions(&status)[5..], ["SlowNodes=True WritesDelayed"]);
    let expected = "db-2 takes 66.7 ms to store a write, db-1 0.4 ms: it stays";
    assert_eq!(status.conditions[5].message, expected);
    assert_eq!(status.nodes[1].peer_latency_micros, Some(450));
    assert!(!differs(&status, &with_latency(120_000)));
}

#[test]
fn a_node_whose_reads_get_no_turn_is_named() {
    let with_wait = |millis| {
        let mut observation = observed(Some(healthy_view()));
        observation.report_of(2).pressure.longest_read_wait = Micros::from_millis(millis);
        after(&observation, 0)
    };
    assert_eq!(with_wait(9_999), with_wait(0));
    let status = with_wait(10_000);
    assert_eq!(status.phase.as_deref(), Some("Large reads are delayed"));
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    assert_eq!(conditions(&status)[5..], ["SlowNodes=True ReadsDelayed"]);
    let message = &status.conditions[5].message;
    let expected = "large reads have waited for more than 10 s on db-2; find the client";
    assert!(message.starts_with(expected), "{message}");
    assert_eq!(status, with_wait(60_000));
}

#[test]
fn one_of_two_standbys_is_safe_but_not_ready() {
    let mut observation = observed(Some(healthy_view()));
    observation.cluster.synchronous_standbys = 2;
    let expected = [
        "Ready=False TooFewStandbys",
        "Available=True AcceptsWrites",
        "Safe=True CanFailOver",
    ];
    assert_eq!(conditions(&after(&observation, 0))[..3], expected);

    let mut observation = observed(Some(healthy_view().with_synchronous([id(2), id(3)].into())));
    observation.cluster.synchronous_standbys = 2;
    let status = after(&observation, 0);
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    assert_eq!(
        status.conditions[2].message,
        "db-2, db-3 have every acknowledged write"
    );
}

#[test]
fn a_drain_takes_a_second_node_only_if_every_standby_can_be_replaced() {
    for (standbys, min_available) in [(1, 2), (2, 3)] {
        let synchronous = (2..).take(standbys).map(id).collect();
        let mut observation = observed(Some(healthy_view().with_synchronous(synchronous)));
        observation.cluster.synchronous_standbys = standbys;
        observation.cluster.wanted.push("db-4".into());
        let drained = observation.node_of(3).clone();
        observation.nodes.insert("db-4".into(), drained);
        observation.node_of(4).report = None;
        observation.pvc_of(4).bound_to_host = Some("host-4".into());
        let pod = observation.pod_of(4);
        (pod.host, pod.ready, pod.waiting_reason) = (None, false, "Unschedulable".into());
        assert_eq!(
            observation.first_plan(Micros(0)).min_available,
            Some(min_available)
        );
    }
}

#[test]
fn a_half_empty_volume_grows_for_the_etcd_quota_unless_that_cannot_help() {
    type Obstacle = fn(&mut Observation);
    let mut filling = observed(Some(healthy_view()));
    filling.cluster.desired.storage_max_bytes = Some(9 << 30);
    filling.report_of(1).storage.quota_used_percent = 80;
    let pvc = filling.pvc_of(1);
    (pvc.requested_bytes, pvc.capacity_bytes, pvc.expandable) = (1 << 30, 1 << 30, Some(true));
    assert_eq!(after(&filling, 4).next, []);
    assert_eq!(
        after(&filling, 5).next[0].action,
        "expand PVC db-1 to 2147483648 bytes"
    );
    let obstacles: [(Obstacle, &str); 4] = [
        (
            |observation| observation.pvc_of(1).requested_bytes += 1,
            "not finished",
        ),
        (
            |observation| observation.pvc_of(1).capacity_bytes *= 2,
            "not finished",
        ),
        (
            |observation| observation.pvc_of(1).expandable = Some(false),
            "not allow",
        ),
        (
            |observation| observation.report_of(1).disk_total_bytes *= 9,
            "shares",
        ),
    ];
    for (obstacle, cause) in obstacles {
        let mut observation = filling.clone();
        obstacle(&mut observation);
        let status = after(&observation, 300);
        assert_eq!(conditions(&status)[5..], ["StorageWarning=True CannotGrow"]);
        assert!(status.conditions[5].message.contains(cause), "{cause}");
        assert_eq!(status.next, []);
    }
}

#[test]
fn a_full_shared_file_system_gets_no_advice_to_expand_or_replace_the_volume() {
    for (file_system_gib, is_shared) in [(1, false), (100, true)] {
        let mut observation = observed(Some(healthy_view()));
        let desired = &mut observation.cluster.desired;
        (desired.storage_bytes, desired.storage_max_bytes) = (2 << 30, Some(9 << 30));
        let pvc = observation.pvc_of(1);
        (pvc.requested_bytes, pvc.capacity_bytes, pvc.expandable) = (1 << 30, 1 << 30, Some(false));
        let report = observation.report_of(1);
        (report.disk_total_bytes, report.disk_full) = (file_system_gib << 30, true);

        let conditions = after(&observation, 5).conditions;
        for reason in ["DiskFull", "CannotGrow"] {
            let condition = conditions
                .iter()
                .find(|condition| condition.reason == reason);
            let message = &condition.expect(reason).message;
            assert_eq!(message.contains("shares"), is_shared, "{message}");
        }
        let events = observation.first_plan(Micros(0)).events;
        let replaces = events
            .iter()
            .any(|event| event.message.contains("delete its PVC"));
        assert_eq!(replaces, !is_shared, "{events:?}");
    }
}

#[test]
fn a_class_change_shows_its_progress_and_why_it_has_stopped() {
    let mut observation = observed(Some(healthy_view()));
    let desired = &mut observation.cluster.desired;
    (desired.storage_class, desired.storage_class_exists) = (Some("fast".into()), Some(true));
    observation.pvc_of(3).class = Some("fast".into());
    observation.node_of(3).report = None;
    let pod = observation.pod_of(3);
    (pod.container, pod.waiting_reason) = (Container::default(), "no free storage".into());
    let status = after(&observation, 59);
    assert_eq!(conditions(&status)[3], "Reconciling=True ReplacingVolumes");
    let status = after(&observation, 60);
    assert_eq!(
        conditions(&status)[5..],
        ["StorageWarning=True VolumeReplacementBlocked"]
    );
    assert!(status.conditions[5].message.contains("no free storage"));
    assert!(status.phase.unwrap().starts_with("Waiting for user action"));
}

#[test]
fn a_new_cluster_drops_its_pending_pvcs_when_their_class_is_corrected() {
    let mut observation = observed(None);
    observation.cluster.desired.storage_class = Some("fast".into());
    for serial in 1..=3 {
        observation.node_of(serial).report = None;
        observation.pod_of(serial).container = Container::default();
        observation.pvc_of(serial).class = Some("fsat".into());
    }
    observation.pvc_of(1).volume = Some("pv-1".into());
    observation.pod_of(2).adopted = true;
    let next = after(&observation, 0)
        .next
        .into_iter()
        .map(|step| step.action);
    let deletions: Vec<_> = next.filter(|action| action.starts_with("delete")).collect();
    assert_eq!(deletions, ["delete PVC db-3"]);
}

#[test]
fn safe_names_a_shared_zone_only_while_a_node_runs_in_another() {
    let mut observation = observed(Some(healthy_view()));
    observation.pod_of(2).zone = Some("zone-1".into());
    let status = after(&observation, 0);
    assert_eq!(conditions(&status)[0], "Ready=True ClusterIsReady");
    assert_eq!(conditions(&status)[2], "Safe=True SingleZone");
    assert_eq!(
        status.conditions[2].message,
        "zone zone-1 holds every complete copy, although db-3 runs in zone zone-3; db-2 has every \
         acknowledged write"
    );

    let changes: [fn(&mut Observation); 4] = [
        |observation| observation.pod_of(3).zone = Some("zone-1".into()),
        |observation| observation.pod_of(3).zone = None,
        |observation| observation.pod_of(2).zone = None,
        |observation| observation.lose(3),
    ];
    for change in changes {
        let mut observation = observation.clone();
        change(&mut observation);
        let status = after(&observation, 0);
        assert_eq!(conditions(&status)[2], "Safe=True CanFailOver");
    }
}
