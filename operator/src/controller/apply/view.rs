//! Live reads and compare-and-swap writes of the view object. The recorded view never comes from a cache.

use kube::api::{Api, PostParams};
use standby_api::StandbyView;
use standby_operator_core::reconciler::ViewWrite;

use crate::context::Context;
use crate::k8s::call::{
    ApiError, CallPolicy, FAILOVER, MANAGER, call_api, call_hedged, write_hedged,
};
use crate::k8s::find::Find as _;
use crate::key::Key;

/// Reads the view object, if it exists.
pub async fn read(
    context: &Context,
    key: &Key,
    policy: CallPolicy,
) -> Result<Option<StandbyView>, ApiError> {
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    let found = call_hedged(policy, "read the StandbyView", || views.find(&key.name)).await?;
    Ok(found.map(without_managed_fields))
}

/// Creates or replaces the view object and returns it as stored.
pub async fn write(
    context: &Context,
    key: &Key,
    write: &ViewWrite,
) -> Result<StandbyView, ApiError> {
    let views: Api<StandbyView> = Api::namespaced(context.client.clone(), &key.namespace);
    let params = PostParams {
        field_manager: Some(MANAGER.into()),
        dry_run: false,
    };
    let stored = match write {
        ViewWrite::Replace(object) => {
            let replace = || views.replace(&key.name, &params, object);
            write_hedged(FAILOVER, "record the view", &views, object, replace).await
        }
        ViewWrite::Create(object) => {
            let create = views.create(&params, object);
            call_api(FAILOVER, "record the first view", create).await
        }
    };
    stored.map(without_managed_fields)
}

/// The reconciler keeps the object, and these fields are most of it. The API server retains them
/// when a replacement omits them.
fn without_managed_fields(mut view: StandbyView) -> StandbyView {
    view.metadata.managed_fields = None;
    view
}
