//! The objects that a run creates.

use std::hash::{BuildHasher as _, RandomState};

use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};
use standby_api::{Client, StandbyCluster};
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
const COPIED: [&[&str]; 20] = [
    &["interface"],
    &["instances"],
    &["synchronousStandbys"],
    &["durability"],
    &["reads"],
    &["failover", "mode"],
    &["failover", "detection"],
    &["failover", "limit"],
    &["failover", "replaceAfterMs"],
    &["podMetadata", "annotations"],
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

/// What `--like` copies of the pod template. Its containers and volumes could use the original's data.
const COPIED_OF_POD: [&str; 10] = [
    "affinity",
    "dnsConfig",
    "dnsPolicy",
    "nodeSelector",
    "priorityClassName",
    "runtimeClassName",
    "schedulerName",
    "securityContext",
    "tolerations",
    "topologySpreadConstraints",
];
/// The settings that can affect a failover, and that `--like` copies in part or not at all.
const NOT_COPIED: [&str; 8] = [
    "/failover/preference",
    "/inheritedMetadata",
    "/networkPolicy/clientsFrom",
    "/podMetadata/labels",
    "/podTemplate/metadata",
    "/replicaGroups",
    "/replicaOf",
    "/services",
];
/// The largest size that `--like` copies. Some clouds have no smaller disks.
const COPIED_GIB_MAX: u64 = 20;

/// The fields that `model` sets, that can affect a failover, and that `scratch` lacks.
pub(super) fn left_out(model: &StandbyCluster, scratch: &StandbyCluster) -> Vec<String> {
    let (model, scratch) = (json!(model.spec), json!(scratch.spec));
    let of_pod = model["podTemplate"]["spec"]
        .as_object()
        .into_iter()
        .flatten();
    let of_pod = of_pod.map(|(field, _)| format!("/podTemplate/spec/{field}"));
    let paths = NOT_COPIED.into_iter().map(str::to_owned).chain(of_pod);
    paths
        .filter(|path| model.pointer(path) != scratch.pointer(path))
        .map(|path| path[1..].replace('/', "."))
        .collect()
}

/// The model's size if that is small, because its storage class is known to accept it.
fn size_like(model: &StandbyCluster) -> String {
    let size = &model.spec.storage.size.0;
    let amount = |unit| {
        size.strip_suffix(unit)
            .and_then(|number| number.parse::<u64>().ok())
    };
    let gib = amount("Gi")
        .or(amount("G"))
        .or(amount("Mi").map(|mib| mib >> 10));
    match gib {
        Some(..=COPIED_GIB_MAX) => size.clone(),
        _ => format!("{COPIED_GIB_MAX}Gi"),
    }
}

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
        "storage": {"size": args.storage_size.quantity, "deletionPolicy": "Delete"},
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
        for field in COPIED_OF_POD {
            if let Some(value) = original["podTemplate"]["spec"].get(field) {
                spec["podTemplate"]["spec"][field] = value.clone();
            }
        }
        if args.storage_size.is_default {
            spec["storage"]["size"] = size_like(model).into();
        }
    } else {
        spec["interface"] = json!(args.interface.unwrap_or_default());
        spec["networkPolicy"] = json!({"egress": true});
        let relay = json!({"name": "relay", "resources": constraints.fit(SMALL)});
        spec["relay"] = json!({"podTemplate": {"spec": {"containers": [relay]}}});
        // With empty resources, the operator adapts its small default requests to a `LimitRange`, but
        // adds no limits.
        let resources = constraints.fit(NODE);
        let needs_limits = !resources["limits"].is_null();
        spec["resources"] = if needs_limits { resources } else { json!({}) };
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
    // Some platforms refuse a container without probes.
    let probe = |seconds: u32| json!({"exec": {"command": ["/standby-node", "--version"]}, "periodSeconds": seconds, "timeoutSeconds": 30});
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
                "livenessProbe": probe(600),
                "readinessProbe": probe(5),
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
