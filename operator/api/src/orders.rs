//! User requests: the `StandbyCluster` annotations that ask the operator to act, reported in
//! `status.orders`.

use crate::{backup, migration, names, site};

/// The requests that act within one site. [`all`] adds those for a site as a whole, for backups,
/// for certificates, for scrubs and for a cutover.
pub const ALL: [&str; 7] = [
    names::ANNOTATION_ACCEPT_DATA_LOSS,
    names::ANNOTATION_ACCEPT_RECOVERY,
    names::ANNOTATION_FENCE,
    names::ANNOTATION_PAUSED,
    names::ANNOTATION_PROMOTE,
    names::ANNOTATION_RESTART,
    names::ANNOTATION_SWITCHOVER,
];

const SITE: [&str; 4] = [
    site::ANNOTATION_DEMOTE,
    site::ANNOTATION_DISCARD_VOLUMES,
    site::ANNOTATION_FORCE_PROMOTE_SITE,
    site::ANNOTATION_PROMOTE_SITE,
];

const BACKUP: [&str; 2] = [backup::ANNOTATION_BACKUP, backup::ANNOTATION_VERIFY_BACKUP];

/// Every request annotation, in alphabetical order.
pub fn all() -> impl Iterator<Item = &'static str> {
    let others = [
        names::ANNOTATION_REVOKE_CERTIFICATES,
        names::ANNOTATION_SCRUB,
        migration::ANNOTATION_CUTOVER,
    ];
    let mut all = [&ALL[..], &SITE, &BACKUP, &others].concat();
    all.sort_unstable();
    all.into_iter()
}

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
