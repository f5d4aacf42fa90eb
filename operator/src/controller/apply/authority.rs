//! Loads, creates and replaces a cluster's CAs.
//!
//! A Secret with the name of a CA may be another tool's. It signs certificates only if the administrator
//! says so, or if the cluster has used it before, and the operator never changes it.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, PostParams};
use serde_json::Value;
use standby_api::names;
use standby_operator_core::resources::pki::Authority;
use standby_operator_core::resources::{ca_rotation, meta, secret};
use standby_operator_core::spec::validate::ValidatedCluster;
use tracing::info;

use super::objects::{self, delete_own};
use super::{StepError, inherit};
use crate::context::Context;
use crate::k8s::call::{ApiError, BACKGROUND, MANAGER, call_api};
use crate::key::Key;
use crate::mutant::Mutant;

/// One of a cluster's CAs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ca {
    /// It signs for nodes, clients and the operator.
    Cluster,
    /// It signs for other sites and the archiver.
    Feed,
}

impl Ca {
    fn secret_name(self, cluster: &ValidatedCluster) -> String {
        match self {
            Self::Cluster => secret::authority_name(&cluster.name),
            Self::Feed => secret::feed_authority_name(&cluster.name),
        }
    }

    fn generate(self, cluster: &ValidatedCluster) -> Result<Authority, StepError> {
        let holder = match self {
            Self::Cluster => cluster.name.clone(),
            Self::Feed => format!("feed.{}", cluster.name),
        };
        Ok(Authority::new(
            &holder,
            &cluster.namespace,
            Timestamp::now(),
        )?)
    }
}

/// How far a revocation of certificates has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Revocation {
    /// No revocation is requested, or its last step has failed.
    #[default]
    Idle,
    /// Further steps follow.
    InProgress,
    /// The request with this value is complete.
    Finished(String),
}

/// Reads a Secret, and records when its certificate expires.
pub(super) async fn get(
    context: &Context,
    namespace: &str,
    name: &str,
) -> Result<Option<Secret>, StepError> {
    let found = objects::read::<Secret>(context, namespace, name).await?;
    Ok(found.inspect(|secret| context.metrics.per_cluster.record_certificate(secret)))
}

/// Uses create instead of apply, so that only one of two racing operators succeeds. This also
/// avoids overwriting an earlier cluster's Secret, which is about to be garbage-collected.
pub(super) async fn create(context: &Context, secret: &Secret) -> Result<Secret, ApiError> {
    let namespace = secret.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(context.client.clone(), &namespace);
    let params = PostParams {
        field_manager: Some(MANAGER.into()),
        ..PostParams::default()
    };
    let what = format!("create Secret {}", secret.name_any());
    call_api(BACKGROUND, what, secrets.create(&params, secret)).await
}

/// Whether a Secret is owned by an earlier cluster with this `name` instead of the one with this `uid`.
pub(super) fn is_left_over(secret: &Secret, name: &str, uid: &str) -> bool {
    let owners = secret.owner_references().iter();
    let clusters = owners.filter(|owner| owner.kind == "StandbyCluster" && owner.name == name);
    let uids: Vec<&str> = clusters.map(|owner| owner.uid.as_str()).collect();
    !uids.is_empty() && !uids.contains(&uid)
}

/// Loads or creates a CA. Also returns its Secret if that already existed. An existing CA is never
/// replaced here, because certificates depend on it. Fails while an earlier cluster's Secret exists.
pub(super) async fn load(
    context: &Context,
    cluster: &ValidatedCluster,
    ca: Ca,
) -> Result<(Authority, Option<Secret>), StepError> {
    let name = ca.secret_name(cluster);
    let read = async || {
        let found = get(context, &cluster.namespace, &name).await?;
        Ok::<_, StepError>(found.filter(|found| !is_left_over(found, &cluster.name, &cluster.uid)))
    };
    let mut found = read().await?;
    if found.is_none() {
        let created = ca.generate(cluster)?;
        let new_secret = secret::named_authority(cluster, name.clone(), &created);
        match create(context, &inherit::added(cluster, &new_secret)).await {
            Ok(_) => {
                info!(secret = name, "created a CA");
                return Ok((created, None));
            }
            // Another operator replica may have created it in the meantime.
            Err(error) if error.is_conflict() => found = read().await?,
            Err(error) => {
                if Mutant::FailedCreationUndone.is_on() {
                    Box::pin(delete_own::<Secret>(context, cluster, &name)).await?;
                }
                return Err(error.into());
            }
        }
    }
    let Some(found) = found else {
        return Err(StepError::LeftOver { secret: name });
    };
    let is_offered = found
        .annotations()
        .get(names::ANNOTATION_USE_CA)
        .is_some_and(|value| value == "true");
    if !meta::is_own(cluster, &found.metadata)
        && !is_offered
        && !is_in_use(context, cluster, ca).await?
    {
        return Err(StepError::ForeignCa { secret: name });
    }
    Ok((Authority::from_secret(&found)?, Some(found)))
}

