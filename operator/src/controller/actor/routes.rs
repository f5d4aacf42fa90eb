//! Performs a batch of writes for `NAME-ha`, `NAME-nodes` or the per-host relay.

use standby_operator_core::reconciler::background::{RouteBatch, RouteDone, RouteObjects};

use super::refusals::write_result;
use crate::context::Context;
use crate::controller::apply::{endpoints, routes};

pub(super) async fn run(context: &Context, batch: RouteBatch) -> RouteDone {
    let write_slices = async || {
        let written = endpoints::write_slices(context, batch.slices.as_ref()?).await;
        Some(write_result(context, "routes", written.map_err(Into::into)))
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

#[cfg(test)]
mod tests;
