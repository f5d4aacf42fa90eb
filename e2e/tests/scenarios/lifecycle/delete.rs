//! `kubectl delete` keeps a cluster's PVCs and its CA, which one more command removes. With
//! `deletionPolicy: Delete` nothing stays.

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use standby_api::StandbyView;
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::NAMESPACE_GONE_TIMEOUT;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("goes") + "    deletionPolicy: Delete\n";
    env.database_with(&text).await?;
    remove(env, "goes").await?;
    let pvcs = names::<PersistentVolumeClaim>(env)
        .await
        .map_err(Error::Unexpected)?;
    ensure(pvcs.is_empty(), || format!("PVCs left: {pvcs:?}"))?;
    poll_until(
        "the volumes to be deleted",
        NAMESPACE_GONE_TIMEOUT,
        async || {
            let left = env.cluster.api.volumes_of(&env.namespace).await;
            let left = left.map_err(|error| error.to_string())?;
            if left.is_empty() {
                Ok(())
            } else {
                Err(format!("{} volumes", left.len()))
            }
        },
    )
    .await?;

    env.database("stays").await?;
    let before = names::<PersistentVolumeClaim>(env)
        .await
        .map_err(Error::Unexpected)?;
    remove(env, "stays").await?;
    let after = names::<PersistentVolumeClaim>(env)
        .await
        .map_err(Error::Unexpected)?;
    ensure(after == before && after.len() == 3, || {
        format!("PVCs before: {before:?}, after: {after:?}")
    })?;
    let shell = async |command| env.cluster.api.shell(&env.namespace, command).await;
    shell("kubectl get secret stays-ca").await?;
    shell("kubectl get events --field-selector reason=Retained | grep stays-3").await?;
    shell("kubectl delete pvc,secret -l standby.dev/cluster=stays").await?;
    let left = shell("kubectl get pvc,secret --output name").await?;
    ensure(left.trim().is_empty(), || format!("left: {left}"))
}

/// Deletes a `StandbyCluster` and waits until its objects, except the retained ones, are gone.
async fn remove(env: &TestEnv, name: &str) -> Result<()> {
    let api = &env.cluster.api;
    let limit = format!("--timeout={}s", NAMESPACE_GONE_TIMEOUT.as_secs());
    api.kubectl(&[
        "delete",
        "standbycluster",
        name,
        "-n",
        &env.namespace,
        &limit,
    ])
    .await?;
    poll_until(
        &format!("the objects of {name} to be deleted"),
        NAMESPACE_GONE_TIMEOUT,
        async || {
            let mut left = names::<Pod>(env).await?;
            left.extend(names::<Service>(env).await?);
            left.extend(names::<Secret>(env).await?);
            left.extend(names::<StandbyView>(env).await?);
            left.extend(names::<PodDisruptionBudget>(env).await?);
            if name == "goes" {
                left.extend(names::<PersistentVolumeClaim>(env).await?);
            }
            left.retain(|object| object != "stays-ca");
            if left.is_empty() {
                Ok(())
            } else {
                Err(left.join(", "))
            }
        },
    )
    .await
}

async fn names<K>(env: &TestEnv) -> std::result::Result<Vec<String>, String>
where
    K: Resource<Scope = NamespaceResourceScope> + Clone + DeserializeOwned + std::fmt::Debug,
    K::DynamicType: Default,
{
    let api = env.cluster.api.objects::<K>(&env.namespace);
    let list = api
        .list(&ListParams::default())
        .await
        .map_err(|error| error.to_string())?;
    Ok(list.items.iter().map(ResourceExt::name_any).collect())
}
