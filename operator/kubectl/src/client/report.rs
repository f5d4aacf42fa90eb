//! Collects a report: everything about one cluster that the user may read, and a list of what could
//! not be read.

use std::collections::BTreeSet;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::{Resource, ResourceExt};
use serde_json::{Value, json};
use standby_api::{StandbyCluster, StandbyView, names};

use super::{ApiCall, ApiClient};
use crate::cli::Report;
use crate::document::{
    Header, Omission, PlanDocument, ReportDocument, StatusDocument, WhyDocument,
};
use crate::error::{Error, Result};
use crate::limits;
use crate::output::yaml;
use crate::progress::ProgressLine;
use crate::render::Render;
use crate::report::{Entry, pack, redact, standard_omissions};

/// The fields of a Kubernetes Node's spec that a report includes.
const HOST_FIELDS: [&str; 3] = ["unschedulable", "taints", "podCIDR"];

/// Collects a report and writes its archive.
pub async fn report(client: &ApiClient, args: &Report) -> Result<ReportDocument> {
    let cluster = &client.find(args.cluster.as_deref()).await?;
    let now = Timestamp::now();
    let _progress = ProgressLine::start("collecting objects and logs");
    let mut collector = Collector {
        client,
        cluster: cluster.name_any(),
        namespace: cluster.namespace().unwrap_or_default(),
        log_lines: args.log_lines,
        entries: Vec::new(),
        left_out: standard_omissions(),
    };
    collector.collect(cluster, args, now).await;
    let header = Header::of("Report", cluster);
    let stamp = now.strftime("%Y%m%dT%H%M%SZ");
    let directory = format!(
        "standby-report-{}-{}-{stamp}",
        header.namespace, header.name
    );
    let mut document = pack::document(header, now, &collector.entries, collector.left_out);
    let bytes = pack::archive(&directory, &document, &collector.entries)?;
    let default_path = || PathBuf::from(format!("{directory}.zip"));
    let path = args.file.clone().unwrap_or_else(default_path);
    save(&path, &bytes).map_err(|source| Error::File {
        path: path.clone(),
        source,
    })?;
    document.archive = Some(path.display().to_string());
    Ok(document)
}

/// Creates a new file that only its owner can read.
fn save(path: &Path, bytes: &[u8]) -> std::io::Result<()> {
    let mut options = std::fs::OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

struct Collector<'a> {
    client: &'a ApiClient,
    cluster: String,
    namespace: String,
    log_lines: i64,
    entries: Vec<Entry>,
    /// What is omitted, or could not be collected.
    left_out: Vec<Omission>,
}

