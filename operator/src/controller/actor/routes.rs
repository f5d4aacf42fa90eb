//! Performs a batch of writes for `NAME-ha`, `NAME-nodes` or the per-host relay.

use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_operator_core::reconciler::background::{RouteBatch, RouteDone, RouteObjects, Urgency};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::warn;

use super::events::intervention_event;
use super::refusals::write_result;
use crate::context::Context;
use crate::controller::apply::objects::{Object, apply_own};
use crate::controller::apply::services::apply_service;
use crate::controller::apply::{StepError, endpoints, routes};
use crate::k8s::call::{BACKGROUND, ENDPOINT, TAKEOVER};

pub(super) async fn run(context: &Context, batch: RouteBatch) -> RouteDone {
    let write_slices = async || {
        let slices = batch.slices.as_ref()?;
        let written = publish(context, &batch, slices).await;
        Some(write_result(context, "routes", written))
    };
    let mut objects = None;
    let mut slices = None;
    if batch.slices_first {
        slices = write_slices().await;
    }
    if let Some(wanted) = &batch.objects {
        let applied = match wanted {
            RouteObjects::Service(service) => apply_service(context, &batch.cluster, service).await,
            // Boxed because a `DaemonSet` is large, and few clusters have one.
            RouteObjects::Relay => Box::pin(routes::relay(context, &batch.cluster)).await,
        };
        if !batch.slices_first && applied.is_ok() {
            slices = write_slices().await;
        }
        objects = Some(write_result(context, "routes", applied));
    }
    RouteDone {
        batch,
        objects,
        slices,
    }
}

async fn publish(
    context: &Context,
    batch: &RouteBatch,
    slices: &[EndpointSlice],
) -> Result<(), StepError> {
    let cluster = &batch.cluster;
    let policy = match batch.urgency {
        Urgency::Background => BACKGROUND,
        Urgency::Takeover => TAKEOVER,
        Urgency::Failover => ENDPOINT,
    };
    endpoints::write_slices(context, cluster, slices, policy).await?;
    let loss = "kube-dns cannot resolve the nodes without Endpoints; CoreDNS can";
    apply_unless_refused(context, cluster, batch.endpoints(), loss).await?;
    let loss = "without their ConfigMap, relays need DNS to start";
    apply_unless_refused(context, cluster, batch.node_addresses(), loss).await
}

/// Applies an object that few clients need. If it is refused, logs what is lost without it.
async fn apply_unless_refused(
    context: &Context,
    cluster: &ValidatedCluster,
    object: Option<impl Object>,
    loss: &str,
) -> Result<(), StepError> {
    if let Some(object) = object
        && let Err(error) = apply_own(context, cluster, &object).await
    {
        if intervention_event(&error).is_none() {
            return Err(error);
        }
        warn!(%error, "{loss}");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
