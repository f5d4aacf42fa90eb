//! The objects that a run creates.

use std::hash::{BuildHasher as _, RandomState};

use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use standby_api::v1alpha1::{Client, StandbyCluster};
use standby_diagnosis::selftest::{LIFETIME, SCRATCH_VARIABLE};

use crate::cli::Selftest;
use crate::client::items;
use crate::error::Result;
use crate::resources::{Amounts, Constraints, SMALL};
use crate::sidecar::restricted;

/// The label of a scratch cluster and its clients. Its value is the cluster's name.
pub(super) const LABEL: &str = "standby.dev/selftest";
pub(super) const CLIENT_CONTAINER: &str = "client";
pub(super) const CREDENTIALS: &str = "/credentials";
const NODE: Amounts = [("cpu", "100m", "500m"), ("memory", "128Mi", "256Mi")];
const ARCHITECTURE: &str = "kubernetes.io/arch";

/// What `--like` copies. Nothing else may be, because it could lead to the original's data or clients.
const COPIED: [&[&str]; 11] = [
    &["interface"],
    &["image"],
    &["imagePullPolicy"],
    &["imagePullSecrets"],
    &["placement"],
    &["resources"],
    &["relay"],
    &["storage", "storageClassName"],
    &["tls", "client"],
    &["networkPolicy", "enabled"],
    &["networkPolicy", "egress"],
];

/// A copy of a scratch cluster's manifest under another name does not count.
pub(super) fn is_scratch(cluster: &StandbyCluster) -> bool {
    cluster.labels().get(LABEL) == Some(&cluster.name_any())
}

pub(super) fn cluster(
    args: &Selftest,
    model: Option<&StandbyCluster>,
    namespace: &str,
    constraints: &Constraints,
) -> Result<StandbyCluster> {
    let mark = json!({"name": SCRATCH_VARIABLE, "value": "/var/lib/standby"});
    let mut spec = json!({
        "instances": 3,
        "storage": {"size": args.storage_size},
        // Only the injected faults should move the primary.
        "failover": {"replaceSlowNodes": false},
        "podTemplate": {"spec": {"shareProcessNamespace": true, "containers": [{"name": "node", "env": [mark]}]}},
    });
    if let Some(model) = model {
        let original = json!(model.spec);
        for path in COPIED {
            let value = path.iter().fold(&original, |value, field| &value[field]);
            if !value.is_null() {
                *path
                    .iter()
                    .fold(&mut spec, |value, field| &mut value[field]) = value.clone();
            }
        }
    } else {
        spec["interface"] = json!(args.interface.unwrap_or_default());
        spec["networkPolicy"] = json!({"egress": true});
        let relay = json!({"name": "relay", "resources": constraints.fit(SMALL)});
        spec["relay"] =
            json!({"fallback": "Direct", "podTemplate": {"spec": {"containers": [relay]}}});
        // The operator adapts its default requests to a `LimitRange`, but adds no limits.
        let resources = constraints.fit(NODE);
        if !resources["limits"].is_null() {
            spec["resources"] = resources;
        }
    }
    if let Some(class) = &args.storage_class {
        spec["storage"]["storageClassName"] = json!(class);
    }
    if let Some(secret) = &args.pull_secret {
        spec["imagePullSecrets"] = json!([secret]);
    }
    let name = format!("selftest-{:06x}", RandomState::new().hash_one(()) >> 40);
    let mut cluster = StandbyCluster::new(&name, serde_json::from_value(spec)?);
    cluster.metadata.namespace = Some(namespace.to_owned());
    cluster.labels_mut().insert(LABEL.to_owned(), name);
    Ok(cluster)
}

/// An idle pod with the image of `node`, for any host that has a relay. It opts out of no mesh.
pub(super) fn client(
    cluster: &StandbyCluster,
    node: &Value,
    suffix: &str,
    args: &Selftest,
    constraints: &Constraints,
) -> Value {
    let name = cluster.name_any();
    let node = &node["spec"];
    let container = items(&node["containers"])
        .iter()
        .find(|container| container["name"] == "node");
    let container = container.unwrap_or(&Value::Null);
    let relay = &json!(cluster.spec.relay)["podTemplate"]["spec"];
    let apart = json!({"labelSelector": {"matchLabels": {LABEL: name}}, "topologyKey": "kubernetes.io/hostname"});
    let tolerations = [items(&node["tolerations"]), items(&relay["tolerations"])].concat();
    let mut pod = json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": format!("{name}-{suffix}"), "ownerReferences": [cluster.owner_ref(&())]},
        "spec": {
            "containers": [{
                "name": CLIENT_CONTAINER,
                "image": container["image"],
                "imagePullPolicy": container["imagePullPolicy"],
                "args": ["selftest", "idle"],
                "resources": constraints.fit(SMALL),
                "securityContext": restricted(),
                "terminationMessagePolicy": "FallbackToLogsOnError",
            }],
            "activeDeadlineSeconds": LIFETIME.as_secs(),
            "affinity": {
                "nodeAffinity": relay["affinity"]["nodeAffinity"],
                "podAntiAffinity": {
                    "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "podAffinityTerm": apart}],
                },
            },
            "automountServiceAccountToken": false,
            "enableServiceLinks": false,
            "imagePullSecrets": node["imagePullSecrets"],
            "nodeSelector": relay["nodeSelector"],
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "tolerations": tolerations,
        },
    });
    for (key, value) in &args.client_label {
        pod["metadata"]["labels"][key] = json!(value);
    }
    pod["metadata"]["labels"][LABEL] = json!(name);
    let spec = &mut pod["spec"];
    spec["nodeSelector"]["kubernetes.io/os"] = "linux".into();
    if let Some(architecture) = node["nodeSelector"].get(ARCHITECTURE) {
        spec["nodeSelector"][ARCHITECTURE] = architecture.clone();
    }
    if cluster.spec.tls.client != Client::Disabled {
        spec["volumes"] =
            json!([{"name": "tls", "secret": {"secretName": format!("{name}-client-tls")}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "tls", "mountPath": CREDENTIALS}]);
    }
    pod
}
