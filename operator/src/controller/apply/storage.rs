//! Reads volumes and storage classes, which are not cached.

use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, ResourceExt};
use standby_operator_core::resources::pod::resource_quota;
use standby_operator_core::resources::pvc;
use standby_operator_core::spec::last_healthy::Revision;
use standby_operator_core::spec::validate::{ValidatedCluster, bytes};

use super::{StepError, objects, pods};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, call_api};
use crate::k8s::find::Find as _;
use crate::limits::{VOLUME_PAGES_MAX, VOLUMES_PER_PAGE};

/// The provisioner of a class whose volumes are made by hand.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The annotations that mark the default class.
const DEFAULT_CLASS: [&str; 2] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
];

/// A volume's required node affinity. `None` if it has none, or if the volume is gone, which its
/// PVC reports as `Lost`.
pub async fn volume_affinity(
    context: &Context,
    volume: &str,
) -> Result<Option<NodeSelector>, ApiError> {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let what = format!("read PersistentVolume {volume}");
    let found = call_api(BACKGROUND, what, volumes.find(volume)).await?;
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
    call_api(BACKGROUND, what, classes.find(name)).await
}

/// Checks that `node` would get a new volume of `size`, and a pod for it. A class can be deleted while
/// its volumes work, a volume that was made by hand does not bind again, and a quota can be lowered.
pub(super) async fn check_replacement(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    size: u64,
) -> Result<(), StepError> {
    let named = cluster.for_node(node).storage.storage_class_name.as_deref();
    let why = match why_no_volume(context, named, size).await? {
        Some(why) => Some(why),
        None => why_refused(context, cluster, node, size).await?,
    };
    let node = node.to_owned();
    why.map_or(Ok(()), |why| Err(StepError::NoVolume { node, why }))
}

/// Why the API server would refuse the node's next PVC or pod, according to dry runs.
async fn why_refused(
    context: &Context,
    cluster: &ValidatedCluster,
    node: &str,
    size: u64,
) -> Result<Option<String>, StepError> {
    let pvc = pvc::volume_claim(cluster, node, size);
    // Quotas still count the old PVC.
    if let Err(error) = objects::dry_run(context, cluster, &pvc).await {
        match pods::refusal_message(&error) {
            Some(why) if resource_quota::is_only_full(why) => {}
            Some(why) => return Ok(Some(why.to_owned())),
            None => return Err(error),
        }
    }
    // A missing pod is created from either spec.
    let mut refusal = None;
    for revision in [Revision::LastHealthy, Revision::Desired] {
        match pods::check_replacement(context, cluster, node, revision).await {
            Err(StepError::PodRefused { why, .. } | StepError::PodCannotStart { why, .. }) => {
                refusal = Some(why);
            }
            result => return result.map(|()| None),
        }
    }
    Ok(refusal)
}

/// Why a PVC of the class `named`, or else of the default class, would get no volume of `size`.
/// Returns `None` if it would get one.
async fn why_no_volume(
    context: &Context,
    named: Option<&str>,
    size: u64,
) -> Result<Option<String>, ApiError> {
    let class = match named {
        Some(name) => storage_class(context, name).await?,
        None => default_class(context).await?,
    };
    if class
        .as_ref()
        .is_some_and(|class| class.provisioner != NO_PROVISIONER)
    {
        return Ok(None);
    }
    let found = class.map(|class| class.name_any());
    let name = found.as_deref().or(named).unwrap_or_default();
    if has_available_volume(context, name, size).await? {
        return Ok(None);
    }
    let problem = match (&found, named) {
        (Some(name), _) => format!("StorageClass {name} has no provisioner"),
        (None, Some(name)) => format!("StorageClass {name} does not exist"),
        (None, None) => "there is no default StorageClass".to_owned(),
    };
    Ok(Some(format!(
        "{problem}, and no PersistentVolume of {} MiB is available for it: create either",
        size.div_ceil(1 << 20)
    )))
}

/// Of several default classes, Kubernetes uses the newest.
async fn default_class(context: &Context) -> Result<Option<StorageClass>, ApiError> {
    let classes: Api<StorageClass> = Api::all(context.client.clone());
    let params = ListParams::default();
    let all = call_api(BACKGROUND, "list StorageClasses", classes.list(&params)).await?;
    let defaults = all.items.into_iter().filter(|class| {
        let mut marks = DEFAULT_CLASS
            .iter()
            .filter_map(|key| class.annotations().get(*key));
        marks.any(|value| value == "true")
    });
    Ok(defaults.max_by_key(ResourceExt::creation_timestamp))
}

async fn has_available_volume(context: &Context, class: &str, size: u64) -> Result<bool, ApiError> {
    let volumes: Api<PersistentVolume> = Api::all(context.client.clone());
    let fits = |volume: &PersistentVolume| {
        let spec = volume.spec.as_ref()?;
        let status = volume.status.as_ref()?;
        Some(
            status.phase.as_deref()? == "Available"
                && spec.storage_class_name.as_deref().unwrap_or_default() == class
                && bytes(spec.capacity.as_ref()?.get("storage")?)? >= size,
        )
    };
    let mut params = ListParams::default().limit(VOLUMES_PER_PAGE);
    for _ in 0..VOLUME_PAGES_MAX {
        let page = call_api(BACKGROUND, "list PersistentVolumes", volumes.list(&params)).await?;
        if page.items.iter().any(|volume| fits(volume) == Some(true)) {
            return Ok(true);
        }
        match page.metadata.continue_.filter(|next| !next.is_empty()) {
            Some(next) => params = params.continue_token(&next),
            None => break,
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests;
