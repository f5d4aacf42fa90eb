use super::*;
use crate::spec::validate::{Settings, validate};

const EVERY: Micros = Micros::from_millis(600_000);
const IN_SYNC: [Option<bool>; 3] = [Some(true); 3];

fn cluster() -> ValidatedCluster {
    let object = serde_json::from_value(serde_json::json!({
        "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee", "generation": 1},
        "spec": {"storage": {"size": "1Gi"}}
    }));
    let settings = Settings {
        node_image: "node:1".into(),
        ..Settings::default()
    };
    validate(&object.expect("a cluster"), &settings, None).expect("a valid cluster")
}

fn at(millis: u64) -> Micros {
    Micros::from_millis(millis)
}

fn schedule(rejected: bool) -> (ApplySchedule, Arc<ValidatedCluster>) {
    let mut schedule = ApplySchedule::default();
    let cluster = Arc::new(cluster());
    assert!(schedule.is_due(&cluster, &[None; 3], EVERY, at(0)));
    schedule.record_apply(cluster.clone(), rejected, at(0));
    (schedule, cluster)
}

#[test]
fn stable_objects_are_applied_periodically_and_on_spec_change() {
    let (mut schedule, cluster) = schedule(false);
    assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(599_999)));
    assert!(schedule.is_due(&cluster, &IN_SYNC, EVERY, at(600_000)));
    let mut other = (*cluster).clone();
    other.generation += 1;
    assert!(schedule.is_due(&Arc::new(other), &IN_SYNC, EVERY, at(1)));
}

#[test]
fn deleted_service_is_recreated_at_once_then_with_a_delay() {
    let (mut schedule, cluster) = schedule(false);
    assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(1_000)));
    let gone = [None, Some(true), Some(true)];
    for millis in [60_000, 60_000 + REAPPLY_DRIFT_MIN_MS] {
        assert!(schedule.is_due(&cluster, &gone, EVERY, at(millis)));
        schedule.record_apply(cluster.clone(), false, at(millis));
        // Either the cache is stale or the Service was deleted again.
        assert!(!schedule.is_due(&cluster, &gone, EVERY, at(millis + 1)));
        assert_eq!(
            schedule.wait(at(millis + 1)),
            Some(at(REAPPLY_DRIFT_MIN_MS))
        );
    }
}

#[test]
fn contested_service_is_reapplied_with_backoff() {
    let (mut schedule, cluster) = schedule(false);
    let changed = [Some(false), Some(true), Some(true)];
    let mut now = at(0);
    let mut delays = Vec::new();
    for _ in 0..12 {
        // The Service is correct at first and is modified again shortly afterward.
        assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
        now = now.plus(at(100));
        if !schedule.is_due(&cluster, &changed, EVERY, now) {
            let backoff = schedule.wait(now).expect("the apply is deferred");
            delays.push(backoff.as_millis());
            now = now.plus(backoff);
            assert!(schedule.is_due(&cluster, &changed, EVERY, now));
        }
        schedule.record_apply(cluster.clone(), false, now);
    }
    assert!(delays.is_sorted(), "{delays:?}");
    assert!(
        delays[delays.len() - 1] > 10 * REAPPLY_DRIFT_MIN_MS,
        "{delays:?}"
    );
}

#[test]
fn forbidden_service_cache_does_not_trigger_applies() {
    let (mut schedule, cluster) = schedule(false);
    assert!(!schedule.is_due(&cluster, &[None; 3], EVERY, at(599_999)));
}

#[test]
fn rejected_objects_are_retried_with_backoff() {
    let (mut schedule, cluster) = schedule(true);
    let mut now = at(0);
    let mut delays = Vec::new();
    for _ in 0..12 {
        assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
        let backoff = schedule.wait(now).expect("the apply is deferred");
        delays.push(backoff.as_millis() - 1);
        now = now.plus(backoff);
        assert!(schedule.is_due(&cluster, &IN_SYNC, EVERY, now));
        schedule.record_apply(cluster.clone(), true, now);
    }
    assert_eq!(
        delays[..3],
        [RETRY_MIN_MS, 2 * RETRY_MIN_MS, 4 * RETRY_MIN_MS]
    );
    assert_eq!(delays[11], EVERY.as_millis() / REAPPLY_BACKOFF_DIVISOR);
}

#[test]
fn a_changed_secret_is_repaired_within_seconds_beside_a_rejection() {
    let (mut schedule, cluster) = schedule(true);
    schedule.observe_versions(Some(1));
    for _ in 0..20 {
        schedule.record_apply(cluster.clone(), true, at(0));
    }
    assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(5_000)));
    schedule.observe_versions(Some(2));
    assert!(schedule.is_due(&cluster, &IN_SYNC, EVERY, at(5_000)));
}

#[test]
fn a_secret_that_keeps_changing_is_paced_and_is_no_contested_service() {
    let (mut schedule, cluster) = schedule(false);
    for version in 0..20 {
        schedule.observe_versions(Some(version));
        schedule.begin_apply();
        schedule.record_apply(cluster.clone(), false, at(0));
    }
    schedule.observe_versions(Some(20));
    assert!(!schedule.is_contested());
    assert!(!schedule.is_due(&cluster, &IN_SYNC, EVERY, at(59_000)));
}
