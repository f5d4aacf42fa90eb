//! A new cluster with `spec.bootstrap` starts only on retained PVCs that began with the same request.

use serde_json::{Value, json};
use standby_api::StandbyCluster;
use standby_api::names::ANNOTATION_BOOTSTRAP;
use standby_core::ClusterId;
use standby_operator_core::resources::pvc::volume_claim;
use standby_operator_core::spec::validate::validate;
use standby_operator_core::status::after_refusal;

use super::{START, resource, settings, store, time};
use crate::simulation::operator::Operator;

fn restore_to(revision: u64) -> Value {
    json!({"bootstrap": {"restore": {"store": store(), "target": {"revision": revision}}}})
}

/// The annotation of the PVCs that a cluster with `spec` creates.
fn annotation(spec: Value) -> Option<String> {
    let cluster = validate(&resource(spec), &settings(), None).expect("a valid spec");
    let annotations = volume_claim(&cluster, "db-1", 0).metadata.annotations;
    annotations?.remove(ANNOTATION_BOOTSTRAP)
}

/// Loads `resource` over one retained PVC, and returns the ID with which the cluster may start.
fn load(
    operator: &mut Operator,
    resource: &StandbyCluster,
    annotation: Option<String>,
) -> Option<String> {
    operator.retained_pvcs = [("db-1".to_owned(), annotation)].into();
    operator.load_spec(resource, None, Some(&ClusterId("old".into())));
    Some(operator.reconciler.spec().cluster()?.id.to_string())
}

#[test]
fn only_volumes_of_the_same_request_are_adopted() {
    let mut other_credentials = restore_to(7);
    other_credentials["bootstrap"]["restore"]["store"]["credentialsSecret"]["name"] = json!("new");
    let mut invalid = restore_to(8);
    invalid["instances"] = json!(99);
    let snapshot = json!({"bootstrap": {"etcdSnapshot": {"store": store(), "path": "a.db"}}});
    let copy_with = |field: &str| json!({"bootstrap": {"etcd": {"endpoints": ["https://old:2379"], field: true}}});
    for (earlier, spec, is_adopted) in [
        (copy_with("follow"), copy_with("follow"), true),
        (copy_with("allowMissingWrites"), copy_with("follow"), false),
        (restore_to(7), restore_to(7), true),
        (restore_to(7), other_credentials, true),
        (restore_to(7), json!({"backup": {"store": store()}}), true),
        (restore_to(7), restore_to(8), false),
        (restore_to(7), invalid, false),
        (restore_to(7), snapshot, false),
        (json!({}), restore_to(7), false),
    ] {
        let case = format!("{spec} after {earlier}");
        let operator = &mut Operator::default();
        let id = load(operator, &resource(spec), annotation(earlier));
        assert_eq!(id.as_deref(), is_adopted.then_some("old"), "{case}");
    }
}

#[test]
fn refusal_is_in_the_status_and_both_remedies_work() {
    let mut resource = resource(restore_to(8));
    let mut operator = Operator::default();
    load(&mut operator, &resource, None);
    let refusal = operator.reconciler.spec().refusal().unwrap().to_owned();
    let status = after_refusal(&resource, &refusal, time(START));
    for expected in ["Restored False NotRestored", "Stalled True RestoreFailed"] {
        assert!(status.conditions.iter().any(|it| {
            format!("{} {} {}", it.type_, it.status, it.reason) == expected && it.message == refusal
        }));
    }
    resource.status = Some(status);
    assert_eq!(load(&mut Operator::default(), &resource, None), None);

    let (_, advised) = refusal.split_once("standby.dev/bootstrap=").unwrap();
    let advised = advised.split(';').next().map(String::from);
    let id = load(&mut operator.clone(), &resource, advised);
    assert_eq!(id.as_deref(), Some("old"));

    // With the old ID, the restored data would be archived into the old cluster's history.
    operator.retained_pvcs.clear();
    operator.load_spec(&resource, None, None);
    let spec = operator.reconciler.spec();
    assert_eq!(spec.cluster().unwrap().id.to_string(), "c0ffee");
    assert_eq!(spec.refusal(), None);
}

#[test]
fn cluster_that_an_earlier_release_has_started_goes_on() {
    let mut resource = resource(restore_to(7));
    resource.status.get_or_insert_default().epoch = Some(1);
    assert!(load(&mut Operator::default(), &resource, None).is_some());
}

#[test]
fn hash_on_retained_pvcs_never_changes() {
    assert_eq!(
        annotation(restore_to(7)).as_deref(),
        Some("c745a282ba539666")
    );
}
