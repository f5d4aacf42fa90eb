//! Determines on which hosts a volume can be used by matching its node affinity against host
//! labels. Each local volume driver uses its own label.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement};
use kube::ResourceExt;

use crate::model::ClusterFacts;
use crate::observe::host::LABEL_HOSTNAME;

/// Properties of volumes and storage classes. A volume's affinity is final once the volume has been
/// attached, but the hosts that match it change.
#[derive(Debug, Default)]
pub struct Volumes {
    /// Each volume's required node affinity, or `None` if it can be used on any host.
    affinities: BTreeMap<String, Option<NodeSelector>>,
    /// Whether each storage class allows volume expansion, or `None` if it does not exist.
    pub expandable: BTreeMap<String, Option<bool>>,
    /// Where each volume can be used, computed for the host version in `placed`.
    places: BTreeMap<String, Place>,
    placed: Option<u64>,
}

/// Where a volume can be used.
#[derive(Debug)]
enum Place {
    /// On several hosts.
    Anywhere,
    /// On this host only.
    On(String),
    /// On no existing host.
    Nowhere(NodeSelector),
}

impl Volumes {
    /// Stores a volume's node affinity.
    pub fn set_affinity(&mut self, volume: String, affinity: Option<NodeSelector>) {
        self.affinities.insert(volume, affinity);
        self.placed = None;
    }

    /// Notes in `cluster` whether the storage classes that it names exist.
    pub fn mark_classes(&self, cluster: &mut ClusterFacts) {
        let groups = cluster.groups.iter_mut().map(|group| &mut group.desired);
        for desired in groups.chain([&mut cluster.desired]) {
            let class = desired.storage_class.as_ref();
            let found = class.and_then(|class| self.expandable.get(class));
            desired.storage_class_exists = found.map(Option::is_some);
        }
    }

    /// Merges in the results of other lookups.
    pub fn extend(&mut self, others: Self) {
        self.expandable.extend(others.expandable);
        for (volume, affinity) in others.affinities {
            self.set_affinity(volume, affinity);
        }
    }

    /// Whether a volume's node affinity has been looked up.
    #[must_use]
    pub fn is_known(&self, volume: &str) -> bool {
        self.affinities.contains_key(volume)
    }

    /// Matches volumes to hosts, unless neither has changed. `version` must change with every
    /// relevant change to `hosts`.
    pub fn place(&mut self, version: u64, hosts: impl FnOnce() -> Vec<Arc<Node>>) {
        if self.affinities.is_empty() || self.placed == Some(version) {
            return;
        }
        let hosts = hosts();
        let place = |(volume, affinity): (&String, &Option<NodeSelector>)| {
            (volume.clone(), place(affinity.as_ref(), &hosts))
        };
        self.places = self.affinities.iter().map(place).collect();
        self.placed = Some(version);
    }

    /// Whether a volume can be used on a host. False until its affinity has been looked up.
    #[must_use]
    pub fn fits(&self, volume: Option<&str>, host: &Node) -> bool {
        let affinity = volume.and_then(|volume| self.affinities.get(volume));
        affinity.is_some_and(|affinity| {
            affinity
                .as_ref()
                .is_none_or(|affinity| fits(affinity, host))
        })
    }

    /// Whether a volume is known to be usable on other hosts than its current one.
    #[must_use]
    pub fn is_movable(&self, volume: &str) -> bool {
        matches!(self.places.get(volume), Some(Place::Anywhere))
    }

    /// The only host on which a volume can be used, or `None` if there are several. Until the
    /// affinity has been looked up, this is `selected`, the host for which the volume was
    /// provisioned.
    #[must_use]
    pub fn only_host(&self, volume: Option<&String>, selected: Option<&String>) -> Option<String> {
        match volume.and_then(|volume| self.places.get(volume)) {
            None => selected.cloned(),
            Some(Place::Anywhere) => None,
            Some(Place::On(host)) => Some(host.clone()),
            Some(Place::Nowhere(affinity)) => deleted_host(affinity, selected),
        }
    }
}

fn place(affinity: Option<&NodeSelector>, hosts: &[Arc<Node>]) -> Place {
    let Some(affinity) = affinity else {
        return Place::Anywhere;
    };
    let mut fitting = hosts.iter().filter(|host| fits(affinity, host));
    match (fitting.next(), fitting.next()) {
        (None, _) => Place::Nowhere(affinity.clone()),
        (Some(host), None) if names_host(affinity, host) => Place::On(host.name_any()),
        // A zone that has a single host today may gain another.
        (Some(_), _) => Place::Anywhere,
    }
}

/// Whether the affinity names this specific host.
fn names_host(affinity: &NodeSelector, host: &Node) -> bool {
    let name = host.name_any();
    let hostname = host.labels().get(LABEL_HOSTNAME);
    affinity
        .node_selector_terms
        .iter()
        .flat_map(|term| {
            term.match_fields
                .iter()
                .chain(&term.match_expressions)
                .flatten()
        })
        .flat_map(|requirement| requirement.values.iter().flatten())
        .any(|value| *value == name || Some(value) == hostname)
}

/// The deleted host that the affinity names. `None` for a zonal volume, which can wait for a new
/// host in its zone.
fn deleted_host(affinity: &NodeSelector, selected: Option<&String>) -> Option<String> {
    let requirements = || {
        let terms = affinity.node_selector_terms.iter();
        terms.flat_map(|term| term.match_expressions.iter().flatten())
    };
    let values = |one: &NodeSelectorRequirement| one.values.clone().unwrap_or_default();
    let named = selected.filter(|host| requirements().any(|one| values(one).contains(host)));
    let mut hostnames = requirements()
        .filter(|one| one.key == LABEL_HOSTNAME)
        .flat_map(values);
    named.cloned().or_else(|| hostnames.next())
}

pub(super) fn fits(affinity: &NodeSelector, host: &Node) -> bool {
    let name = host.name_any();
    affinity.node_selector_terms.iter().any(|term| {
        let mut labels = term.match_expressions.iter().flatten();
        let mut fields = term.match_fields.iter().flatten();
        // The only supported field is the host's name.
        labels.all(|one| meets(host.labels().get(&one.key), one))
            && fields.all(|one| meets(Some(&name), one))
    })
}

fn meets(value: Option<&String>, requirement: &NodeSelectorRequirement) -> bool {
    let listed = || {
        let mut values = requirement.values.iter().flatten();
        values.any(|one| Some(one) == value)
    };
    match requirement.operator.as_str() {
        "In" => listed(),
        "NotIn" => !listed(),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        // No driver uses `Gt` or `Lt`. Treat such a volume as movable.
        _ => true,
    }
}

#[cfg(test)]
mod tests;
