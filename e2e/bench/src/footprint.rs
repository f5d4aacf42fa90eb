//! `bench footprint`: measures the memory and CPU usage of idle nodes and operators, and the image
//! sizes.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use serde::Serialize;
use tokio::time::sleep;

use super::processes::{ProcessMeter, Usage};
use super::save;
use standby_e2e::cargo::Profile;
use standby_e2e::cluster::Cluster;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Error, Result};
use standby_e2e::faults::container_processes;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE};
use standby_e2e::progress::Progress;

/// The duration of the CPU measurement.
const IDLE: Duration = Duration::from_secs(20);
const BYTES_PER_MB: f64 = 1e6;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Results {
    images: Vec<Size>,
    processes: Vec<Process>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Size {
    name: &'static str,
    megabytes: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Process {
    pod: String,
    #[serde(flatten)]
    usage: Usage,
}

/// Measures an idle three-node cluster with two operators.
pub async fn run(number: u8, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let cluster = Cluster::attach_or_up(number, &progress).await?;
    operator::install(&cluster, 2, Profile::Release, &progress).await?;
    let namespace = cluster.api.namespace("bench-footprint").await?;
    let outcome = measure(&cluster, &namespace.name, &progress).await;
    namespace.remove().await?;
    let processes = outcome?;
    let images = ["standby-operator", "standby-node"].map(size).into_iter();
    let results = Results {
        images: images.collect::<Result<_>>()?,
        processes,
    };
    for image in &results.images {
        progress.println(&format!(
            "image {:<18} {:>6.1} MB",
            image.name, image.megabytes
        ));
    }
    for one in &results.processes {
        progress.println(&format!(
            "{:<32} {:>6.1} MiB  {:>5.2} % CPU",
            one.pod, one.usage.resident_mib, one.usage.cpu_percent
        ));
    }
    save(&results, json)
}

fn size(name: &'static str) -> Result<Size> {
    let path = Profile::Release.binary(name);
    let bytes = std::fs::metadata(&path)
        .map_err(Error::file("stat", path))?
        .len();
    let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
    Ok(Size {
        name,
        megabytes: f64::from(bytes) / BYTES_PER_MB,
    })
}

async fn measure(cluster: &Cluster, namespace: &str, progress: &Progress) -> Result<Vec<Process>> {
    Database::create(cluster, namespace, "idle").await?;
    let mut found = Vec::new();
    for (namespace, container) in [
        (namespace, Some(NODE_CONTAINER)),
        (OPERATOR_NAMESPACE, None),
    ] {
        let pods: Api<Pod> = cluster.api.objects(namespace);
        for pod in pods.list(&ListParams::default()).await?.items {
            let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
            let container = container
                .or(first.map(|one| one.name.as_str()))
                .unwrap_or_default();
            for process in container_processes(cluster, &pod, container)? {
                found.push((pod.name_any(), ProcessMeter::begin(process)?));
            }
        }
    }
    let step = progress.step("measuring the CPU usage of an idle cluster");
    sleep(IDLE).await;
    step.done();
    found
        .into_iter()
        .map(|(pod, meter)| {
            let usage = meter.end(IDLE.as_secs_f64())?;
            Ok(Process { pod, usage })
        })
        .collect()
}
