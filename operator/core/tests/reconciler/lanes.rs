//! When the batches of routes, groups and backups start.

use std::sync::Arc;

use serde_json::json;
use standby_api::reasons::EventReason;
use standby_core::Micros;
use standby_operator_core::limits::SERVICE_UPDATE_MS;
use standby_operator_core::model::{
    BackupFacts, Event, HostWithoutRelay, RelayAbsence, RelayHosts, cluster_facts,
};
use standby_operator_core::reconciler::background::{
    Batch, Schedule, Urgency, WriteError, WriteResult,
};
use standby_operator_core::reconciler::limits::{CACHE_LAG_MS, REAPPLY_DRIFT_MIN_MS, RETRY_MIN_MS};
use standby_operator_core::reconciler::{Effect, Round};

use super::driver::Driver;
use crate::simulation::operator::{Services, resource};
use crate::support::{GroupExt, ObservationExt, damaged, healthy_view, observed_with_group};

const ALL: [&str; 5] = ["Forwarding", "NodeNames", "Relay", "Groups", "Backups"];

fn with_every_lane() -> Driver {
    with_relay(&json!({}))
}

fn spec_with_relay(relay: &serde_json::Value) -> serde_json::Value {
    json!({"storage": {"size": "1Gi"}, "relay": relay, "replicaGroups": [{"name": "eu"}],
        "backup": {"store": {"url": "s3://backups", "credentialsSecret": {"name": "keys"}}}})
}

fn with_relay(relay: &serde_json::Value) -> Driver {
    let mut driver = Driver::without_spec();
    let object = resource("c0ffee", &spec_with_relay(relay));
    driver.load(&object, None);
    let cluster = driver
        .operator
        .reconciler
        .spec()
        .cluster()
        .expect("a valid spec");
    let facts = cluster_facts(cluster, &object);
    let world = &mut driver.world;
    (world.cluster.groups, world.cluster.relay) = (facts.groups, facts.relay);
    driver
}

fn schedule(driver: &mut Driver, modified: &'static [&'static str]) -> Schedule {
    let round = Round {
        observation: driver.world.clone(),
        plan: driver.world.first_plan(driver.operator.now),
    };
    let cached = Services { modified };
    let facts = BackupFacts::default();
    let moment = driver.operator.moment();
    (driver.operator.reconciler).schedule_background(&round, Vec::new(), &cached, facts, moment)
}

fn lanes(schedule: &Schedule) -> Vec<String> {
    let name = |batch: &Batch| match batch {
        Batch::Route(batch) => format!("{:?}", batch.route),
        Batch::Groups(_) => "Groups".into(),
        Batch::Backups(_) => "Backups".into(),
    };
    schedule.batches.iter().map(name).collect()
}

/// Ends every write of `batches` with `result`, and returns the Events.
fn finish(driver: &mut Driver, batches: Vec<Batch>, result: &WriteResult) -> Vec<Event> {
    let finish = |batch| driver.operator.finish_batch(batch, result);
    batches.into_iter().flat_map(finish).collect()
}

#[test]
fn a_running_batch_blocks_only_its_own_lane() {
    for (at, lane) in ALL.into_iter().enumerate() {
        let driver = &mut with_every_lane();
        let mut first = schedule(driver, &[]);
        assert_eq!(lanes(&first), ALL);
        finish(
            driver,
            vec![first.batches.remove(at)],
            &Err(WriteError::Transient),
        );
        driver.operator.advance(RETRY_MIN_MS);
        assert_eq!(lanes(&schedule(driver, &[])), [lane]);
    }
}

#[test]
fn changed_inherited_metadata_rewrites_routes_and_groups_at_once() {
    let driver = &mut with_every_lane();
    let first = schedule(driver, &[]).batches;
    finish(driver, first, &Ok(()));
    let mut spec = spec_with_relay(&json!({}));
    spec["inheritedMetadata"] = json!({"labels": {"team": "shop"}});
    driver.load(&resource("c0ffee", &spec), None);
    let mut written = lanes(&schedule(driver, &[]));
    written.dedup();
    assert_eq!(written, ALL[..4]);
}

#[test]
fn the_fallback_moves_urgently_while_the_objects_of_the_relay_are_still_being_applied() {
    let driver = &mut with_relay(&json!({"mode": "Sidecar"}));
    for (address, urgency) in [
        ("10.0.0.8", Urgency::Takeover),
        ("10.0.0.9", Urgency::Failover),
    ] {
        let primary = driver.world.nodes.get_mut("db-1").unwrap();
        primary.pod.as_mut().unwrap().ip = Some(address.into());
        let mut batches = schedule(driver, &[]).batches;
        batches.retain(|batch| matches!(batch, Batch::Route(batch) if batch.urgency == urgency));
        let [Batch::Route(batch)] = &batches[..] else {
            panic!("no single batch has {urgency:?}");
        };
        assert!(batch.objects.is_none() && json!(batch.slices).to_string().contains(address));
        finish(driver, batches, &Ok(()));
    }
    assert!(schedule(driver, &[]).batches.is_empty());
}

