//! Performs a batch of writes for `NAME-ha`, `NAME-nodes` or the per-host relay.

use k8s_openapi::api::core::v1::Endpoints;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use standby_operator_core::reconciler::background::{RouteBatch, RouteDone, RouteObjects};
use tracing::warn;

use super::events::intervention_event;
use super::refusals::write_result;
use crate::context::Context;
use crate::controller::apply::{StepError, endpoints, routes};
use crate::k8s::call::{BACKGROUND, apply};

pub(super) async fn run(context: &Context, batch: RouteBatch) -> RouteDone {
    let write_slices = async || {
        let written = publish(context, batch.slices.as_ref()?, batch.endpoints()).await;
        Some(write_result(context, "routes", written))
    };
    let (mut objects, mut slices) = (None, None);
    if batch.slices_first {
        slices = write_slices().await;
    }
    if let Some(wanted) = &batch.objects {
        let applied = match wanted {
            RouteObjects::Service(it) => routes::service(context, &batch.cluster, it).await,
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
    slices: &[EndpointSlice],
    for_kube_dns: Option<Endpoints>,
) -> Result<(), StepError> {
    endpoints::write_slices(context, slices).await?;
    if let Some(object) = for_kube_dns
        && let Err(error) = apply(&context.client, &object, BACKGROUND).await
    {
        let error = StepError::from(error);
        if intervention_event(&error).is_none() {
            return Err(error);
        }
        warn!(%error, "kube-dns cannot resolve the nodes without Endpoints; CoreDNS can");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
