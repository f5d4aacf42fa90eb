//! The kinds of change of the spec. `fields.txt` assigns every field of the CRD to one of them.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use self::Change::*;

/// No pod with this image, node selector value or storage class starts.
pub const BROKEN: &str = "broken";
/// The API server refuses pods with this image.
pub const REFUSED: &str = "refused";
/// This Secret does not exist until the administrator creates it.
pub const MISSING_SECRET: &str = "missing";
/// No bucket, Secret, `ConfigMap`, storage class or time zone has this name.
pub const MISTYPED: &str = "mistyped";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Settings that need new pods, which work.
    PodSettings,
    BrokenImage,
    RefusedPod,
    UnschedulablePod,
    MissingSecret,
    NoTolerations,
    MoreMemory,
    TooLittleMemory,
    HigherQuota,
    TooLowQuota,
    HigherTenantQuota,
    LargerVolumes,
    SmallerVolumes,
    GrowingVolumes,
    StorageClass,
    BrokenStorageClass,
    ScaleUp,
    ScaleDown,
    /// `Available` instead of `Strict`. A single node needs a second one to become `Strict`.
    Durability,
    TwoStandbys,
    ReplicaGroups,
    FailoverPolicy,
    Hibernation,
    Sites,
    /// Settings of other objects than the nodes' pods, and those that reach a running node.
    OtherObjects,
    /// The API server accepts it, but the operator does not.
    Invalid,
    /// The same, in a field that no pod depends on.
    MistypedTimeZone,
    MistypedBucket,
    /// The Secret with the key of the backups.
    MistypedBackupKey,
    MistypedStorageClass,
    /// The Secret with the credentials for the backups' store.
    MistypedCredentials,
    /// A volume of the pod template.
    MistypedConfigMap,
    /// Adds a user, and removes any other.
    Users,
    /// Only the `NetworkPolicy` keeps clients out.
    NoCredentials,
}

impl Change {
    pub const ALL: [Self; 34] = [
        PodSettings,
        BrokenImage,
        RefusedPod,
        UnschedulablePod,
        MissingSecret,
        NoTolerations,
        MoreMemory,
        TooLittleMemory,
        HigherQuota,
        TooLowQuota,
        HigherTenantQuota,
        LargerVolumes,
        SmallerVolumes,
        GrowingVolumes,
        StorageClass,
        BrokenStorageClass,
        ScaleUp,
        ScaleDown,
        Durability,
        TwoStandbys,
        ReplicaGroups,
        FailoverPolicy,
        Hibernation,
        Sites,
        OtherObjects,
        Invalid,
        MistypedTimeZone,
        MistypedBucket,
        MistypedBackupKey,
        MistypedStorageClass,
        MistypedCredentials,
        MistypedConfigMap,
        Users,
        NoCredentials,
    ];

