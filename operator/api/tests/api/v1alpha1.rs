//! The constructors agree with the API's defaults, and the frozen types with the current ones.

#![allow(deprecated, reason = "the frozen types are a subject")]

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::CustomResourceExt;
use serde_json::{from_value, json};
use standby_api::v1alpha1::{
    Backup, Bootstrap, ClientCaSecret, EtcdAuth, EtcdSnapshot, PasswordSecret, ReplicaGroup,
    Restore, StandbyCluster, StandbyClusterSpec, Storage, Store,
};

#[test]
fn constructors_give_the_defaults_of_a_minimal_manifest() {
    let store = Store::with_credentials("s3://b", "s3");
    let mut spec = StandbyClusterSpec::new(Storage::new(Quantity("2Gi".into())));
    spec.backup = Some(Box::new(Backup::new(store.clone())));
    spec.bootstrap = Some(Box::new(Bootstrap::from_restore(Restore::new(
        store.clone(),
    ))));
    spec.replica_groups.push(ReplicaGroup::new("east"));
    spec.etcd.auth = Some(EtcdAuth::new(PasswordSecret::new("root")));
    let snapshot = Bootstrap::from_etcd_snapshot(EtcdSnapshot::new(store, "etcd.db"));

    let store = json!({"url": "s3://b", "credentialsSecret": {"name": "s3"}});
    let manifest = json!({
        "storage": {"size": "2Gi"},
        "backup": {"store": store},
        "bootstrap": {"restore": {"store": store}},
        "replicaGroups": [{"name": "east"}],
        "etcd": {"auth": {"rootPasswordSecret": {"name": "root"}}},
    });
    assert_eq!(spec, from_value(manifest).unwrap());
    let manifest = json!({"etcdSnapshot": {"store": store, "path": "etcd.db"}});
    assert_eq!(snapshot, from_value(manifest).unwrap());
    assert_eq!(
        ClientCaSecret::new("ca"),
        from_value(json!({"name": "ca"})).unwrap()
    );
}

#[test]
fn the_frozen_resource_has_the_current_definition_and_converts_without_loss() {
    assert_eq!(standby_api::StandbyCluster::crd(), StandbyCluster::crd());
    let sample = include_str!("../../../../docs/samples/full.yaml");
    let frozen: standby_api::StandbyCluster = serde_yaml::from_str(sample).unwrap();
    assert_eq!(
        frozen,
        from_value(json!(StandbyCluster::from(&frozen))).unwrap()
    );
}

#[test]
fn the_wave_is_a_part_of_maintenance_in_manifests() {
    let manifest = |wave| json!({"storage": {"size": "2Gi"}, "maintenance": {"wave": wave}});
    let spec: StandbyClusterSpec = from_value(manifest(json!(2))).unwrap();
    assert_eq!(spec.maintenance_wave, Some(2));
    let cluster = json!(StandbyCluster::new("db", spec));
    assert_eq!(cluster["spec"]["maintenance"], json!({"wave": 2}));
    assert!(from_value::<StandbyClusterSpec>(manifest(json!("two"))).is_err());
}
