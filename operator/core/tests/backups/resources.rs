//! Validation of `spec.backup` and `spec.bootstrap`, and the objects that are built from them.

use serde_json::{Value, json};
use standby_core::lineage::Origin;
use standby_operator_core::resources::backup::{self, TaskObjects};
use standby_operator_core::resources::{network_policy, pod};
use standby_operator_core::spec::validate::{ValidatedCluster, validate, validate_for_failover};

use super::{START, resource, settings, store, time};

fn validated(spec: Value) -> ValidatedCluster {
    validate(&resource(spec), &settings(), None).expect("a valid spec")
}

fn archiver(store: &Value) -> TaskObjects {
    let cluster = validated(json!({"backup": {"store": store}}));
    let archive = cluster.backups.archive.as_ref().expect("a backup");
    backup::archiver(&cluster, archive, Some("old"), &Origin::default())
}

fn restore(bootstrap: &Value) -> TaskObjects {
    let cluster = validated(json!({"bootstrap": bootstrap}));
    let bootstrap = cluster.backups.bootstrap.as_ref().expect("a bootstrap");
    backup::restore(&cluster, bootstrap, "pvc-1").expect("a source")
}

fn arguments(objects: &TaskObjects) -> String {
    let spec = objects.pod.spec.as_ref().expect("a spec");
    spec.containers[0]
        .args
        .as_ref()
        .expect("arguments")
        .join(" ")
}

#[test]
fn mistakes_name_their_field() {
    let backup = |field: &str, value: Value| json!({"backup": {"store": store(), field: value}});
    let at = |url: &str| backup("store", json!({"url": url, "workloadIdentity": {}}));
    let restore = |field: &str, value: Value| json!({"bootstrap": {"restore": {"store": store(), field: value}}});
    let etcd = |url: &str| json!({"bootstrap": {"etcd": {"endpoints": [url]}}});
    let on = |url: &str, claim: &str| {
        backup("store", json!({"url": url, "volume": {"claimName": claim}}))
    };
    let with_cloud =
        json!({"url": "file:///", "volume": {"claimName": "b"}, "workloadIdentity": {}});
    for (spec, expected) in [
        (on("file:///a/../b", "b"), "store.url must be file:///"),
        (on("s3://bucket", "b"), "store.url must be file:///"),
        (on("file:///", "db-1"), "claimName must be a PVC of its own"),
        (
            on("file:///", "db-eu-2"),
            "claimName must be a PVC of its own",
        ),
        (
            backup("store", with_cloud),
            "workloadIdentity does not apply",
        ),
        (etcd("http://root:password@a:1"), "must not contain @"),
        (etcd("http://a:65536"), "etcd.endpoints must be http"),
        (etcd("http://fd00::1:2379"), "etcd.endpoints must be http"),
        (at("file:///tmp"), "spec.backup.store.url must be s3://"),
        (at("s3://bucket/../other"), "spec.backup.store.url must be"),
        (at("s3://key:password@bucket"), "url must not contain @"),
        (backup("store", json!({"url": "s3://b"})), "exactly one of"),
        (
            backup(
                "store",
                json!({"url": "s3://b", "workloadIdentity": {}, "requireEncryption": true}),
            ),
            "requireEncryption needs encryptionSecret",
        ),
        (
            backup(
                "store",
                json!({"url": "gs://b", "workloadIdentity": {}, "addressing": "Path"}),
            ),
            "addressing needs an s3:// URL",
        ),
        (backup("archiveInterval", json!("0s")), "between 1s and 1h"),
        (backup("retention", json!("30")), "such as 30d"),
        (
            backup("base", json!({"schedule": "0 0 30 2 *"})),
            "base.schedule",
        ),
        (
            backup("verify", json!({"timeZone": "Mars"})),
            "verify.timeZone",
        ),
        (json!({"bootstrap": {}}), "spec.bootstrap needs exactly one"),
        (restore("name", json!("../db")), "restore.name must be"),
        (restore("target", json!({"time": "today"})), "RFC 3339"),
        (
            restore("target", json!({"tid": "0x1"})),
            "needs spec.interface: Zeo",
        ),
    ] {
        let error = validate(&resource(spec), &settings(), None).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!error.contains("password"), "{error}");
    }
}

#[test]
fn schedule_follows_its_time_zone() {
    let base = json!({"schedule": "0 2 * * *", "timeZone": "Europe/Berlin"});
    let cluster = validated(json!({"backup": {"store": store(), "base": base}}));
    let due = cluster.backups.archive.unwrap().base.last_due(time(START));
    assert_eq!(due, Some(time("2026-12-01T01:00:00Z")));
}