/// Whether the cluster already has certificates from this CA. Earlier releases used any Secret with a
/// CA's name, and their clusters must keep working.
async fn is_in_use(
    context: &Context,
    cluster: &ValidatedCluster,
    ca: Ca,
) -> Result<bool, StepError> {
    let key = Key::of(cluster);
    // A hibernated cluster has PVCs, but no pods.
    let pvcs = context.caches.pvcs(&key);
    let mut holders: Vec<String> = pvcs
        .iter()
        .map(|pvc| secret::node_name(&pvc.name_any()))
        .collect();
    holders.insert(0, secret::operator_name(&cluster.name));
    let trusted = match ca {
        Ca::Cluster => secret::KEY_CA,
        Ca::Feed => secret::KEY_FEED_CA,
    };
    for name in holders {
        let Some(holder) = get(context, &cluster.namespace, &name).await? else {
            continue;
        };
        if meta::is_own(cluster, &holder.metadata)
            && !is_left_over(&holder, &cluster.name, &cluster.uid)
            && holder.data.is_some_and(|data| data.contains_key(trusted))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Takes the next step of a rotation or revocation of the cluster's CA, if one is due. `all_current`
/// says that every certificate matches `stored`.
pub(super) async fn rotate(
    context: &Context,
    cluster: &ValidatedCluster,
    stored: &Secret,
    all_current: bool,
) -> Result<Revocation, StepError> {
    let request = cluster.certificates.revocation.as_ref();
    if !meta::is_own(cluster, &stored.metadata) {
        if request.is_some() || ca_rotation::rotation_requested(stored) {
            let secret = stored.name_any();
            return Err(StepError::CannotRotate { secret });
        }
        return Ok(Revocation::Idle);
    }
    let name = &cluster.name;
    let namespace = &cluster.namespace;
    let now = Timestamp::now();
    if let Some(request) = request
        && ca_rotation::last_revocation(stored) != Some(request)
    {
        info!(secret = stored.name_any(), "revoking all certificates");
        let start = ca_rotation::start_revocation(stored, request, name, namespace, now)?;
        patch(context, cluster, stored, start).await?;
        return Ok(Revocation::InProgress);
    }
    if all_current && let Some(step) = ca_rotation::due(stored, now) {
        info!(secret = stored.name_any(), ?step, "rotating the CA");
        let step = ca_rotation::patch(stored, step, name, namespace, now)?;
        patch(context, cluster, stored, step).await?;
    }
    Ok(match request {
        _ if ca_rotation::is_revoking(stored) => Revocation::InProgress,
        Some(request) if all_current => Revocation::Finished(request.clone()),
        // The last step still has to reach the certificates.
        Some(_) => Revocation::InProgress,
        None => Revocation::Idle,
    })
}

/// Replaces the feed CA, if it predates the request for a revocation.
pub(super) async fn revoke_feed(
    context: &Context,
    cluster: &ValidatedCluster,
) -> Result<(), StepError> {
    let Some(request) = &cluster.certificates.revocation else {
        return Ok(());
    };
    let name = Ca::Feed.secret_name(cluster);
    let Some(stored) = get(context, &cluster.namespace, &name).await? else {
        return Ok(());
    };
    if ca_rotation::last_revocation(&stored) == Some(request) {
        return Ok(());
    }
    if meta::is_own(cluster, &stored.metadata) {
        info!(secret = name, "replacing the feed CA");
        let replacement = ca_rotation::replace(&stored, request, &Ca::Feed.generate(cluster)?);
        Ok(patch(context, cluster, &stored, replacement).await?)
    } else if cluster.needs_feed_ca() {
        Err(StepError::CannotRotate { secret: name })
    } else {
        Ok(())
    }
}

async fn patch(
    context: &Context,
    cluster: &ValidatedCluster,
    stored: &Secret,
    merge_patch: Value,
) -> Result<(), ApiError> {
    // After a conflict, another writer has performed the step. The next reconcile sees the result.
    objects::merge::<Secret>(context, cluster, "rotate", &stored.name_any(), merge_patch).await
}
