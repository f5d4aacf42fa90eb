//! What a follower concludes from its streams, and what a new leader inherits.

use standby_api::reasons::Fault;
use standby_api::{StandbyClusterStatus, StandbyView};
use standby_core::detect::Loss;
use standby_core::{Micros, View};
use standby_operator_core::model::{LinkState, PrimaryLink, Stream};
use standby_operator_core::reconciler::{Effect, Monitoring, Urgency, monitored_nodes};

use super::driver::Driver;
use crate::simulation::operator::{resource, valid_spec};
use crate::support::{ObservationExt, healthy_view, id, up};

const SILENCE: Micros = Micros::from_millis(2_000);

/// Makes the primary silent to the operator and to the standby.
fn silence_primary(mut driver: Driver) -> Driver {
    let silence = SILENCE;
    let phi = 20.0;
    driver.world.node_of(1).stream = Stream::Lost(Loss::Silent { silence, phi });
    driver.world.report_of(2).link = Some(PrimaryLink {
        state: LinkState::Silent,
        silent: silence,
        phi,
        ..PrimaryLink::default()
    });
    driver
}

fn monitor(driver: &mut Driver, view: &View) -> Monitoring {
    monitor_with_leader_beside(1, driver, view)
}

fn monitor_with_leader_beside(serial: u32, driver: &mut Driver, view: &View) -> Monitoring {
    let mut world = driver.world.clone();
    world.pod_of(serial).host = Some("leader".into());
    let reconciler = &mut driver.operator.reconciler;
    reconciler.monitor(world.cluster, view, world.nodes, "leader", world.wall)
}

#[test]
fn candidates_are_monitored_only_if_writes_depend_on_the_leaders_host() {
    let mut world = Driver::new().world;
    world.pod_of(1).host = Some("h1".into());
    world.pod_of(2).host = Some("h2".into());
    world.node_of(3).never_promoted = true;
    let names = |host| {
        let nodes = monitored_nodes(&healthy_view(), world.nodes.clone(), host, None)?;
        Some(nodes.into_keys().collect::<Vec<_>>().join(" "))
    };
    assert_eq!(names("h1").as_deref(), Some("db-1 db-2"));
    assert_eq!(names("h2"), names("h1"));
    assert_eq!(names("h3"), None);
}

#[test]
fn candidates_are_monitored_if_writes_depend_on_the_leaders_zone() {
    let mut world = Driver::new().world;
    for (serial, zone) in [(1, "a"), (2, "b"), (3, "c")] {
        world.pod_of(serial).zone = Some(zone.into());
    }
    let is_monitored =
        |zone| monitored_nodes(&healthy_view(), world.nodes.clone(), "leader", zone).is_some();
    let zones = [Some("a"), Some("b"), Some("c"), None];
    assert_eq!(zones.map(is_monitored), [true, true, false, false]);
}

#[test]
fn a_silent_standby_counts_if_the_primary_confirms_it_and_only_for_its_own_host() {
    let is_lost = |serial, driver: &mut Driver| {
        monitor_with_leader_beside(serial, driver, &healthy_view()).host_lost
    };
    let mut driver = Driver::new();
    let silence = SILENCE;
    let phi = 20.0;
    driver.world.node_of(2).stream = Stream::Lost(Loss::Silent { silence, phi });
    assert!(!is_lost(2, &mut driver));
    let peer = &mut driver.world.report_of(1).peers[0];
    (peer.silent, peer.phi) = (silence, phi);
    assert!(is_lost(2, &mut driver));
    assert!(!is_lost(1, &mut driver));
    assert!(!is_lost(2, &mut silence_primary(Driver::new())));
}

#[test]
fn a_primary_is_lost_only_if_its_standby_confirms_the_silence_and_a_failover_would_follow() {
    let healthy = monitor(&mut Driver::new(), &healthy_view());
    assert!(healthy.connected && !healthy.host_lost);
    assert_eq!(healthy.requeue.alive, ["db-1", "db-2", "db-3"]);
    let lost = monitor(&mut silence_primary(Driver::new()), &healthy_view());
    assert!(lost.host_lost && !lost.connected);

    let changes: [fn(&mut Driver); 6] = [
        |driver| driver.world.report_of(2).link = Some(up()),
        |driver| driver.world.node_of(1).stream = Stream::Alive,
        |driver| driver.world.lose(1),
        |driver| driver.world.lose(2),
        |driver| driver.world.cluster.automatic = false,
        |driver| driver.world.cluster.requests.paused = true,
    ];
    for (case, change) in changes.iter().enumerate() {
        let mut driver = silence_primary(Driver::new());
        change(&mut driver);
        let monitoring = monitor(&mut driver, &healthy_view());
        assert!(!monitoring.host_lost, "case {case}");
    }
    let without_standby = healthy_view().promote(id(1));
    assert!(!monitor(&mut silence_primary(Driver::new()), &without_standby).host_lost);
}

#[test]
fn a_follower_that_takes_over_reads_the_view_urgently_and_promotes_without_a_grace_period() {
    let mut driver = silence_primary(Driver::new());
    monitor(&mut driver, &healthy_view());
    driver.operator.reconciler.take_over();
    driver.load(&resource("c0ffee", &valid_spec()), None);
    driver.start();
    let last = driver.effects.last();
    assert!(matches!(last, Some(Effect::ReadView(Urgency::Failover))));
    driver.view_read(&healthy_view(), "41");
    assert_eq!(driver.pending_view().primary, id(2));
}

/// The view object with which a leader records a failover.
fn promotion() -> StandbyView {
    let mut leader = silence_primary(Driver::steady());
    leader.start();
    *leader.pending_write()
}

/// A new leader that finds `stored` and `object`, and the status that it computes.
fn successor(stored: StandbyClusterStatus, object: StandbyView) -> (Driver, StandbyClusterStatus) {
    let mut driver = Driver::without_spec();
    let mut resource = resource("c0ffee", &valid_spec());
    resource.status = Some(stored);
    driver.load(&resource, None);
    driver.start();
    driver.object_read(object);
    let status = driver.update_status();
    (driver, status)
}

#[test]
fn a_failover_that_the_previous_leader_did_not_report_is_recorded_and_counted_once() {
    let mut stored = StandbyClusterStatus::default();
    for _leader in 0..2 {
        let (driver, status) = successor(stored, promotion());
        let [row] = &status.failovers[..] else {
            panic!("{:?}", status.failovers);
        };
        assert_eq!((row.epoch, &*row.from, &*row.to), (3, "db-1", "db-2"));
        assert_eq!(row.fault, Fault::Unreachable.as_str());
        assert_eq!(
            driver
                .operator
                .reconciler
                .tracker()
                .suspicion_failovers
                .len(),
            1
        );
        stored = status;
    }
}

#[test]
fn a_damaged_failover_annotation_is_ignored_or_shortened() {
    let rows = |from: &str, to: &str| {
        let mut object = promotion();
        let annotations = object.metadata.annotations.as_mut().expect("annotations");
        let text = annotations.get_mut("standby.dev/last-failover");
        let text = text.expect("the annotation");
        *text = text.replace(from, to);
        let (_, status) = successor(StandbyClusterStatus::default(), object);
        status.failovers
    };
    assert!(rows("{", "[").is_empty());
    assert!(rows(r#""epoch":3"#, r#""epoch":4"#).is_empty());
    assert_eq!(rows("db-1", &"x".repeat(100))[0].from.chars().count(), 63);
}