impl Collector<'_> {
    async fn collect(&mut self, cluster: &StandbyCluster, args: &Report, now: Timestamp) {
        self.rendered(cluster, now).await;
        self.objects().await;
        let pods = self.pods().await;
        self.events().await;
        self.hosts(&pods).await;
        for pod in &pods {
            self.logs(pod, "nodes").await;
        }
        self.operator(&args.operator_namespace).await;
        self.versions().await;
    }

    fn add(&mut self, file: impl Into<String>, what: impl Into<String>, content: String) {
        self.entries.push(Entry {
            file: file.into(),
            what: what.into(),
            content,
        });
    }

    fn omit(&mut self, what: impl Into<String>, why: &impl ToString) {
        self.left_out.push(Omission {
            what: what.into(),
            why: why.to_string(),
        });
    }

    /// Redacts an object and adds it.
    fn object(&mut self, file: &str, what: &str, object: Value) {
        let Some(redacted) = redact::object(object) else {
            self.omit(what, &"the whole object is sensitive");
            return;
        };
        match yaml(&redacted) {
            Ok(text) => self.add(file, what, text),
            Err(error) => self.omit(what, &error),
        }
    }

    /// Reads an object or a list. On failure, records the omission and returns `None`.
    async fn read(&mut self, resource: &'static str, path: &str, what: &str) -> Option<Value> {
        let verb = if path.contains('?') { "list" } else { "get" };
        let namespace = path
            .split('/')
            .skip_while(|part| *part != "namespaces")
            .nth(1);
        let api_call = ApiCall::new(verb, resource, namespace);
        match self.client.raw::<Value>(api_call, path).await {
            Ok(value) => Some(value),
            Err(error) => {
                self.omit(what, &error);
                None
            }
        }
    }

    /// Adds the output of `status`, `plan` and `why`.
    async fn rendered(&mut self, cluster: &StandbyCluster, now: Timestamp) {
        let operators = self.client.operators(now).await;
        let status = StatusDocument::new(cluster, operators).render(now);
        self.add("status.txt", "output of `status`", redact::text(&status));
        let plan = PlanDocument::new(cluster).render(now);
        self.add("plan.txt", "output of `plan`", redact::text(&plan));
        let why = WhyDocument::new(cluster).render(now);
        self.add("why.txt", "output of `why`", redact::text(&why));
    }

    /// The URL path of the `K` that has the cluster's name.
    fn named<K: Resource<DynamicType = ()>>(&self) -> String {
        format!("{}/{}", collection::<K>(&self.namespace), self.cluster)
    }

    /// The URL path of each `K` that has the cluster's label.
    fn labeled<K: Resource<DynamicType = ()>>(&self) -> String {
        let label = label(names::LABEL_CLUSTER, &self.cluster);
        format!("{}?labelSelector={label}", collection::<K>(&self.namespace))
    }

    /// Adds the cluster's objects other than pods and Events.
    async fn objects(&mut self) {
        for (resource, path, file) in [
            (
                "standbyclusters.standby.dev",
                self.named::<StandbyCluster>(),
                "cluster.yaml",
            ),
            (
                "standbyviews.standby.dev",
                self.named::<StandbyView>(),
                "view.yaml",
            ),
            (
                "persistentvolumeclaims",
                self.labeled::<PersistentVolumeClaim>(),
                "claims.yaml",
            ),
            ("services", self.labeled::<Service>(), "services.yaml"),
            (
                "endpointslices.discovery.k8s.io",
                self.labeled::<EndpointSlice>(),
                "endpointslices.yaml",
            ),
            (
                "poddisruptionbudgets.policy",
                self.labeled::<PodDisruptionBudget>(),
                "poddisruptionbudgets.yaml",
            ),
            (
                "networkpolicies.networking.k8s.io",
                self.labeled::<NetworkPolicy>(),
                "networkpolicies.yaml",
            ),
        ] {
            if let Some(object) = self.read(resource, &path, resource).await {
                self.object(file, resource, object);
            }
        }
    }

    /// Adds the cluster's pods, and returns them.
    async fn pods(&mut self) -> Vec<Value> {
        let path = self.labeled::<Pod>();
        let Some(list) = self.read("pods", &path, "pods").await else {
            return Vec::new();
        };
        let pods = items(&list);
        self.object("pods.yaml", "pods", list);
        pods
    }

    /// Adds the Events of the cluster and of the objects named after it.
    async fn events(&mut self) {
        let path = format!("/api/v1/namespaces/{}/events?limit=5000", self.namespace);
        let Some(list) = self.read("events", &path, "events").await else {
            return;
        };
        let is_related = |event: &Value| {
            let name = event["involvedObject"]["name"].as_str().unwrap_or_default();
            let rest = name.strip_prefix(self.cluster.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        let events: Vec<Value> = items(&list).into_iter().filter(is_related).collect();
        let text = events.iter().map(event_line).collect::<String>();
        self.add("events.txt", "Events, one per line", redact::text(&text));
        self.object("events.yaml", "Events in full", json!({ "items": events }));
    }

    /// Adds the hosts that the pods run on: conditions, taints, zones and versions.
    async fn hosts(&mut self, pods: &[Value]) {
        let Some(list) = self
            .read("nodes", "/api/v1/nodes?limit=5000", "nodes")
            .await
        else {
            return;
        };
        let used: Vec<&str> = pods
            .iter()
            .filter_map(|pod| pod["spec"]["nodeName"].as_str())
            .collect();
        let hosts = items(&list).into_iter().filter(|host| {
            let name = host["metadata"]["name"].as_str().unwrap_or_default();
            used.contains(&name)
        });
        let hosts: Vec<Value> = hosts.map(|host| host_summary(&host)).collect();
        let what = "summary of the Kubernetes Nodes that the pods run on";
        self.object("hosts.yaml", what, json!({ "items": hosts }));
    }

    /// Adds the current and previous log of each container in a pod.
    async fn logs(&mut self, pod: &Value, directory: &str) {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let namespace = pod["metadata"]["namespace"].as_str();
        let namespace = namespace.unwrap_or(&self.namespace).to_owned();
        for container in super::items(&pod["status"]["containerStatuses"]) {
            let container_name = container["name"].as_str().unwrap_or_default();
            let restarted = container["restartCount"].as_i64().unwrap_or_default() > 0;
            for previous in [false, true].into_iter().take(1 + usize::from(restarted)) {
                let path = format!(
                    "/api/v1/namespaces/{namespace}/pods/{name}/log?container={container_name}\
                     &timestamps=true&tailLines={}&limitBytes={}&previous={previous}",
                    self.log_lines,
                    limits::LOG_BYTES,
                );
                let suffix = if previous { ".previous" } else { "" };
                let file = format!("logs/{directory}/{name}.{container_name}{suffix}.log");
                let api_call = ApiCall::new("get", "pods/log", Some(&namespace));
                match self.client.text(api_call, &path).await {
                    Ok(log) => {
                        let what = format!("the last {} lines", self.log_lines);
                        self.add(file, what, redact::text(&log));
                    }
                    Err(error) => self.omit(file, &error),
                }
            }
        }
    }

    /// Adds the operator's pods, Deployment, Lease and logs.
    async fn operator(&mut self, fallback: &str) {
        let selector = format!(
            "{}%2C{}",
            label("app.kubernetes.io/name", names::APP_NAME),
            label("app.kubernetes.io/component", names::COMPONENT_OPERATOR)
        );
        let cluster_wide = format!("/api/v1/pods?labelSelector={selector}");
        let api_call = ApiCall::new("list", "pods", None);
        let mut pods = self.client.raw::<Value>(api_call, &cluster_wide).await;
        if pods.is_err() {
            let path = format!("/api/v1/namespaces/{fallback}/pods?labelSelector={selector}");
            let api_call = ApiCall::new("list", "pods", Some(fallback));
            pods = self.client.raw::<Value>(api_call, &path).await;
        }
        let list = match pods {
            Ok(list) => list,
            Err(error) => {
                self.omit("the operator: pods, Deployment, lease, logs", &error);
                return;
            }
        };
        let pods = items(&list);
        self.object("operator/pods.yaml", "pods of the operator", list);
        let namespaces: BTreeSet<&str> = pods
            .iter()
            .filter_map(|pod| pod["metadata"]["namespace"].as_str())
            .collect();
        if namespaces.is_empty() {
            self.omit("the operator", &"no operator pod was found");
        }
        for namespace in namespaces {
            let deployments = format!(
                "{}?labelSelector={selector}",
                collection::<Deployment>(namespace)
            );
            let lease = format!(
                "{}/{}",
                collection::<Lease>(namespace),
                super::OPERATOR_LEASE
            );
            for (resource, path, name) in [
                ("deployments.apps", deployments, "deployment"),
                ("leases.coordination.k8s.io", lease, "lease"),
            ] {
                let what = format!("{name} of the operator in {namespace}");
                if let Some(object) = self.read(resource, &path, &what).await {
                    self.object(&format!("operator/{namespace}-{name}.yaml"), &what, object);
                }
            }
        }
        for pod in &pods {
            self.logs(pod, "operator").await;
        }
    }

    /// Adds the versions of Kubernetes, the CRDs and this plugin.
    async fn versions(&mut self) {
        let kubernetes = self
            .read("version", "/version", "version of Kubernetes")
            .await;
        let mut definitions = Vec::new();
        for name in ["standbyclusters.standby.dev", "standbyviews.standby.dev"] {
            let path = format!("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/{name}");
            let what = format!("CRD {name}");
            let resource = "customresourcedefinitions.apiextensions.k8s.io";
            if let Some(found) = self.read(resource, &path, &what).await {
                definitions.push(crd_summary(&found));
            }
        }
        let versions = json!({
            "plugin": env!("CARGO_PKG_VERSION"),
            "kubernetes": kubernetes,
            "definitions": definitions,
        });
        let what = "versions of Kubernetes, the CRDs and the plugin";
        self.object("versions.yaml", what, versions);
    }
}

fn items(list: &Value) -> Vec<Value> {
    super::items(&list["items"]).to_vec()
}

/// The URL path of a namespace's objects of the kind `K`.
fn collection<K: Resource<DynamicType = ()>>(namespace: &str) -> String {
    K::url_path(&(), Some(namespace))
}

/// Encodes a label selector for a URL query.
fn label(name: &str, value: &str) -> String {
    format!("{}%3D{value}", name.replace('/', "%2F"))
}

fn event_line(event: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("-").replace('\n', " ");
    let time = [
        &event["lastTimestamp"],
        &event["eventTime"],
        &event["metadata"]["creationTimestamp"],
    ];
    let time = time
        .into_iter()
        .find(|time| time.is_string())
        .unwrap_or(&Value::Null);
    format!(
        "{} {} {} {}/{}: {}\n",
        text(time),
        text(&event["type"]),
        text(&event["reason"]),
        text(&event["involvedObject"]["kind"]),
        text(&event["involvedObject"]["name"]),
        text(&event["message"]),
    )
}

fn host_summary(host: &Value) -> Value {
    let mut summary = json!({
        "metadata": {"name": host["metadata"]["name"]},
        "spec": {},
        "status": {
            "conditions": host["status"]["conditions"],
            "nodeInfo": host["status"]["nodeInfo"],
            "allocatable": host["status"]["allocatable"],
        },
    });
    for field in HOST_FIELDS {
        if !host["spec"][field].is_null() {
            summary["spec"][field] = host["spec"][field].clone();
        }
    }
    let zone = &host["metadata"]["labels"]["topology.kubernetes.io/zone"];
    summary["metadata"]["zone"] = zone.clone();
    summary
}

fn crd_summary(definition: &Value) -> Value {
    let versions = super::items(&definition["spec"]["versions"]).iter();
    let versions: Vec<&Value> = versions.map(|version| &version["name"]).collect();
    json!({
        "name": definition["metadata"]["name"],
        "created": definition["metadata"]["creationTimestamp"],
        "generation": definition["metadata"]["generation"],
        "labels": definition["metadata"]["labels"],
        "versions": versions,
        "conditions": definition["status"]["conditions"],
    })
}
