//! Deletes a scratch copy when it expires, so that none outlives the command that created it for long.

use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Preconditions};
use standby_api::StandbyCluster;
use standby_core::Micros;
use standby_operator_core::model::Observation;
use standby_operator_core::reconciler::limits::RETRY_MAX_MS;
use standby_operator_core::reconciler::scratch::{self, Verdict};
use tracing::info;

use super::{Actor, telemetry};
use crate::k8s::call::{BACKGROUND, call_api};

impl Actor {
    /// Deletes `resource` if it has expired, and `observation`, from the pass that has just ended, shows
    /// that it has taken no write. Returns the time until it must be checked again, if it must.
    pub(super) async fn expire(
        &mut self,
        resource: &StandbyCluster,
        observation: Option<&Observation>,
    ) -> Option<Micros> {
        let is_deleted = resource.metadata.deletion_timestamp.is_some();
        let expiry = resource.expiry().filter(|_| !is_deleted)?;
        let left = expiry.duration_since(self.context.clock.moment().wall);
        if left.is_positive() {
            let left_ms = u64::try_from(left.as_millis() + 1).ok()?;
            return Some(Micros::from_millis(left_ms));
        }
        let retry = Some(Micros::from_millis(RETRY_MAX_MS));
        let status = resource.status.as_ref();
        match observation.map_or(Verdict::Wait, |seen| scratch::verdict(seen, status)) {
            Verdict::Delete => {}
            Verdict::Wait => return retry,
            Verdict::Keep(event) => {
                self.emit_once(&event);
                return retry;
            }
        }
        // The cache may not show yet that the copy's life was extended.
        let params = DeleteParams::background().preconditions(Preconditions {
            uid: resource.uid(),
            resource_version: resource.resource_version(),
        });
        let clusters: Api<StandbyCluster> =
            Api::namespaced(self.context.client.clone(), &self.key.namespace);
        let delete = clusters.delete(&self.key.name, &params);
        match call_api(BACKGROUND, "delete the expired scratch copy", delete).await {
            Ok(_) => info!(%expiry, "deleted the expired scratch copy"),
            Err(error) if error.is_conflict() || error.is_not_found() => {}
            Err(error) => telemetry::step_failed(&self.context.metrics, "release", &error),
        }
        retry
    }
}
