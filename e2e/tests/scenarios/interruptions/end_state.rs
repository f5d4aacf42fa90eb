//! The state of a namespace, without what may differ between two correct runs: names of namespaces,
//! UIDs, addresses, times, epochs, keys, and which node has which role.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use serde_json::{Value, json};
use standby_api::names;
use standby_e2e::cluster::simulated::secret_text;
use standby_e2e::error::{Result, ensure};

use super::kubelet::Record;
use super::operations::Operation;
use super::trust::Credentials;

/// The API group and the resource of everything that the operator creates.
const RESOURCES: [(&str, &str); 9] = [
    ("apis/standby.dev/v1alpha1", "standbyclusters"),
    ("apis/standby.dev/v1alpha1", "standbyviews"),
    ("api/v1", "pods"),
    ("api/v1", "persistentvolumeclaims"),
    ("api/v1", "secrets"),
    ("api/v1", "services"),
    ("apis/discovery.k8s.io/v1", "endpointslices"),
    ("apis/policy/v1", "poddisruptionbudgets"),
    ("apis/networking.k8s.io/v1", "networkpolicies"),
];
/// A pod gets these annotations some time after it has started.
const FOR_AUTOSCALERS: [&str; 2] = [
    "cluster-autoscaler.kubernetes.io/safe-to-evict",
    "karpenter.sh/do-not-disrupt",
];
/// The path of the value that says whether the operation replaced the CA.
const CA_CHANGED: &str = "caChanged";

/// The normalized values by their path, and what was deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EndState {
    values: BTreeMap<String, String>,
    /// The PVCs and Secrets that were deleted on the way, sorted.
    deletions: Vec<String>,
}

