//! Creates the cluster `db` in the current context's namespace, and waits until it is Ready.

use std::time::Duration;

use anyhow::Context as _;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::{Api, PostParams};
use kube::runtime::wait::await_condition;
use standby_api::names::CONDITION_READY;
use standby_api::v1alpha1::{StandbyCluster, StandbyClusterSpec, Storage};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let clusters = Api::default_namespaced(kube::Client::try_default().await?);

    let mut spec = StandbyClusterSpec::new(Storage::new(Quantity("1Gi".into())));
    spec.instances = 3;
    let cluster = StandbyCluster::new("db", spec);
    clusters.create(&PostParams::default(), &cluster).await?;

    let ready = await_condition(clusters, "db", |cluster: Option<&StandbyCluster>| {
        cluster.is_some_and(is_ready)
    });
    let ready = tokio::time::timeout(Duration::from_mins(5), ready).await;
    let cluster = ready.context("the cluster is not Ready; its conditions say why")??;
    let primary = cluster.and_then(|cluster| cluster.status?.primary);
    eprintln!("the primary is {}", primary.unwrap_or_default());
    Ok(())
}

/// After a change to the spec, the status describes the previous one for a moment.
fn is_ready(cluster: &StandbyCluster) -> bool {
    let Some(status) = &cluster.status else {
        return false;
    };
    let mut conditions = status.conditions.iter();
    status.observed_generation == cluster.metadata.generation
        && conditions.any(|one| one.type_ == CONDITION_READY && one.status == "True")
}
