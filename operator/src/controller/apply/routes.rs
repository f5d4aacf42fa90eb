//! Writes and removes the per-host relay.

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::api::DeleteParams;
use standby_api::addresses;
use standby_operator_core::resources::endpoint_slice::{Family, relay_slice_names};
use standby_operator_core::resources::relay;
use standby_operator_core::spec::relay::Routing;
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::StepError;
use super::objects::{apply_or_delete, apply_own, delete, delete_own, own_uid};
use super::pods::is_refusal;
use super::services::apply_service;
use crate::context::Context;

/// Makes the relay's objects match the spec. No pod runs without its `NetworkPolicy`, and the
/// Service comes first and goes last, because it is how a removed relay is found.
pub async fn relay(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    let name = addresses::relay_name(&cluster.name);
    let running = own_uid::<DaemonSet>(context, cluster, &name).await?;
    let routing = cluster.relay.as_ref().map(|relay| relay.routing);
    if routing.is_none_or(|routing| routing == Routing::Local) {
        delete_fallbacks(context, cluster).await?;
    }
    let Some(wanted) = relay::service(cluster) else {
        if let Some(uid) = running {
            // The caller comes back while the Service exists.
            return stop(context, cluster, &name, &uid).await;
        }
        delete_pod_dependencies(context, cluster).await?;
        return Ok(delete_own::<Service>(context, cluster, &name).await?);
    };
    // A refused Service must not keep a stricter policy from the pods that already run.
    let published = apply_service(context, cluster, &wanted).await;
    if published.is_err() && running.is_none() {
        return published;
    }
    if relay::on_hosts(cluster).is_none() {
        // The relays serve until the Service leads past them.
        published?;
        return match running {
            Some(uid) => stop(context, cluster, &name, &uid).await,
            None => delete_pod_dependencies(context, cluster).await,
        };
    }
    let policy_name = relay::private_name(&cluster.name);
    let policy = relay::policy(cluster);
    apply_or_delete(context, cluster, &policy_name, policy.as_ref()).await?;
    if let Some(daemon_set) = relay::daemon_set(cluster) {
        Box::pin(apply_daemon_set(context, cluster, daemon_set)).await?;
    } else if let Some(uid) = running {
        stop(context, cluster, &name, &uid).await?;
    }
    published
}

/// Deletes the slices that lead clients of `NAME-relay` to nodes.
async fn delete_fallbacks(context: &Context, cluster: &ValidatedCluster) -> Result<(), StepError> {
    let names = Family::ALL.map(|family| relay_slice_names(&cluster.name, family));
    for name in names.as_flattened() {
        if context.caches.has_slice(&cluster.namespace, name) {
            delete_own::<EndpointSlice>(context, cluster, name).await?;
        }
    }
    Ok(())
}

/// Deletes the objects that only the relays' pods needed.
async fn delete_pod_dependencies(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<(), StepError> {
    let name = relay::private_name(&cluster.name);
    delete_own::<NetworkPolicy>(context, cluster, &name).await?;
    Ok(delete_own::<ConfigMap>(context, cluster, &name).await?)
}

/// Applies the `DaemonSet`. If a policy refuses it, tries again with narrower tolerations.
async fn apply_daemon_set(
    context: &Context,
    cluster: &ValidatedCluster,
    daemon_set: DaemonSet,
) -> Result<(), StepError> {
    let refusal = match apply_own(context, cluster, &daemon_set).await {
        Err(error) if is_refusal(&error) => error,
        other => return other.map(drop),
    };
    let Some(restricted) = relay::with_named_tolerations(cluster, daemon_set) else {
        return Err(refusal);
    };
    apply_own(context, cluster, &restricted).await?;
    info!(%refusal, "the relays are accepted only with the nodes' tolerations");
    Ok(())
}

/// Deletes the `DaemonSet` in the foreground, so that it exists until its last pod is gone.
async fn stop(
    context: &Context,
    cluster: &ValidatedCluster,
    name: &str,
    uid: &str,
) -> Result<(), StepError> {
    info!(name, "stopping the relay");
    Ok(delete::<DaemonSet>(context, cluster, name, uid, DeleteParams::foreground()).await?)
}

#[cfg(test)]
mod tests;