#[test]
fn relay_ready_waits_until_the_fallback_has_left_the_service() {
    let is_ready = |schedule: &Schedule| {
        let mut conditions = schedule.status.conditions.iter();
        conditions.any(|condition| condition.type_ == "RelayReady" && condition.status == "True")
    };
    let driver = &mut with_relay(&json!({"fallback": "Direct"}));
    let starting = HostWithoutRelay {
        absence: RelayAbsence::Pending,
        name: "a".into(),
    };
    driver.world.cluster.relay.as_mut().unwrap().uncovered = Some(vec![starting]);
    let batches = schedule(driver, &[]).batches;
    finish(driver, batches, &Ok(()));

    let relay = driver.world.cluster.relay.as_mut().unwrap();
    relay.uncovered = Some(Vec::new());
    relay.hosts = Some(RelayHosts {
        desired: 1,
        ready: 1,
        updated: 1,
        isolated: 0,
    });
    let removal = schedule(driver, &[]);
    assert!(!is_ready(&removal));
    driver.operator.advance(2 * SERVICE_UPDATE_MS);
    assert!(!is_ready(&schedule(driver, &[])));

    finish(driver, removal.batches, &Ok(()));
    let written = schedule(driver, &[]);
    assert!(!is_ready(&written));
    assert!(written.deferred.unwrap() <= Micros::from_millis(SERVICE_UPDATE_MS));
    driver.operator.advance(SERVICE_UPDATE_MS);
    assert!(is_ready(&schedule(driver, &[])));
}

#[test]
fn a_refusal_is_emitted_once_shown_in_the_status_and_retried_after_a_backoff() {
    let driver = &mut with_every_lane();
    let event = Event::new(EventReason::ObjectRefused, "over quota".to_owned());
    let batches = schedule(driver, &[]).batches;
    assert_eq!(
        finish(driver, batches, &Err(WriteError::Refused(event.clone()))),
        [event]
    );
    let waiting = schedule(driver, &[]);
    assert!(waiting.batches.is_empty());
    assert_eq!(
        waiting.deferred,
        Some(Micros::from_millis(RETRY_MIN_MS + 1))
    );
    // `BackedUp` changes only once the trouble has lasted.
    driver.operator.advance(120_000);
    let retry = schedule(driver, &[]);
    for kind in ["ServiceRefused", "RelayReady", "GroupsInSync", "BackedUp"] {
        let found = retry
            .status
            .conditions
            .iter()
            .find(|condition| condition.type_ == kind);
        assert!(found.unwrap().message.contains("over quota"), "{found:?}");
    }
    assert_eq!(lanes(&retry), ALL);
    finish(driver, retry.batches, &Ok(()));
    assert!(
        !json!(schedule(driver, &[]).status)
            .to_string()
            .contains("over quota")
    );
}

#[test]
fn a_write_is_repeated_only_once_the_caches_should_show_it() {
    let driver = &mut with_every_lane();
    let modified = &["db-ha", "db-eu-ro"];
    let batches = schedule(driver, &[]).batches;
    finish(driver, batches, &Ok(()));
    assert!(schedule(driver, modified).batches.is_empty());
    driver.operator.advance(CACHE_LAG_MS + 1);
    assert_eq!(lanes(&schedule(driver, modified)), ["Backups"]);
    driver.operator.advance(REAPPLY_DRIFT_MIN_MS);
    assert_eq!(lanes(&schedule(driver, modified)), ["Forwarding", "Groups"]);
}

#[test]
fn a_pause_stops_every_lane() {
    let driver = &mut with_every_lane();
    driver.world.cluster.requests.paused = true;
    assert!(schedule(driver, &[]).batches.is_empty());
}

/// Runs a pass in which every write is refused. Returns its round, its status, and whether it deletes.
fn refused_pass(driver: &mut Driver) -> (Arc<Round>, String, bool) {
    for facts in driver.world.nodes.values_mut() {
        facts.report.as_mut().expect("a report").at = driver.operator.now;
    }
    driver.start();
    if matches!(driver.effects.last(), Some(Effect::ReadView(_))) {
        driver.view_read(&healthy_view(), "41");
    }
    let round = driver.round();
    let actions = driver.offered.take().expect("actions");
    let deletes = actions
        .iter()
        .any(|planned| planned.action.to_string().starts_with("delete"));
    let facts = BackupFacts::default();
    let moment = driver.operator.moment();
    let schedule = (driver.operator.reconciler).schedule_background(
        &round,
        actions,
        &Services::default(),
        facts,
        moment,
    );
    let event = Event::new(EventReason::ObjectRefused, "denied".to_owned());
    finish(driver, schedule.batches, &Err(WriteError::Refused(event)));
    (round, json!(schedule.status).to_string(), deletes)
}

#[test]
fn a_refused_check_of_a_group_is_repeated_slowly_and_its_member_keeps_serving() {
    for is_rebuild in [false, true] {
        let driver = &mut Driver::steady();
        let mut world = observed_with_group();
        if is_rebuild {
            world.member_report(3).storage.scrub = Some(damaged("d1"));
            for facts in world.nodes.values_mut() {
                let report = facts.report.as_mut().expect("a report");
                report.storage.scrub.get_or_insert_default().answered = vec!["repair-d1".into()];
            }
        } else {
            world.cluster.groups[0].desired.built_from = "refused".into();
        }
        world.nodes.append(&mut world.replicas);
        driver.world = world;
        let (round, _, deletes) = refused_pass(driver);
        assert!(deletes, "{}", round.plan);
        for (after_ms, is_checked) in [(1_000, false), (1_000, false), (28_000, true)] {
            driver.operator.advance(after_ms);
            let (round, status, deletes) = refused_pass(driver);
            assert_eq!(deletes, is_checked, "{}", round.plan);
            assert!(status.contains("denied"), "{status}");
            assert_eq!(status.contains("RepairBlocked"), is_rebuild, "{status}");
            assert!(
                is_rebuild
                    || round.plan.groups[0]
                        .members
                        .iter()
                        .all(|member| member.serving)
            );
        }
    }
}
