//! What is checked before a restore creates its cluster. `spec.bootstrap` cannot be edited, so a mistake
//! that shows later means deleting the cluster again. What the cluster starts from is the operator's decision.
//!
//! A check that the user lacks the permission for passes, and the condition `Restored` reports its cause.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Secret};
use kube::{Api, Resource, ResourceExt};
use serde::de::DeserializeOwned;
use standby_api::backup::{BACKUP_ROWS_MAX, CONDITION_BACKED_UP, RestorableRange, Restore, Store};
use standby_api::{StandbyCluster, StandbyClusterStatus, names};
use tokio::time::{Instant, sleep, timeout};

use crate::client::ApiClient;
use crate::cluster::{full_name, refused, true_condition};
use crate::error::{Error, Result};
use crate::limits::{
    API_CALL_MS, ARCHIVE_CATCH_UP_MS, CLOCK_SKEW_MS, DELETION_MS, WAIT_POLL_MS, ms,
};
use crate::progress::ProgressLine;

pub(super) fn request(cluster: &StandbyCluster) -> Option<&Restore> {
    cluster.spec.bootstrap.as_ref()?.restore.as_ref()
}

/// The time that a cluster is restored to.
pub(super) fn target_time(cluster: &StandbyCluster) -> Option<Timestamp> {
    request(cluster)?
        .target
        .as_ref()?
        .time
        .as_ref()?
        .parse()
        .ok()
}

/// The refusal of a restore whose name belongs to `existing`.
pub(super) fn name_is_taken(wanted: &StandbyCluster, existing: Option<&StandbyCluster>) -> Error {
    let resume = existing.and_then(target_time);
    let resume =
        resume.map_or_default(|time| format!(", or wait for its restore with --time {time}"));
    let why = format!("{} exists already", full_name(wanted));
    let suggestion = format!("a restore always creates a cluster: choose another name{resume}");
    refused(why, suggestion)
}

/// The cluster that an earlier run with the same request has created. Fails if another has the name,
/// and waits for one that is being deleted.
pub(super) async fn begun(
    client: &ApiClient,
    wanted: &StandbyCluster,
) -> Result<Option<StandbyCluster>> {
    let _progress = ProgressLine::start(format!("waiting for {} to be deleted", full_name(wanted)));
    let deadline = Instant::now() + ms(DELETION_MS);
    while let Some(found) = client.get(&client.namespace, &wanted.name_any()).await? {
        let is_deleted = found.metadata.deletion_timestamp.is_some();
        let is_same = request(&found) == request(wanted)
            && found.expiry().is_some() == wanted.expiry().is_some();
        // Without a target, the same request stands for newer data than a finished restore has.
        let is_outdated = request(wanted).is_some_and(|request| request.target.is_none())
            && (found.status.iter())
                .any(|status| true_condition(status, names::CONDITION_READY).is_some());
        if is_same && !is_outdated && !is_deleted {
            return Ok(Some(found));
        }
        if !is_deleted || Instant::now() >= deadline {
            return Err(name_is_taken(wanted, (!is_deleted).then_some(&found)));
        }
        sleep(ms(WAIT_POLL_MS)).await;
    }
    Ok(None)
}

async fn is_missing<K>(client: &ApiClient, name: &str) -> bool
where
    K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
        + Clone
        + DeserializeOwned
        + Debug,
{
    let api: Api<K> = Api::namespaced(client.kube.clone(), &client.namespace);
    let found = timeout(ms(API_CALL_MS), api.get_metadata_opt(name)).await;
    matches!(found, Ok(Ok(None)))
}

/// Fails unless the Secrets and the store's PVC exist that the restore and the nodes need.
pub(super) async fn references(client: &ApiClient, wanted: &StandbyCluster) -> Result<()> {
    let store = &request(wanted).expect("the manifest is a restore's").store;
    let (tls, auth) = (&wanted.spec.tls, wanted.spec.etcd.auth.as_ref());
    let of_store = [
        &store.credentials_secret,
        &store.ca_secret,
        &store.encryption_secret,
    ];
    let mut secrets = Vec::from_iter(of_store.into_iter().flatten().map(|secret| &secret.name));
    secrets.extend(auth.map(|auth| &auth.root_password_secret.name));
    secrets.extend(tls.server_secret.as_ref().map(|secret| &secret.name));
    secrets.extend(tls.client_ca_secret.as_ref().map(|secret| &secret.name));
    require_objects(client, secrets, store).await
}