#[test]
fn nodes_do_not_change_but_their_policy_opens_the_feed() {
    let plain = validated(json!({}));
    let bootstrap = json!({"restore": {"store": store()}});
    let backed_up = validated(json!({"backup": {"store": store()}, "bootstrap": bootstrap}));
    assert_eq!(pod::pod(&backed_up, "db-1"), pod::pod(&plain, "db-1"));
    let opens_feed = |cluster: &ValidatedCluster| {
        let policy = json!(network_policy::network_policy(cluster));
        policy.to_string().contains("2383")
    };
    assert!(opens_feed(&backed_up) && !opens_feed(&plain));
}

#[test]
fn archiver_gets_the_store_and_no_access_to_kubernetes() {
    let objects = archiver(&store());
    assert_eq!(
        arguments(&objects),
        "archive --interface=etcd --log-format=json --url=s3://backups/standby/shop/db \
         --credentials-dir=/etc/standby/credentials --cluster-id=c0ffee --interval=10s \
         --retention=604800s --keep-verified --restored-from=old --tls-dir=/etc/standby/tls \
         --site-dir=/etc/standby/site"
    );
    let pod = json!(objects.pod);
    assert_eq!(pod["spec"]["automountServiceAccountToken"], false);
    assert_eq!(pod["spec"]["securityContext"]["runAsNonRoot"], true);
    let labels = &pod["metadata"]["labels"];
    assert_eq!(labels["app.kubernetes.io/component"], "backup");
    assert_eq!(labels.get("standby.dev/instance"), None);
    assert_eq!(objects.account, None);
}

#[test]
fn existing_account_and_encryption_header_reach_the_pod() {
    let objects = archiver(&json!({
        "url": "s3://bucket", "workloadIdentity": {"serviceAccountName": "from-eksctl"},
        "serverSideEncryption": "aws:kms", "kmsKeyId": "alias/backups",
    }));
    assert!(objects.account.is_none());
    let spec = &json!(objects.pod)["spec"];
    assert_eq!(spec["serviceAccountName"], "from-eksctl");
    let args = spec["containers"][0]["args"].to_string();
    assert!(
        args.contains("--server-side-encryption=aws:kms")
            && args.contains("--kms-key-id=alias/backups"),
        "{args}"
    );
}

#[test]
fn workload_identity_gets_an_account_whose_change_recreates_the_pod() {
    let with_client = |url: &str, id: &str| {
        archiver(&json!({"url": url, "workloadIdentity": {
            "serviceAccountAnnotations": {"example.org/client-id": id},
            "podLabels": {"azure.workload.identity/use": "true"},
        }}))
    };
    for url in ["s3://bucket", "gs://bucket", "az://container"] {
        let objects = with_client(url, "a");
        let pod = json!(objects.pod);
        let account = json!(objects.account);
        assert_eq!(
            pod["spec"]["serviceAccountName"],
            account["metadata"]["name"]
        );
        assert_eq!(
            pod["metadata"]["labels"]["azure.workload.identity/use"],
            "true"
        );
        assert_eq!(
            account["metadata"]["annotations"]["example.org/client-id"],
            "a"
        );
        let expected = format!("--url={url}/shop/db --workload-identity --cluster-id");
        assert!(arguments(&objects).contains(&expected));
        assert_ne!(objects.built_from(), with_client(url, "b").built_from());
    }
}

#[test]
fn restore_reads_the_source_and_spares_a_used_volume() {
    let objects = restore(&json!({"restore": {
        "store": store(), "name": "orders", "clusterId": "old", "target": {"revision": 7},
    }}));
    assert_eq!(
        arguments(&objects),
        "restore --interface=etcd --log-format=json --url=s3://backups/standby/shop/orders \
         --credentials-dir=/etc/standby/credentials --source-cluster-id=old --revision=7 \
         --revisions=jump --name=db-1 --cluster-id=c0ffee --if-empty --data-dir=/var/lib/standby \
         --termination-log=/dev/termination-log"
    );
}

#[test]
fn kubelet_does_not_expand_variables_in_a_path() {
    let objects = restore(&json!({"etcdSnapshot": {"store": store(), "path": "$(HOME).db"}}));
    let arguments = arguments(&objects);
    assert!(arguments.contains("--url=s3://backups/standby --"));
    assert!(arguments.contains("--etcd-snapshot=$$(HOME).db --quota-backend-bytes=half-disk"));
}

