//! The pod that accesses the store of a deleted cluster, and what it needs of that cluster's objects.

use kube::ResourceExt as _;
use serde_json::{Value, json};
use standby_api::StandbyCluster;
use standby_api::backup::{Addressing, Store};

use crate::client::items;
use crate::limits::{ARCHIVES_MS, ARCHIVES_START_MS, ms};
use crate::resources::{Amounts, Constraints};
use crate::sidecar::{IMAGE_USER, restricted};

/// The label of these objects. Its value is the pod's name. With the cluster's label, the operator would
/// take them for its own.
const LABEL: &str = "standby.dev/archives";
const AMOUNTS: Amounts = [("cpu", "10m", "250m"), ("memory", "64Mi", "512Mi")];
/// The fields of the pod template that decide where a pod is admitted, and how it reaches the store.
const COPIED_OF_POD: [&str; 7] = [
    "imagePullSecrets",
    "nodeSelector",
    "priorityClassName",
    "runtimeClassName",
    "schedulerName",
    "serviceAccountName",
    "tolerations",
];

/// Builds the objects for one run of `standby-node archives`.
pub(super) struct Manifests<'a> {
    pub cluster: &'a StandbyCluster,
    pub store: &'a Store,
    /// The name of the pod and of its `NetworkPolicy`.
    pub name: String,
}

/// Sets the fields of `overrides` in `object`. The API server treats a null as unset.
fn set_all(object: &mut Value, overrides: &Value) {
    for (field, value) in overrides.as_object().into_iter().flatten() {
        object[field] = value.clone();
    }
}

