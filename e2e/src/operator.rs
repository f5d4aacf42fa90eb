//! Installs and scales the operator, and finds its pods and its leader.

use std::path::Path;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use kube::api::{Api, ListParams, Patch, PatchParams};
use serde_json::{Value, json};
pub use standby_dist::{OPERATOR_NAMESPACE, RELEASE};

use crate::cargo::Profile;
use crate::cluster::Cluster;
use crate::cluster::layout::HostName;
use crate::command::poll_until;
use crate::error::{Error, Result};
use crate::images;
use crate::kubernetes::is_ready;
use crate::limits::NODE_READY_TIMEOUT;
use crate::paths;
use crate::progress::Progress;

/// The container name in an operator's pod.
pub const OPERATOR_CONTAINER: &str = "operator";

/// Builds and loads the images, and installs the chart with `operators` replicas.
pub async fn install(
    cluster: &Cluster,
    operators: u8,
    profile: Profile,
    progress: &Progress,
) -> Result<()> {
    let archives = images::build(profile, progress).await?;
    let step = progress.step("loading the images on every host");
    cluster.load(&archives).await?;
    step.done();
    let step = progress.step("helm install");
    deploy(cluster, &paths::chart(), images::TAG, operators).await?;
    // The tag may now refer to a new build, so restart existing pods.
    let target = format!("deployment/{}", operator_deployment(cluster).await?);
    let restart = ["-n", OPERATOR_NAMESPACE, "rollout", "restart", &target];
    cluster.api.kubectl(&restart).await?;
    wait_for_rollout(cluster, &target).await?;
    step.done();
    Ok(())
}

/// Installs or upgrades the Helm release to `chart` and the images with `tag`, which must be
/// loaded, and waits until the operators run.
pub async fn deploy(cluster: &Cluster, chart: &Path, tag: &str, operators: u8) -> Result<()> {
    deploy_with(cluster, chart, tag, operators, &[]).await
}

/// Like [`deploy`], with further `flags` for Helm.
pub async fn deploy_with(
    cluster: &Cluster,
    chart: &Path,
    tag: &str,
    operators: u8,
    flags: &[&str],
) -> Result<()> {
    let chart = chart.to_string_lossy();
    let values = format!(
        "image.repository=standby-operator,image.tag={tag},image.pullPolicy=Never,\
         nodeImage.repository=standby-node,nodeImage.tag={tag}"
    );
    let replicas = format!("replicaCount={operators}");
    let mut arguments = vec!["upgrade", "--install", RELEASE, chart.as_ref()];
    arguments.extend(["--namespace", OPERATOR_NAMESPACE, "--create-namespace"]);
    arguments.extend(["--set-string", &values, "--set", &replicas]);
    arguments.extend(flags);
    // Tests scale the operator outside Helm.
    arguments.push("--force-conflicts");
    cluster.api.helm(&arguments).await?;
    let name = operator_deployment(cluster).await?;
    wait_for_rollout(cluster, &format!("deployment/{name}")).await
}

/// Waits until a Deployment's rollout is complete.
async fn wait_for_rollout(cluster: &Cluster, target: &str) -> Result<()> {
    let limit = format!("--timeout={}s", NODE_READY_TIMEOUT.as_secs());
    let status = [
        "-n",
        OPERATOR_NAMESPACE,
        "rollout",
        "status",
        target,
        &limit,
    ];
    cluster.api.kubectl(&status).await.map(drop)
}

/// The name of the operator's Deployment.
pub async fn operator_deployment(cluster: &Cluster) -> Result<String> {
    let found = ["-n", OPERATOR_NAMESPACE, "get", "deployments", "-o", "name"];
    let names = cluster.api.kubectl(&found).await?;
    let name = names
        .lines()
        .next()
        .and_then(|line| line.rsplit('/').next());
    name.map(String::from)
        .ok_or_else(|| Error::Unexpected("the chart created no Deployment".to_owned()))
}

/// Scales the operator and waits until exactly `count` pods are ready.
pub async fn scale_operator(cluster: &Cluster, count: u8) -> Result<()> {
    run_operators(cluster, count, &Value::Null).await
}

async fn run_operators(cluster: &Cluster, count: u8, node_selector: &Value) -> Result<()> {
    let deployments: Api<Deployment> = cluster.api.objects(OPERATOR_NAMESPACE);
    let wanted = json!({ "spec": {
        "replicas": count,
        "template": { "spec": { "nodeSelector": node_selector } },
    } });
    let name = operator_deployment(cluster).await?;
    deployments
        .patch(&name, &PatchParams::default(), &Patch::Merge(&wanted))
        .await?;
    wait_for_rollout(cluster, &format!("deployment/{name}")).await?;
    wait_for_operators(cluster, count).await
}

/// Waits until exactly `count` operator pods exist and are ready.
pub async fn wait_for_operators(cluster: &Cluster, count: u8) -> Result<()> {
    let pods: Api<Pod> = cluster.api.objects(OPERATOR_NAMESPACE);
    poll_until(
        &format!("{count} operators"),
        NODE_READY_TIMEOUT,
        async || {
            let list = pods
                .list(&ListParams::default())
                .await
                .map_err(|error| error.to_string())?;
            let ready = list.items.iter().filter(|pod| is_ready(pod)).count();
            if ready == usize::from(count) && list.items.len() == ready {
                Ok(())
            } else {
                Err(format!("{ready} of {} pods are ready", list.items.len()))
            }
        },
    )
    .await
}

/// Runs a single operator on `host` until the next [`scale_operator`], for faults that take down
/// the other hosts. Uses a node selector, because a cordon would trigger switchovers.
pub async fn pin_operator_to(cluster: &Cluster, host: HostName) -> Result<()> {
    scale_operator(cluster, 0).await?;
    let host = cluster.layout.node_name(host);
    run_operators(cluster, 1, &json!({ "kubernetes.io/hostname": host })).await
}

/// The pod of the operator that holds the leader election Lease.
pub async fn operator_leader(cluster: &Cluster) -> Result<Pod> {
    let leases: Api<k8s_openapi::api::coordination::v1::Lease> =
        cluster.api.objects(OPERATOR_NAMESPACE);
    let list = leases.list(&ListParams::default()).await?;
    let holders = list
        .items
        .iter()
        .filter_map(|lease| lease.spec.as_ref()?.holder_identity.clone());
    let holders: Vec<String> = holders.collect();
    let pods: Api<Pod> = cluster.api.objects(OPERATOR_NAMESPACE);
    let pods = pods.list(&ListParams::default()).await?;
    let leads = |pod: &Pod| {
        holders
            .iter()
            .any(|holder| holder.contains(&pod.name_any()))
    };
    let leader = pods.items.into_iter().find(leads);
    leader.ok_or_else(|| Error::Unexpected(format!("no operator pod holds the lease: {holders:?}")))
}

/// The pods of all operators.
pub async fn operator_pods(cluster: &Cluster) -> Result<Vec<Pod>> {
    let pods: Api<Pod> = cluster.api.objects(OPERATOR_NAMESPACE);
    Ok(pods.list(&ListParams::default()).await?.items)
}
