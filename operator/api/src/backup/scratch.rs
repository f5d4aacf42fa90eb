//! Recognizes a scratch copy: a restored cluster that the operator deletes when it expires.

use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt as _;

use crate::{StandbyCluster, names};

/// Label of a scratch copy. Its value is the copy's own name, so a renamed manifest is no such copy.
pub const LABEL_SCRATCH: &str = "standby.dev/scratch";
/// Annotation of a scratch copy: when the operator deletes it (RFC 3339).
pub const ANNOTATION_EXPIRES_AT: &str = "standby.dev/expires-at";

impl StandbyCluster {
    /// When the cluster may be deleted, if it is a scratch copy. One with more nodes, backups or
    /// protection may hold data of its own, as may one whose spec has ever changed. A paused one must
    /// not be changed. The operator also keeps a copy that may have taken a write.
    #[must_use]
    pub fn expiry(&self) -> Option<Timestamp> {
        let spec = &self.spec;
        let annotation = |name| self.annotations().get(name).map(|value| value.trim());
        let is_scratch = self.labels().get(LABEL_SCRATCH) == Some(self.metadata.name.as_ref()?)
            && spec.bootstrap.as_ref()?.restore.is_some()
            && self
                .metadata
                .generation
                .is_none_or(|generation| generation == 1)
            && spec.instances == 1
            && spec.replica_groups.is_empty()
            && spec.backup.is_none()
            && !spec.deletion_protection
            && annotation(names::ANNOTATION_PAUSED) != Some("true");
        let expiry = annotation(ANNOTATION_EXPIRES_AT)?.parse().ok();
        expiry.filter(|_| is_scratch)
    }
}

#[cfg(test)]
mod tests;
