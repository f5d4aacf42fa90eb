//! Leaves the fields that the plugin writes to the user's manifest.
//!
//! The API server makes each writer the manager of the fields that it changes, and refuses a
//! server-side apply that changes another manager's field. No write is exempt, so a second patch takes
//! the fields out of the plugin's entry in `managedFields`. That patch changes no field itself.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry};
use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::StandbyCluster;

use super::{ApiClient, MANAGER};
use crate::cluster::full_name;
use crate::error::{Error, Result};
use crate::limits::WRITE_ATTEMPTS;
use crate::output::note;

/// The field manager of the plugin up to 0.10.0, which Flux takes for kubectl's.
const EARLIER_MANAGER: &str = "kubectl-standby";

impl ApiClient {
    /// Gives up the plugin's fields of `cluster`. A failure only warns, because the request stands.
    pub(crate) async fn disown(&self, cluster: &StandbyCluster) {
        if let Err(error) = Box::pin(self.try_disown(cluster.clone())).await {
            note(&format!(
                "warning: a server-side apply may conflict with this change until the next one: {error}"
            ));
        }
    }

    async fn try_disown(&self, mut cluster: StandbyCluster) -> Result<()> {
        for _ in 0..WRITE_ATTEMPTS {
            let Some(patch) = disowning_patch(&cluster) else {
                return Ok(());
            };
            if self.merge(&cluster, &patch).await?.is_some() {
                return Ok(());
            }
            cluster = self.find(Some(&full_name(&cluster))).await?;
        }
        Err(Error::Conflict(full_name(&cluster), WRITE_ATTEMPTS))
    }
}

/// The plugin keeps one annotation, which no object has. If no annotation had a manager, an apply that
/// removes the manifest's last one would remove them all, and so lift a fence or a pause.
fn disowning_patch(cluster: &StandbyCluster) -> Option<Value> {
    let kept = json!({"f:metadata": {"f:annotations": {"f:standby.dev/requests": {}}}});
    let is_of = |entry: &ManagedFieldsEntry, manager| entry.manager.as_deref() == Some(manager);
    let mut entries = cluster.managed_fields().to_vec();
    // An earlier plugin's entry becomes this one's, which may exist only once.
    if entries.iter().any(|entry| is_of(entry, MANAGER)) {
        entries.retain(|entry| !is_of(entry, EARLIER_MANAGER));
    }
    for entry in &mut entries {
        if is_of(entry, MANAGER) || is_of(entry, EARLIER_MANAGER) {
            entry.manager = Some(MANAGER.to_owned());
            entry.fields_v1 = Some(FieldsV1(kept.clone()));
        }
    }
    let version = cluster.resource_version();
    (entries != cluster.managed_fields())
        .then(|| json!({"metadata": {"managedFields": entries, "resourceVersion": version}}))
}

/// The tool whose server-side apply sets the field at `path`, and so would undo a change of it.
pub(crate) fn applier<'a>(cluster: &'a StandbyCluster, path: &[&str]) -> Option<&'a str> {
    let has_field = |entry: &&ManagedFieldsEntry| {
        let fields = entry.fields_v1.as_ref().map(|fields| &fields.0);
        let field = fields.and_then(|fields| {
            path.iter()
                .try_fold(fields, |fields, name| fields.get(format!("f:{name}")))
        });
        entry.operation.as_deref() == Some("Apply") && field.is_some()
    };
    let entry = cluster.managed_fields().iter().find(has_field)?;
    entry.manager.as_deref()
}
