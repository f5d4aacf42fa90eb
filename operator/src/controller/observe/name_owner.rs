//! Finds out which cluster has the right to a name. Group `eu` of cluster `db` would have the same
//! pods and Service as a cluster named `db-eu`.

use standby_api::names;
use standby_operator_core::resources::meta;

use crate::context::Context;
use crate::key::Key;

/// The cluster other than `key` that has the names starting with `prefix`, if any.
#[must_use]
pub fn name_conflict(context: &Context, key: &Key, prefix: &str) -> Option<String> {
    let caches = &context.caches;
    let pvc_owner = |name: &str| caches.cluster_of_pvc(&key.namespace, name);
    let has_group = |name: &str, group: Option<&str>| {
        let rival = Key {
            namespace: key.namespace.clone(),
            name: name.to_owned(),
        };
        let found = caches.cluster(&rival).and_then(Result::ok);
        found.is_some_and(|found| {
            let mut groups = found.spec.replica_groups.iter();
            group.is_none_or(|group| groups.any(|listed| listed.name == group))
        })
    };
    owner(&key.name, prefix, pvc_owner, has_group)
}

/// The cluster that has PVCs keeps the names. Until then, the one with the longest name wins.
/// `claims(cluster, group)` tells whether that cluster exists and, if one is given, has that group.
fn owner(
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