/// The objects of a namespace, by resource and name.
pub struct Objects(BTreeMap<(&'static str, String), Value>);

impl Objects {
    pub async fn read(client: &Client, namespace: &str) -> Result<Self> {
        let mut objects = BTreeMap::new();
        for (group, resource) in RESOURCES {
            let path = format!("/{group}/namespaces/{namespace}/{resource}");
            let request = http::Request::get(path).body(Vec::new())?;
            let list: Value = client.request(request).await?;
            for object in elements(&list["items"]) {
                objects.insert(
                    (resource, text(&object["metadata"]["name"])),
                    object.clone(),
                );
            }
        }
        Ok(Self(objects))
    }

    /// The object, or null.
    fn get(&self, resource: &'static str, name: &str) -> &Value {
        let found = self.0.get(&(resource, name.to_owned()));
        found.unwrap_or(&Value::Null)
    }

    /// The role that the recorded view gives to a pod.
    fn role_of(&self, pod: &str) -> &'static str {
        let view = &self.get("standbyviews", "db")["spec"];
        let is_pod = |node: &Value| text(node).split('/').next() == Some(pod);
        if is_pod(&view["primary"]) {
            "primary"
        } else if elements(&view["synchronous"]).any(is_pod) {
            "synchronous"
        } else {
            "replica"
        }
    }

    fn authority(&self) -> Value {
        self.get("secrets", "db-ca")["data"]["tls.crt"].clone()
    }

    /// What is compared of an object, other than its metadata.
    fn content(&self, resource: &str, object: &Value, record: &Record) -> Result<Value> {
        let mut spec = object["spec"].clone();
        Ok(match resource {
            "standbyclusters" => self.cluster_status(&object["status"]),
            "standbyviews" => json!({"standbys": elements(&spec["synchronous"]).count()}),
            "pods" => {
                let name = text(&object["metadata"]["name"]);
                let label = &object["metadata"]["labels"][names::LABEL_ROLE];
                json!({"spec": spec, "hasRoleLabel": label == self.role_of(&name)})
            }
            "secrets" => self.secret(object, record)?,
            "services" => {
                spec["clusterIP"] = Value::Null;
                spec["clusterIPs"] = Value::Null;
                spec
            }
            "endpointslices" => {
                let endpoints = elements(&object["endpoints"]);
                let endpoints = sorted(endpoints.map(|endpoint| self.endpoint(endpoint)));
                json!({"ports": object["ports"], "endpoints": endpoints})
            }
            _ => spec,
        })
    }

    fn cluster_status(&self, status: &Value) -> Value {
        let conditions = elements(&status["conditions"])
            .map(|condition| json!(["type", "status", "reason"].map(|field| &condition[field])));
        let nodes = elements(&status["nodes"]).map(|node| {
            json!([
                node["role"],
                node["healthy"],
                self.role_of(&text(&node["name"]))
            ])
        });
        let requests = elements(&status["orders"]).map(|request| request["outcome"].clone());
        json!({
            "phase": status["phase"],
            "conditions": sorted(conditions),
            "nodes": sorted(nodes),
            "requests": sorted(requests),
            "hasRecordedEpoch": status["epoch"] == self.get("standbyviews", "db")["spec"]["epoch"],
            "dataLoss": status["dataLoss"],
        })
    }

    fn endpoint(&self, endpoint: &Value) -> Value {
        let pod = text(&endpoint["targetRef"]["name"]);
        let address = &self.get("pods", &pod)["status"]["podIP"];
        let has_address = endpoint["addresses"] == json!([address]);
        json!([self.role_of(&pod), has_address, endpoint["conditions"]])
    }

    fn secret(&self, object: &Value, record: &Record) -> Result<Value> {
        let keys: Vec<&String> = entries(&object["data"]).map(|(key, _)| key).collect();
        let name = text(&object["metadata"]["name"]);
        let Some(in_use) = record.parties.get(&name) else {
            return Ok(json!({"keys": keys}));
        };
        let stored = Credentials::of(&serde_json::from_value(object.clone())?)?;
        let authority = self.get("secrets", "db-ca").clone();
        let authority: Secret = serde_json::from_value(authority).unwrap_or_default();
        Ok(json!({
            "keys": keys,
            "trustsOnlyTheCa": secret_text(&authority, "tls.crt").ok().as_ref() == Some(&stored.authorities),
            "isInUse": *in_use == stored,
        }))
    }
}

impl EndState {
    /// Normalizes the objects `now` in `namespace`. `before` has them from before the operation.
    pub fn new(
        namespace: &str,
        operation: Operation,
        before: &Objects,
        now: &Objects,
        record: &Record,
    ) -> Result<Self> {
        let mut state = Self::default();
        let cluster = now.get("standbyclusters", "db");
        for ((resource, name), object) in &now.0 {
            let path = format!("{resource}/{name}");
            state.add(&path, &metadata(&object["metadata"], cluster));
            state.add(&path, &now.content(resource, object, record)?);
        }
        state.add(CA_CHANGED, &json!(before.authority() != now.authority()));
        state.deletions.clone_from(&record.deletions);
        // This operation picks its node by role, and runs differ in which node has that role.
        if operation == Operation::ReplaceVolume {
            for (_, pod) in before.0.keys().filter(|(resource, _)| *resource == "pods") {
                for deletion in &mut state.deletions {
                    *deletion = deletion.replace(pod, before.role_of(pod));
                }
            }
        }
        state.deletions.sort();
        let id = text(&now.get("standbyviews", "db")["spec"]["clusterId"]);
        for value in state.values.values_mut() {
            *value = value.replace(namespace, "NAMESPACE");
            if !id.is_empty() {
                *value = value.replace(&id, "ID");
            }
        }
        Ok(state)
    }

    fn add(&mut self, path: &str, value: &Value) {
        match value {
            Value::Null => {}
            Value::Object(fields) => {
                for (name, field) in fields {
                    self.add(&format!("{path}.{name}"), field);
                }
            }
            Value::Array(all) if all.iter().any(Value::is_object) => {
                for (index, element) in all.iter().enumerate() {
                    self.add(&format!("{path}[{index}]"), element);
                }
            }
            _ => drop(self.values.insert(path.to_owned(), value.to_string())),
        }
    }

    /// The state without the traces of the way that led to it. Those are the last failover, the volume
    /// that a pod was created for, and the Secret of a removed node, which stays with its cluster.
    pub fn without_history(&self) -> Self {
        let mut state = self.clone();
        let is_of_removed_node = |path: &str| {
            let node = path
                .strip_prefix("secrets/")
                .and_then(|rest| rest.split_once("-tls."));
            node.is_some_and(|(node, _)| {
                node.ends_with(|last: char| last.is_ascii_digit())
                    && !self
                        .values
                        .contains_key(&format!("pods/{node}.isTerminating"))
            })
        };
        state.values.retain(|path, _| {
            path != CA_CHANGED
                && !path.ends_with("standby.dev/last-failover")
                && !path.ends_with(names::ANNOTATION_VOLUME)
                && !is_of_removed_node(path)
        });
        state.deletions.clear();
        state
    }

    /// Fails if anything was deleted that was not in `expected`, which no waiting can undo.
    pub fn check_deletions(&self, expected: &Self) -> Result<()> {
        let are_expected = self
            .deletions
            .iter()
            .all(|deletion| expected.deletions.contains(deletion));
        ensure(
            are_expected && self.deletions.len() <= expected.deletions.len(),
            || self.describe_deletions(expected),
        )
    }

    fn describe_deletions(&self, expected: &Self) -> String {
        format!(
            "deleted {:?}, expected {:?}",
            self.deletions, expected.deletions
        )
    }

    /// One line for each value that differs from `expected`.
    pub fn differences(&self, expected: &Self) -> Vec<String> {
        let missing = expected
            .values
            .keys()
            .filter(|path| !self.values.contains_key(*path));
        let paths = self.values.keys().chain(missing);
        paths
            .filter_map(|path| {
                let [actual, expected] = [self, expected]
                    .map(|state| state.values.get(path).map_or("absent", String::as_str));
                (actual != expected).then(|| format!("{path} is {actual}, expected {expected}"))
            })
            .chain(
                (self.deletions != expected.deletions).then(|| self.describe_deletions(expected)),
            )
            .collect()
    }
}

fn metadata(metadata: &Value, cluster: &Value) -> Value {
    let mut labels = metadata["labels"].clone();
    if let Some(labels) = labels.as_object_mut() {
        labels.remove(names::LABEL_ROLE);
    }
    // Most values are times or hashes.
    let annotations: BTreeMap<_, _> = entries(&metadata["annotations"])
        .filter(|(key, _)| !FOR_AUTOSCALERS.contains(&key.as_ref()))
        .map(|(key, _)| (key, "present"))
        .collect();
    let owners = elements(&metadata["ownerReferences"])
        .map(|owner| json!([owner["kind"], owner["uid"] == cluster["metadata"]["uid"]]));
    json!({
        "labels": labels,
        "annotations": annotations,
        "owners": sorted(owners),
        "finalizers": metadata["finalizers"],
        "isTerminating": !metadata["deletionTimestamp"].is_null(),
    })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn sorted(values: impl Iterator<Item = Value>) -> Vec<Value> {
    let mut values: Vec<Value> = values.collect();
    values.sort_by_key(Value::to_string);
    values
}