#[test]
fn store_options_and_the_verification_class_reach_their_pods() {
    let mut store = store();
    store["addressing"] = json!("VirtualHosted");
    store["encryptionSecret"] = json!({"name": "keys"});
    store["requireEncryption"] = json!(true);
    let verify = json!({"storageClassName": "scratch"});
    let cluster = validated(json!({"backup": {"store": store, "verify": verify}}));
    let archive = cluster.backups.archive.as_ref().unwrap();
    let verification = backup::verification(&cluster, archive, time(START), 99 << 30);
    let pod = json!(verification.pod).to_string();
    assert!(pod.contains(r#""storageClassName":"scratch""#), "{pod}");
    assert!(pod.contains(r#""storage":"99Gi""#), "{pod}");
    for (objects, reads) in [
        (archiver(&store), false),
        (verification, true),
        (restore(&json!({"restore": {"store": store}})), true),
    ] {
        let arguments = arguments(&objects);
        assert!(arguments.contains("--addressing=virtual-hosted"));
        assert_eq!(arguments.contains("--require-encryption"), reads);
    }
}

#[test]
fn only_an_explicit_false_lets_a_restore_read_unencrypted_objects() {
    for required in [Value::Null, json!(false)] {
        let mut store = store();
        store["encryptionSecret"] = json!({"name": "keys"});
        store["requireEncryption"] = required.clone();
        let cluster = validated(json!({"backup": {"store": store}}));
        let archive = cluster.backups.archive.as_ref().unwrap();
        for objects in [
            backup::verification(&cluster, archive, time(START), 1 << 30),
            backup::restore_archive(&cluster, archive, "old", true, "pvc-1"),
            restore(&json!({"restore": {"store": store}})),
            restore(&json!({"etcdSnapshot": {"store": store, "path": "etcd.db"}})),
        ] {
            let pod = json!(objects.pod).to_string();
            let off = r#"{"name":"STANDBY_REQUIRE_ENCRYPTION","value":"false"}"#;
            assert_eq!(pod.contains(off), required == false, "{pod}");
            assert!(!pod.contains("--require-encryption"), "{pod}");
        }
    }
}

#[test]
fn volume_is_mounted_in_every_pod_that_uses_the_store() {
    for (url, expected) in [
        ("file:///", "file:///shop/db"),
        ("file:///a/", "file:///a/shop/db"),
    ] {
        let store = json!({"url": url, "volume": {"claimName": "db-backups"}});
        let cluster = validated(json!({"backup": {"store": store}}));
        let archive = cluster.backups.archive.as_ref().unwrap();
        for objects in [
            archiver(&store),
            backup::verification(&cluster, archive, time(START), 1 << 30),
            backup::restore_archive(&cluster, archive, "old", true, "pvc-1"),
            restore(&json!({"restore": {"store": store}})),
        ] {
            let flags = format!("--url={expected} --volume-dir=/mnt/backups ");
            assert!(arguments(&objects).contains(&flags));
            assert_eq!(objects.store_claim(), Some("db-backups"));
        }
        let location = backup::location(&cluster, &archive.store);
        assert_eq!(location, format!("{expected} on PVC db-backups"));
    }
    assert_eq!(archiver(&store()).store_claim(), None);
}

#[test]
fn restore_on_creation_uses_the_account_that_the_store_trusts() {
    let store = json!({"url": "s3://bucket", "workloadIdentity": {}});
    let cluster = validated(json!({"backup": {"store": store}}));
    let archive = cluster.backups.archive.as_ref().unwrap();
    let objects = backup::restore_archive(&cluster, archive, "old", true, "pvc-1");
    assert_eq!(objects.account, archiver(&store).account);
    assert_eq!(
        json!(objects.pod)["spec"]["serviceAccountName"],
        "db-backup"
    );
}

#[test]
fn invalid_spec_still_forbids_an_empty_start() {
    let backup = json!({"store": store(), "onCreate": "RestoreIfPresent", "retention": "7"});
    let salvaged =
        validate_for_failover(&resource(json!({"backup": backup})), &settings(), None, 1);
    assert!(salvaged.unwrap().backups.on_create.is_some());
}

#[test]
fn restore_gets_no_format_level_that_would_make_0_9_0_write_tables() {
    let bootstrap = json!({"restore": {"store": store()}});
    let cluster = validated(json!({"bootstrap": bootstrap, "formatLevel": 1}));
    let bootstrap = cluster.backups.bootstrap.as_ref().expect("a bootstrap");
    let objects = backup::restore(&cluster, bootstrap, "pvc-1").expect("a source");
    let spec = objects.pod.spec.expect("a spec");
    let mut env = spec.containers[0].env.iter().flatten();
    assert!(env.all(|variable| variable.name != "STANDBY_FORMAT_LEVEL"));
}
