//! Finds out which cluster has the right to a name. Group `eu` of cluster `db` would have the same
//! pods and Service as a cluster named `db-eu`.

use standby_api::names;

use crate::resources::meta;

/// The cluster other than `cluster` that has the names starting with `prefix`, if any.
///
/// The cluster that has PVCs keeps the names. Until then, the one with the longest name wins.
/// `claims(cluster, group)` tells whether that cluster exists and, if one is given, has that group.
pub fn name_conflict(
    cluster: &str,
    prefix: &str,
    pvc_owner: impl Fn(&str) -> Option<String>,
    claims: impl Fn(&str, Option<&str>) -> bool,
) -> Option<String> {
    let group_of = |owner: &str| prefix.strip_prefix(owner)?.strip_prefix('-');
    let mut holder = None;
    for serial in 1..=names::INSTANCES_MAX.unsigned_abs() {
        match pvc_owner(&meta::pod_name(prefix, serial)) {
            Some(owner) if owner == cluster => return None,
            Some(owner) if owner == prefix || group_of(&owner).is_some() => holder = Some(owner),
            _ => {}
        }
    }
    let ends = prefix.match_indices('-').map(|(at, _)| at);
    let longer = ends
        .chain([prefix.len()])
        .filter(|end| *end > cluster.len());
    let mut rivals = longer.map(|end| &prefix[..end]);
    holder.or_else(|| {
        Some(
            rivals
                .find(|rival| claims(rival, group_of(rival)))?
                .to_owned(),
        )
    })
}

#[cfg(test)]
mod tests;
