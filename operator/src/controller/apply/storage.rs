//! Reads volumes and storage classes, which are not cached.

use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;

use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, call_api};

/// A volume's required node affinity. `None` if it has none, or if the volume is gone, which its
/// PVC reports as `Lost`.
pub async fn volume_affinity(
    context: &Context,
    volume: &str,
) -> Result<Option<NodeSelector>, ApiError> {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let what = format!("read PersistentVolume {volume}");
    let found = call_api(BACKGROUND, what, volumes.get_opt(volume)).await?;
    Ok(found.and_then(|volume| volume.spec?.node_affinity?.required))
}

/// Whether a storage class allows volume expansion. `None` if the class does not exist.
pub async fn expandable(context: &Context, class: &str) -> Result<Option<bool>, ApiError> {
    let found = storage_class(context, class).await?;
    Ok(found.map(|class| class.allow_volume_expansion == Some(true)))
}

pub(super) async fn storage_class(
    context: &Context,
    name: &str,
) -> Result<Option<StorageClass>, ApiError> {
    let classes: Api<StorageClass> = Api::all(context.client.clone());
    let what = format!("read StorageClass {name}");
    call_api(BACKGROUND, what, classes.get_opt(name)).await
}
