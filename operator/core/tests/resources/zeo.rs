//! The objects of a ZEO cluster, and the validation of `spec.zeo`.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use standby_api::Interface;
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::service::{self, Access};
use standby_operator_core::resources::{network_policy, pod};
use standby_operator_core::spec::validate::{ValidatedCluster, validate, validate_for_failover};

use super::objects::{assert_yaml, built_from, resource, settings, targets, valid};

fn spec(zeo: &Value) -> Value {
    json!({ "interface": "Zeo", "storage": { "size": "1Gi" }, "zeo": zeo })
}

fn zeo_flags(cluster: &ValidatedCluster) -> Vec<String> {
    let mut pod = pod::pod(cluster, "db-1").spec.expect("a spec");
    let mut flags = pod.containers.remove(0).args.expect("arguments");
    flags.retain(|flag| flag.starts_with("--zeo-"));
    flags
}

#[test]
fn objects_of_a_zeo_cluster() {
    let cluster = valid(&json!({
        "interface": "Zeo",
        "storage": { "size": "1Gi" },
        "resources": { "limits": { "memory": "1Gi" } },
        "networkPolicy": { "clientsFrom": [{ "podLabels": { "app": "plone" } }] },
    }));
    assert_yaml("zeo_pod", &pod::pod(&cluster, "db-1"));
    assert_yaml(
        "zeo_network_policy",
        &network_policy::network_policy(&cluster),
    );
    assert_yaml(
        "zeo_services",
        &Access::ALL.map(|access| service::service(&cluster, access)),
    );
    let [_, primary, _] = targets();
    let slices = [
        endpoint_slice::read_write(&cluster, Family::V4, Some(&primary)),
        endpoint_slice::read(&cluster, Access::ReadOnly, Family::V4, &targets()),
        endpoint_slice::read(&cluster, Access::Read, Family::V4, &targets()),
    ];
    let ports = slices.map(|slice| slice.ports.expect("ports")[0].port);
    assert_eq!(ports, [8100, 8101, 8101].map(Some));
}

#[test]
fn every_setting_becomes_a_flag() {
    let cluster = valid(&spec(&json!({
        "encoding": "Msgpack",
        "storageName": "main",
        "transactionTimeout": "1m30.5s",
        "recovery": "Fast",
        "mergeBTrees": false,
        "pack": { "schedule": " 0  3 * * SAT", "keepDays": 0, "garbageCollection": false },
    })));
    let expected = [
        "--zeo-encoding=msgpack",
        "--zeo-recovery=fast",
        "--zeo-pack-gc=false",
        "--zeo-storage=main",
        "--zeo-transaction-timeout=91s",
        "--zeo-merge-btrees=false",
        "--zeo-pack-schedule=0 3 * * SAT",
        "--zeo-pack-keep-days=0",
    ];
    assert_eq!(zeo_flags(&cluster), expected);
}

#[test]
fn pods_restart_only_for_a_setting_that_changes_their_flags() {
    let hash = |zeo: &Value| built_from(&valid(&spec(zeo)));
    let plain = hash(&Value::Null);
    let etcd = built_from(&valid(&json!({ "storage": { "size": "1Gi" } })));
    let mut seen = BTreeSet::from([plain.clone(), etcd]);
    assert_eq!(seen.len(), 2);
    for changed in [
        json!({ "encoding": "Msgpack" }),
        json!({ "storageName": "main" }),
        json!({ "transactionTimeout": "30s" }),
        json!({ "recovery": "Fast" }),
        json!({ "pack": { "garbageCollection": false } }),
        json!({ "pack": { "allowDanglingReferences": true } }),
        json!({ "pack": { "schedule": "@weekly" } }),
        json!({ "pack": { "schedule": "0 3 29 2 *" } }),
        json!({ "pack": { "schedule": "@weekly", "keepDays": 1 } }),
    ] {
        assert!(seen.insert(hash(&changed)), "{changed} restarts no pod");
    }
    for same in [
        json!({}),
        json!({ "transactionTimeout": "5m" }),
        json!({ "mergeBTrees": true }),
        json!({ "pack": { "keepDays": 1 } }),
    ] {
        assert_eq!(hash(&same), plain, "{same} restarts pods");
    }
}

#[test]
fn validation_names_the_field_and_its_value() {
    for (zeo, field, value) in [
        (json!({ "storageName": "a b" }), "storageName", "\"a b\""),
        (json!({ "storageName": "" }), "storageName", "\"\""),
        (
            json!({ "transactionTimeout": "30" }),
            "transactionTimeout",
            "\"30\"",
        ),
        (
            json!({ "transactionTimeout": "0s" }),
            "transactionTimeout",
            "\"0s\"",
        ),
        (
            json!({ "transactionTimeout": "25h" }),
            "transactionTimeout",
            "\"25h\"",
        ),
        (
            json!({ "pack": { "schedule": "0 25 * * *" } }),
            "pack.schedule",
            "\"0 25 * * *\"",
        ),
        (
            json!({ "pack": { "schedule": "@reboot" } }),
            "pack.schedule",
            "\"@reboot\"",
        ),
        (
            json!({ "pack": { "schedule": "0 3 30 2 *" } }),
            "pack.schedule",
            "\"0 3 30 2 *\"",
        ),
        (json!({ "pack": { "keepDays": -1 } }), "pack.keepDays", "-1"),
    ] {
        let error = validate(&resource("db", &spec(&zeo)), &settings(), None);
        let error = error.expect_err("the spec is invalid").to_string();
        assert!(
            error.starts_with(&format!("spec.zeo.{field} must")),
            "{error}"
        );
        assert!(error.contains(&format!("was {value}")), "{error}");
    }
}

#[test]
fn settings_of_the_other_interface_are_invalid() {
    let mut zeo = spec(&Value::Null);
    zeo["etcd"] = json!({ "autoCompactionRetentionMs": 0 });
    let etcd = json!({ "storage": { "size": "1Gi" }, "zeo": {} });
    for (spec, expected) in [
        (zeo, "spec.etcd needs spec.interface: Etcd, was Zeo"),
        (etcd, "spec.zeo needs spec.interface: Zeo, was Etcd"),
    ] {
        let error = validate(&resource("db", &spec), &settings(), None);
        assert_eq!(
            error.expect_err("the spec is invalid").to_string(),
            expected
        );
    }
}

#[test]
fn pod_from_an_invalid_spec_gets_no_invalid_flag_and_never_packs() {
    let zeo = json!({
        "storageName": "main",
        "transactionTimeout": "soon",
        "pack": { "schedule": "@daily", "keepDays": -1, "garbageCollection": false },
    });
    let salvaged = validate_for_failover(&resource("db", &spec(&zeo)), &settings(), None, 3);
    let expected = [
        "--zeo-encoding=pickle",
        "--zeo-recovery=full",
        "--zeo-pack-gc=false",
        "--zeo-storage=main",
    ];
    assert_eq!(zeo_flags(&salvaged.expect("a partial spec")), expected);
}

#[test]
fn read_write_service_reveals_the_interface() {
    for &interface in Interface::ALL {
        let cluster = valid(&json!({ "interface": interface, "storage": { "size": "1Gi" } }));
        let service = service::service(&cluster, Access::ReadWrite);
        assert_eq!(service::interface_of(&service), Some(interface));
    }
}