impl Manifests<'_> {
    /// The cloud trusts the archiver's account by its name.
    fn account_name(&self) -> Option<String> {
        let given = &self.store.workload_identity.as_ref()?.service_account_name;
        given
            .clone()
            .or(Some(format!("{}-backup", self.cluster.name_any())))
    }

    /// The archiver's `ServiceAccount`, if the operator had created it and so deleted it with the cluster.
    pub fn account(&self) -> Option<Value> {
        let identity = self.store.workload_identity.as_ref();
        let identity = identity.filter(|identity| identity.service_account_name.is_none())?;
        Some(json!({
            "apiVersion": "v1",
            "kind": "ServiceAccount",
            "metadata": {
                "name": self.account_name(),
                "labels": {LABEL: self.name},
                "annotations": identity.service_account_annotations,
            },
            "automountServiceAccountToken": false,
        }))
    }

    /// The archiver's egress, for a namespace that denies it by default.
    pub fn policy(&self) -> Option<Value> {
        let options = &self.cluster.spec.network_policy;
        let labels = json!({LABEL: self.name});
        (options.enabled && options.egress).then(|| {
            json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "NetworkPolicy",
                "metadata": {"name": self.name, "labels": labels},
                "spec": {"podSelector": {"matchLabels": labels}, "policyTypes": ["Egress"], "egress": [{}]},
            })
        })
    }

    /// The container's arguments and mounts, and the pod's volumes. The encryption keys are not needed.
    fn command(&self, delete: Option<&str>) -> (Vec<String>, Vec<Value>, Vec<Value>) {
        let store = self.store;
        let (scheme, path) = store.url.split_once("://").unwrap_or_default();
        let namespace = self.cluster.namespace().unwrap_or_default();
        let url = format!(
            "--url={scheme}://{}/{namespace}",
            path.trim_end_matches('/')
        );
        let is_virtual = store.addressing == Some(Addressing::VirtualHosted);
        let flags = [
            Some(url),
            store
                .endpoint
                .as_ref()
                .map(|url| format!("--endpoint={url}")),
            store
                .region
                .as_ref()
                .map(|region| format!("--region={region}")),
            is_virtual.then(|| "--addressing=virtual-hosted".to_owned()),
            (store.workload_identity.as_ref()).map(|_| "--workload-identity".to_owned()),
            delete.map(|archive| format!("--delete={archive}")),
        ];
        let mut arguments = vec!["archives".to_owned()];
        // The kubelet would expand `$(NAME)` in a user's text.
        arguments.extend(
            flags
                .into_iter()
                .flatten()
                .map(|flag| flag.replace('$', "$$")),
        );
        let (mut mounts, mut volumes) = (Vec::new(), Vec::new());
        let mut mount = |name: &str, kind: &str, source: Value| {
            let directory = format!("/mnt/{name}");
            arguments.push(format!("--{name}-dir={directory}"));
            mounts.push(json!({"name": name, "mountPath": directory}));
            volumes.push(json!({"name": name, kind: source}));
        };
        for (name, secret) in [
            ("credentials", &store.credentials_secret),
            ("ca", &store.ca_secret),
        ] {
            if let Some(secret) = secret {
                mount(name, "secret", json!({"secretName": secret.name}));
            }
        }
        if let Some(volume) = &store.volume {
            mount(
                "volume",
                "persistentVolumeClaim",
                json!({"claimName": volume.claim_name}),
            );
        }
        (arguments, mounts, volumes)
    }

    /// A pod that lists the archives or deletes one, and meets the Pod Security Standard `restricted`.
    pub fn pod(&self, image: &str, delete: Option<&str>, constraints: &Constraints) -> Value {
        let spec = &self.cluster.spec;
        let template = spec.pod_template.as_ref().unwrap_or(&Value::Null);
        let mut containers = items(&template["spec"]["containers"]).iter();
        let node = containers.find(|container| container["name"] == "node");
        let (arguments, mounts, volumes) = self.command(delete);
        let pull_secrets = (spec.image_pull_secrets.iter()).map(|name| json!({"name": name}));
        // Some platforms refuse a container without probes.
        let probe = json!({"exec": {"command": ["/standby-node", "--version"]}, "periodSeconds": 600, "timeoutSeconds": 30});
        let mut pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            // The archiver is outside any mesh too.
            "metadata": {
                "name": self.name,
                "labels": {"istio.io/dataplane-mode": "none", "sidecar.istio.io/inject": "false"},
                "annotations": {"linkerd.io/inject": "disabled"},
            },
            "spec": {
                "containers": [{
                    "name": super::CONTAINER,
                    "image": image,
                    "imagePullPolicy": spec.image_pull_policy,
                    "args": arguments,
                    "env": node.map(|node| &node["env"]),
                    "livenessProbe": probe,
                    "readinessProbe": probe,
                    "resources": constraints.fit(AMOUNTS),
                    "securityContext": restricted(),
                    "volumeMounts": mounts,
                }],
                "activeDeadlineSeconds": ms(ARCHIVES_START_MS + ARCHIVES_MS).as_secs(),
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "imagePullSecrets": Vec::from_iter(pull_secrets),
                "nodeSelector": spec.placement.node_selector,
                "restartPolicy": "Never",
                "securityContext": {
                    "runAsUser": IMAGE_USER, "runAsGroup": IMAGE_USER, "fsGroup": IMAGE_USER,
                    "fsGroupChangePolicy": "OnRootMismatch",
                },
                "terminationGracePeriodSeconds": 1,
                "tolerations": spec.placement.tolerations,
                "volumes": volumes,
            },
        });
        let metadata = &mut pod["metadata"];
        for given in [&json!(spec.pod_metadata), &template["metadata"]] {
            for map in ["labels", "annotations"] {
                set_all(&mut metadata[map], &given[map]);
            }
        }
        if let Some(identity) = &self.store.workload_identity {
            set_all(&mut metadata["labels"], &json!(identity.pod_labels));
        }
        metadata["labels"][LABEL] = json!(self.name);
        let own = &mut pod["spec"];
        for field in COPIED_OF_POD {
            match (&mut own[field], &template["spec"][field]) {
                (_, Value::Null) => {}
                (Value::Array(list), Value::Array(more)) => list.extend(more.clone()),
                (map @ Value::Object(_), more) => set_all(map, more),
                (value, given) => value.clone_from(given),
            }
        }
        set_all(
            &mut own["securityContext"],
            &template["spec"]["securityContext"],
        );
        own["nodeSelector"]["kubernetes.io/os"] = "linux".into();
        if let Some(account) = self.account_name() {
            own["serviceAccountName"] = account.into();
        }
        pod
    }
}