/// Fails unless `secrets` and the PVC of `store` exist.
pub(crate) async fn require_objects(
    client: &ApiClient,
    secrets: Vec<&String>,
    store: &Store,
) -> Result<()> {
    let mut missing = Vec::new();
    for name in secrets {
        if is_missing::<Secret>(client, name).await {
            missing.push(format!("Secret {name}"));
        }
    }
    if let Some(volume) = &store.volume
        && is_missing::<PersistentVolumeClaim>(client, &volume.claim_name).await
    {
        missing.push(format!("PVC {}", volume.claim_name));
    }
    if missing.is_empty() {
        return Ok(());
    }
    let why = format!(
        "namespace {} lacks {}",
        client.namespace,
        missing.join(", ")
    );
    let suggestion = "create that as it was for the source, and repeat the command";
    Err(refused(why, suggestion))
}

/// Fails if the status of `source` shows that the archive lacks the wanted time, after waiting for an
/// archive that is about to reach it.
pub(super) async fn time(
    client: &ApiClient,
    source: &StandbyCluster,
    wanted: &StandbyCluster,
) -> Result<()> {
    let Some(time) = target_time(wanted) else {
        return Ok(());
    };
    if time > Timestamp::now() + ms(CLOCK_SKEW_MS) {
        let why = format!("{time} is in the future");
        let suggestion = "check its zone, or leave it out to restore everything";
        return Err(refused(why, suggestion));
    }
    let cluster_id = request(wanted).and_then(|request| request.cluster_id.as_ref());
    let _progress = ProgressLine::start(format!("waiting for the archive to reach {time}"));
    let deadline = Instant::now() + ms(ARCHIVE_CATCH_UP_MS);
    let mut status = source.status.clone().unwrap_or_default();
    while let Some(ranges) = ranges_without(&status, cluster_id, time) {
        let is_growing = true_condition(&status, CONDITION_BACKED_UP).is_some();
        if !is_growing || time < ranges[0].until.0 || Instant::now() >= deadline {
            let listed = ranges.iter();
            let listed = listed.map(|range| format!("{:.3} to {:.3}", range.from.0, range.until.0));
            let name = full_name(source);
            let why = format!("the backups of {name} do not have the time {time}");
            let suggestion = format!(
                "choose one from {}. `kubectl standby backups {name} --unowned` lists other archives",
                listed.collect::<Vec<_>>().join(", or ")
            );
            return Err(refused(why, suggestion));
        }
        sleep(ms(WAIT_POLL_MS)).await;
        let current = client.find(Some(&full_name(source))).await?;
        status = current.status.unwrap_or_default();
    }
    Ok(())
}

/// The restorable ranges, newest first, if `status` proves that none has `time`. Never empty.
fn ranges_without<'a>(
    status: &'a StandbyClusterStatus,
    cluster_id: Option<&String>,
    time: Timestamp,
) -> Option<Vec<&'a RestorableRange>> {
    let backup = status.backup.as_ref();
    let backup = backup.filter(|backup| cluster_id == Some(&backup.cluster_id))?;
    let earlier = backup.predecessors.iter().map(|earlier| &earlier.range);
    let ranges: Vec<_> = backup.restorable.iter().chain(earlier).collect();
    let may_omit_older = ranges.len() >= BACKUP_ROWS_MAX
        || status.restored_from.is_some() && backup.predecessors.is_empty();
    let has_time = |range: &&RestorableRange| (range.from.0..=range.until.0).contains(&time);
    let is_unknown = time < ranges.last()?.from.0 && may_omit_older;
    (!is_unknown && !ranges.iter().any(has_time)).then_some(ranges)
}
