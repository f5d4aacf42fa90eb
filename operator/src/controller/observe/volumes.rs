//! Determines on which hosts a volume can be used by matching its node affinity against host
//! labels. Each local volume driver uses its own label.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use kube::ResourceExt;

/// The label used by Kubernetes' built-in local volumes. Its value may differ from the host's name.
const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

/// Properties of volumes and storage classes. A volume's affinity is immutable, but the hosts that
/// match it change.
#[derive(Debug, Default)]
pub struct Volumes {
    /// Each volume's required node affinity, or `None` if it can be used on any host.
    affinities: BTreeMap<String, Option<NodeSelector>>,
    /// Whether each storage class allows volume expansion.
    pub expandable: BTreeMap<String, bool>,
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
    let (name, hostname) = (host.name_any(), host.labels().get(LABEL_HOSTNAME));
    let of = |term: &NodeSelectorTerm| {
        let fields = term.match_fields.iter().flatten();
        fields
            .chain(term.match_expressions.iter().flatten())
            .cloned()
            .collect::<Vec<_>>()
    };
    let requirements = affinity.node_selector_terms.iter().flat_map(of);
    requirements
        .flat_map(|one| one.values.unwrap_or_default())
        .any(|value| value == name || Some(&value) == hostname)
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

fn fits(affinity: &NodeSelector, host: &Node) -> bool {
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
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn host(name: &str, labels: &Value) -> Arc<Node> {
        let host = json!({"metadata": {"name": name, "labels": labels}});
        Arc::new(serde_json::from_value(host).expect("a host"))
    }

    /// Builds an affinity with one term per label and list of values.
    fn bound(terms: &[(&str, &[&str])]) -> Option<NodeSelector> {
        let term = |(key, values): &(&str, &[&str])| json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
        let terms: Vec<Value> = terms.iter().map(term).collect();
        serde_json::from_value(json!({"nodeSelectorTerms": terms})).expect("a selector")
    }

    /// The only host of a volume that was provisioned for `h1`.
    fn only(affinity: Option<NodeSelector>, hosts: &[Arc<Node>]) -> Option<String> {
        let (mut volumes, volume) = (Volumes::default(), "pv".to_owned());
        volumes.set_affinity(volume.clone(), affinity);
        volumes.place(1, || hosts.to_vec());
        volumes.only_host(Some(&volume), Some(&"h1".to_owned()))
    }

    /// Three hosts with the labels of several drivers. The first two share a zone.
    fn hosts() -> Vec<Arc<Node>> {
        let labels = |name: &str, zone: &str| {
            json!({LABEL_HOSTNAME: format!("{name}.example"), "topology.topolvm.io/node": name,
                "linbit.com/hostname": name, "topology.kubernetes.io/zone": zone})
        };
        [("h1", "a"), ("h2", "a"), ("h3", "b")]
            .iter()
            .map(|(name, zone)| host(name, &labels(name, zone)))
            .collect()
    }

    #[test]
    fn local_volume_is_bound_to_its_host_by_any_driver_label() {
        let all = hosts();
        for label in ["topology.topolvm.io/node", "linbit.com/hostname"] {
            let affinity = bound(&[(label, &["h1"])]);
            assert_eq!(
                only(affinity.clone(), &all).as_deref(),
                Some("h1"),
                "{label}"
            );
            let left = only(affinity, &all[1..]);
            assert_eq!(left.as_deref(), Some("h1"), "{label}: its host is gone");
        }
        let by_hostname = bound(&[(LABEL_HOSTNAME, &["h1.example"])]);
        assert_eq!(only(by_hostname.clone(), &all).as_deref(), Some("h1"));
        let left = only(by_hostname, &all[1..]);
        assert_eq!(left.as_deref(), Some("h1.example"), "the host is gone");
    }

    #[test]
    fn volume_usable_on_several_hosts_is_not_bound() {
        let all = hosts();
        assert_eq!(only(None, &all), None);
        let copies = bound(&[
            ("linbit.com/hostname", &["h1"]),
            ("linbit.com/hostname", &["h3"]),
        ]);
        assert_eq!(only(copies.clone(), &all), None);
        assert_eq!(
            only(copies, &all[1..]).as_deref(),
            Some("h3"),
            "one replica remains"
        );
    }

    #[test]
    fn zonal_volume_is_not_bound_to_a_host() {
        let all = hosts();
        let zone = bound(&[("topology.kubernetes.io/zone", &["a"])]);
        assert_eq!(only(zone.clone(), &all), None);
        let last = [all[0].clone(), all[2].clone()];
        assert_eq!(only(zone.clone(), &last), None);
        assert_eq!(only(zone, &all[2..]), None);
    }

    #[test]
    fn volumes_are_placed_again_only_when_a_host_or_a_volume_changed() {
        let (mut volumes, volume) = (Volumes::default(), "pv".to_owned());
        let none = || -> Vec<Arc<Node>> { unreachable!("nothing changed") };
        volumes.place(1, none);
        assert_eq!(
            volumes.only_host(Some(&volume), Some(&volume)),
            Some(volume.clone())
        );
        volumes.set_affinity(
            volume.clone(),
            bound(&[("topology.topolvm.io/node", &["h2"])]),
        );
        volumes.place(1, hosts);
        volumes.place(1, none);
        assert_eq!(
            volumes.only_host(Some(&volume), None).as_deref(),
            Some("h2")
        );
        volumes.place(2, Vec::new);
        assert_eq!(volumes.only_host(Some(&volume), None), None);
    }
}
