//! A real Prometheus on loopback, configured from the chart's own rules and `PodMonitor`s.

use std::collections::BTreeMap;
use std::fs::File;
use std::net::TcpListener;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt;
use kube::api::ListParams;
use kube::core::Selector;
use serde::Deserialize;
use serde_json::{Value, json};
use standby_venv::prometheus_program;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::cluster::Cluster;
use crate::command;
use crate::error::{Error, Result};
use crate::operator::{OPERATOR_NAMESPACE, RELEASE, operator_pods};
use crate::paths;

/// A running Prometheus. Dropping it kills the process and removes its data.
pub struct Prometheus {
    url: String,
    _process: Child,
    directory: TempDir,
}

/// One result of a query.
#[derive(Debug, Deserialize)]
pub struct Sample {
    /// The labels.
    pub metric: BTreeMap<String, String>,
    /// The time and the value, which may be `NaN`.
    pub value: (f64, String),
}

impl Prometheus {
    /// Starts scraping the operators, and the nodes and relays in `namespace`, every second.
    pub async fn start(cluster: &Cluster, namespace: &str) -> Result<Self> {
        Self::start_with(cluster, namespace, Duration::from_secs(1)).await
    }

    /// Like [`Prometheus::start`], with another interval for scrapes and rules.
    pub async fn start_with(cluster: &Cluster, namespace: &str, every: Duration) -> Result<Self> {
        let every = format!("{}s", every.as_secs());
        let directory = tempfile::tempdir().map_err(Error::file("create", std::env::temp_dir()))?;
        let path = |name: &str| directory.path().join(name);
        let rules = chart_object(cluster, "prometheusrule", "prometheusRule").await?;
        let jobs = [
            operator_job(cluster).await?,
            pod_job(cluster, namespace, "nodes", "metrics").await?,
            pod_job(cluster, namespace, "relays", "relaymetrics").await?,
        ];
        let config = json!({
            "global": {"scrape_interval": every, "evaluation_interval": every},
            "rule_files": ["rules.yaml"],
            "scrape_configs": jobs,
        });
        for (name, value) in [("rules.yaml", &rules["spec"]), ("prometheus.yaml", &config)] {
            std::fs::write(path(name), value.to_string()).map_err(Error::file("write", name))?;
        }
        let address = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let address = address.map_err(Error::file("bind", "127.0.0.1:0"))?;
        let log = File::create(path("log")).map_err(Error::file("create", path("log")))?;
        let process = Command::new(prometheus_program("prometheus"))
            .args(["--config.file=prometheus.yaml", "--storage.tsdb.path=data"])
            .args([
                "--log.level=warn",
                &format!("--web.listen-address={address}"),
            ])
            .current_dir(directory.path())
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .map_err(Error::file("start", prometheus_program("prometheus")))?;
        Ok(Self {
            url: format!("http://{address}"),
            _process: process,
            directory,
        })
    }

    /// Evaluates an instant query.
    pub async fn query(&self, expression: &str) -> Result<Vec<Sample>> {
        let arguments = ["query", "instant", "--format=json", &self.url, expression];
        let found = command::run(
            &prometheus_program("promtool").to_string_lossy(),
            &arguments,
        )
        .await?;
        Ok(serde_json::from_str(&found)?)
    }

    /// The warnings and errors that Prometheus has logged.
    pub fn log(&self) -> Result<String> {
        let path = self.directory.path().join("log");
        std::fs::read_to_string(&path).map_err(Error::file("read", path))
    }
}

/// Renders the only object of a template, with `metrics.{value}` enabled.
async fn chart_object(cluster: &Cluster, template: &str, value: &str) -> Result<Value> {
    let chart = paths::chart();
    let arguments = [
        "template",
        RELEASE,
        &chart.to_string_lossy(),
        &format!("--namespace={OPERATOR_NAMESPACE}"),
        &format!("--show-only=templates/{template}.yaml"),
        &format!("--set=metrics.service=false,metrics.{value}.enabled=true"),
    ];
    Ok(serde_yaml::from_str(&cluster.api.helm(&arguments).await?)?)
}

/// A static target with the labels that Kubernetes service discovery and the Prometheus Operator add.
fn target(pod: &Pod, port: u16) -> Option<Value> {
    let address = pod.status.as_ref()?.pod_ip.as_ref()?;
    let mut labels = json!({
        "namespace": pod.namespace(),
        "pod": pod.name_any(),
        "__meta_kubernetes_namespace": pod.namespace(),
        "__meta_kubernetes_pod_name": pod.name_any(),
        "__meta_kubernetes_pod_node_name": pod.spec.as_ref()?.node_name,
    });
    for (name, value) in pod.labels() {
        let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        labels[format!("__meta_kubernetes_pod_label_{name}")] = json!(value);
    }
    Some(json!({"targets": [format!("{address}:{port}")], "labels": labels}))
}

async fn operator_job(cluster: &Cluster) -> Result<Value> {
    let pods = operator_pods(cluster).await?;
    let targets: Vec<Value> = pods.iter().filter_map(|pod| target(pod, 8080)).collect();
    Ok(json!({"job_name": "operator", "static_configs": targets}))
}

/// The job that the Prometheus Operator would derive from the `PodMonitor` in `template`.
async fn pod_job(cluster: &Cluster, namespace: &str, name: &str, template: &str) -> Result<Value> {
    let monitor = chart_object(cluster, template, "podMonitor").await?;
    let selector: LabelSelector = serde_json::from_value(monitor["spec"]["selector"].clone())?;
    let selector = Selector::try_from(selector)
        .map_err(|error| Error::Unexpected(format!("the PodMonitor's selector: {error}")))?;
    let selected = ListParams::default().labels_from(&selector);
    let pods = cluster
        .api
        .objects::<Pod>(namespace)
        .list(&selected)
        .await?;
    let targets: Vec<Value> = pods.iter().filter_map(|pod| target(pod, 2382)).collect();
    let relabelings = monitor["spec"]["podMetricsEndpoints"][0]["relabelings"].to_string();
    let relabelings = relabelings
        .replace("sourceLabels", "source_labels")
        .replace("targetLabel", "target_label");
    let relabelings: Value = serde_json::from_str(&relabelings)?;
    Ok(json!({"job_name": name, "static_configs": targets, "relabel_configs": relabelings}))
}
