//! User requests: the `StandbyCluster` annotations that ask the operator to act, reported in
//! `status.orders`.

use crate::{backup, migration, names, site};

/// Every request annotation, in alphabetical order.
pub const ALL: [&str; 17] = [
    names::ANNOTATION_ACCEPT_DATA_LOSS,
    names::ANNOTATION_ACCEPT_RECOVERY,
    backup::ANNOTATION_BACKUP,
    migration::ANNOTATION_CUTOVER,
    site::ANNOTATION_DEMOTE,
    site::ANNOTATION_DISCARD_VOLUMES,
    names::ANNOTATION_FENCE,
    site::ANNOTATION_FORCE_PROMOTE_SITE,
    names::ANNOTATION_PAUSED,
    names::ANNOTATION_PROMOTE,
    site::ANNOTATION_PROMOTE_SITE,
    names::ANNOTATION_RESTART,
    names::ANNOTATION_REVOKE_CERTIFICATES,
    names::ANNOTATION_SCRUB,
    names::ANNOTATION_START_FROM,
    names::ANNOTATION_SWITCHOVER,
    backup::ANNOTATION_VERIFY_BACKUP,
];

/// The prefix of every request annotation.
pub const PREFIX: &str = "standby.dev/";

/// Strips [`PREFIX`] from an annotation, giving the request's name in the status.
#[must_use]
pub fn short(annotation: &str) -> &str {
    annotation.strip_prefix(PREFIX).unwrap_or(annotation)
}

/// Whether the request with this short name stays in effect until it is removed. The others are
/// executed once.
#[must_use]
pub fn lasts(order: &str) -> bool {
    matches!(order, "fence" | "paused")
}