    /// The merge patch for a cluster of `nodes`, or `None` if the change is impossible there.
    pub fn patch(self, nodes: u8) -> Option<Value> {
        Some(match self {
            PodSettings => json!({"image": "node:2", "reads": "Leased"}),
            BrokenImage => json!({"image": BROKEN}),
            RefusedPod => json!({"image": REFUSED}),
            UnschedulablePod => json!({"placement": {"nodeSelector": {"pool": BROKEN}}}),
            MissingSecret => json!({"tls": {"clientCASecret": {"name": MISSING_SECRET}}}),
            NoTolerations => json!({"placement": {"tolerations": null}}),
            HigherTenantQuota => json!({"etcd": {"tenantQuota": "16Mi"}}),
            Users => {
                json!({"etcd": {"users": [{"name": "kube", "kubeApiserverPrefix": "/registry"}]}})
            }
            NoCredentials => json!({"tls": {"client": "Disabled"}}),
            MoreMemory => json!({"resources": {"limits": {"memory": "768Mi"}}}),
            TooLittleMemory => json!({"resources": {"limits": {"memory": "128Mi"}}}),
            HigherQuota => json!({"etcd": {"quota": "900Mi"}}),
            TooLowQuota => json!({"etcd": {"quota": "64Mi"}}),
            LargerVolumes => json!({"storage": {"size": "4Gi"}}),
            SmallerVolumes => json!({"storage": {"size": "1Gi"}}),
            GrowingVolumes => json!({"storage": {"maxSize": "16Gi"}}),
            StorageClass => json!({"storage": {"storageClassName": "fast"}}),
            BrokenStorageClass => json!({"storage": {"storageClassName": BROKEN}}),
            ScaleUp => json!({"instances": nodes + 1}),
            ScaleDown if nodes == 1 => return None,
            ScaleDown if nodes == 2 => json!({"instances": 1, "durability": "Available"}),
            ScaleDown => json!({"instances": nodes - 1}),
            Durability if nodes == 1 => json!({"instances": 2, "durability": "Strict"}),
            Durability => json!({"durability": "Available"}),
            TwoStandbys if nodes < 3 => return None,
            TwoStandbys => json!({"synchronousStandbys": 2}),
            ReplicaGroups => json!({"replicaGroups": [
                {"name": "eu", "instances": 1},
                {"name": "near", "instances": 1, "promotion": "Candidate"},
            ]}),
            FailoverPolicy => json!({"failover": {
                "mode": "Manual",
                "preference": {"nodes": [format!("db-{nodes}")]},
            }}),
            Hibernation => json!({"hibernated": true}),
            Sites => json!({
                "feed": {"sites": [{"name": "west"}]},
                "replicaOf": {
                    "site": "east",
                    "clusterId": "c0ffee",
                    "endpoints": ["west.example.org:2383"],
                    "secretName": "upstream",
                },
            }),
            OtherObjects => json!({
                "backup": {"store": {"url": "s3://backups/db", "credentialsSecret": {"name": "s3"}}},
                "deletionProtection": true,
                "formatLevel": 2,
                "inheritedMetadata": {
                    "labels": {"app.kubernetes.io/part-of": "shop"},
                    "annotations": {"example.org/owner": "shop"},
                },
                "maintenance": {"wave": 1},
                "networkPolicy": {"egress": true},
                "relay": {"fallback": "Direct", "resources": {"requests": {"cpu": "250m"}}},
                "scrub": {"enabled": false},
                "services": {"readOnlyFromSynchronous": true},
                "storage": {"deletionPolicy": "Delete"},
                "tls": {"extraNames": ["db.example.org"]},
            }),
            Invalid => json!({
                "inheritedMetadata": {"labels": {"team": "not a label"}},
                "podTemplate": {"spec": {"unknownField": true}},
            }),
            MistypedTimeZone => json!({"maintenance": {"windows": [
                {"schedule": "0 3 * * 6", "durationMinutes": 60, "timeZone": MISTYPED},
            ]}}),
            MistypedBucket => json!({"backup": {"store": {
                "url": format!("s3://{MISTYPED}/db"),
                "credentialsSecret": {"name": "s3"},
            }}}),
            MistypedBackupKey => json!({"backup": {"store": {
                "url": "s3://backups/db",
                "credentialsSecret": {"name": "s3"},
                "encryptionSecret": {"name": MISTYPED},
            }}}),
            MistypedStorageClass => json!({"storage": {"storageClassName": MISTYPED}}),
            MistypedCredentials => json!({"backup": {"store": {
                "url": "s3://backups/db",
                "credentialsSecret": {"name": MISTYPED},
            }}}),
            MistypedConfigMap => json!({"podTemplate": {"spec": {
                "volumes": [{"name": "own", "configMap": {"name": MISTYPED}}],
                "containers": [{"name": "node", "volumeMounts": [{"name": "own", "mountPath": "/own"}]}],
            }}}),
        })
    }
}

/// The merge patch that takes `patch` back, if that was applied to `spec`.
pub fn inverse(patch: &Value, spec: &Value) -> Value {
    match patch.as_object().filter(|_| spec.is_object()) {
        Some(changes) => changes
            .iter()
            .map(|(field, change)| (field.clone(), inverse(change, &spec[field])))
            .collect(),
        None => spec.clone(),
    }
}

/// The paths of the fields of `schema` that have no fields of their own.
fn leaves(path: &str, schema: &Value) -> Vec<String> {
    let schema = schema.get("items").unwrap_or(schema);
    match schema["properties"].as_object() {
        Some(fields) => fields
            .iter()
            .flat_map(|(field, schema)| leaves(&format!("{path}.{field}"), schema))
            .collect(),
        None => vec![path.to_owned()],
    }
}

#[test]
fn every_field_of_the_spec_has_a_kind_of_change() {
    let kinds = Change::ALL.map(|change| format!("{change:?}"));
    let mut classified = BTreeSet::new();
    let lines = include_str!("fields.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let (field, named) = line.split_once(' ').expect("a field and its kinds");
        for kind in named.split(' ').filter(|kind| *kind != "Immutable") {
            assert!(kinds.contains(&kind.to_owned()), "unknown kind: {line}");
        }
        classified.insert(field.to_owned());
    }
    let crd = &standby_api::crds::definitions()[0];
    let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let fields = BTreeSet::from_iter(leaves("spec", &schema["properties"]["spec"]));
    let differing: Vec<&String> = fields.symmetric_difference(&classified).collect();
    assert!(
        differing.is_empty(),
        "tests/walks/fields.txt and the CRD differ in {differing:?}"
    );
}
