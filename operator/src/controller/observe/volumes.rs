//! On which hosts volumes can be used, by the labels of the hosts there are: each driver of local volumes
//! binds them by a label of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use kube::ResourceExt;

/// The label that Kubernetes' own local volumes are bound by. Its value may differ from the host's name.
const LABEL_HOSTNAME: &str = "kubernetes.io/hostname";

/// What was looked up about volumes. It does not change while they live; the hosts they fit do.
#[derive(Debug, Default)]
pub struct Volumes {
    /// What volumes demand of a host; nothing of those that can be used on any.
    demands: BTreeMap<String, Option<NodeSelector>>,
    /// Whether the volumes of a storage class can grow.
    pub expandable: BTreeMap<String, bool>,
    /// Where that leaves them, and the version of the hosts it was made from.
    places: BTreeMap<String, Place>,
    placed: Option<u64>,
}

/// Where a volume can be used.
#[derive(Debug)]
enum Place {
    /// On several hosts.
    Anywhere,
    /// On this one alone.
    On(String),
    /// On none that there is.
    Nowhere(NodeSelector),
}

impl Volumes {
    /// Takes in what a volume demands of a host.
    pub fn demands(&mut self, volume: String, demand: Option<NodeSelector>) {
        self.demands.insert(volume, demand);
        self.placed = None;
    }

    /// Takes in what others have looked up.
    pub fn extend(&mut self, others: Self) {
        self.expandable.extend(others.expandable);
        for (volume, demand) in others.demands {
            self.demands(volume, demand);
        }
    }

    /// Whether it is known what a volume demands.
    #[must_use]
    pub fn know(&self, volume: &str) -> bool {
        self.demands.contains_key(volume)
    }

    /// Finds the hosts that volumes fit, again only when a host or what is known of volumes changed.
    /// `version` changes with anything that matters of `hosts`.
    pub fn place(&mut self, version: u64, hosts: impl FnOnce() -> Vec<Arc<Node>>) {
        if self.demands.is_empty() || self.placed == Some(version) {
            return;
        }
        let hosts = hosts();
        let place = |(volume, demand): (&String, &Option<NodeSelector>)| {
            (volume.clone(), place(demand.as_ref(), &hosts))
        };
        self.places = self.demands.iter().map(place).collect();
        self.placed = Some(version);
    }

    /// Whether a volume can be used on a host; not as long as it has not been looked at.
    #[must_use]
    pub fn fits(&self, volume: Option<&str>, host: &Node) -> bool {
        let demand = volume.and_then(|volume| self.demands.get(volume));
        demand.is_some_and(|demand| demand.as_ref().is_none_or(|demand| fits(demand, host)))
    }

    /// The only host that a volume can be used on; none when there are others. `selected`: the host it was
    /// made for, which counts as the only one until the volume has been looked at.
    #[must_use]
    pub fn only_host(&self, volume: Option<&String>, selected: Option<&String>) -> Option<String> {
        match volume.and_then(|volume| self.places.get(volume)) {
            None => selected.cloned(),
            Some(Place::Anywhere) => None,
            Some(Place::On(host)) => Some(host.clone()),
            Some(Place::Nowhere(demand)) => gone(demand, selected),
        }
    }
}

fn place(demand: Option<&NodeSelector>, hosts: &[Arc<Node>]) -> Place {
    let Some(demand) = demand else {
        return Place::Anywhere;
    };
    let mut fitting = hosts.iter().filter(|host| fits(demand, host));
    match (fitting.next(), fitting.next()) {
        (None, _) => Place::Nowhere(demand.clone()),
        (Some(host), None) if names(demand, host) => Place::On(host.name_any()),
        // A zone may have one host today and another tomorrow.
        (Some(_), _) => Place::Anywhere,
    }
}

/// Whether a volume asks for this very host.
fn names(demand: &NodeSelector, host: &Node) -> bool {
    let (name, hostname) = (host.name_any(), host.labels().get(LABEL_HOSTNAME));
    let of = |term: &NodeSelectorTerm| {
        let fields = term.match_fields.iter().flatten();
        fields
            .chain(term.match_expressions.iter().flatten())
            .cloned()
            .collect::<Vec<_>>()
    };
    let asked = demand.node_selector_terms.iter().flat_map(of);
    asked
        .flat_map(|one| one.values.unwrap_or_default())
        .any(|value| value == name || Some(&value) == hostname)
}

/// The host that took the volume with it: one that the volume names. A volume that names a zone waits for
/// the next host there.
fn gone(demand: &NodeSelector, selected: Option<&String>) -> Option<String> {
    let requirements = || {
        let terms = demand.node_selector_terms.iter();
        terms.flat_map(|term| term.match_expressions.iter().flatten())
    };
    let values = |one: &NodeSelectorRequirement| one.values.clone().unwrap_or_default();
    let named = selected.filter(|host| requirements().any(|one| values(one).contains(host)));
    let mut hostnames = requirements()
        .filter(|one| one.key == LABEL_HOSTNAME)
        .flat_map(values);
    named.cloned().or_else(|| hostnames.next())
}

fn fits(demand: &NodeSelector, host: &Node) -> bool {
    let name = host.name_any();
    demand.node_selector_terms.iter().any(|term| {
        let mut labels = term.match_expressions.iter().flatten();
        let mut fields = term.match_fields.iter().flatten();
        // The only field that there is names the host.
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
        // `Gt` and `Lt`, by which no driver binds: such a volume counts as one that can move.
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

    /// One term for each: the label, and the values that fit.
    fn bound(terms: &[(&str, &[&str])]) -> Option<NodeSelector> {
        let term = |(key, values): &(&str, &[&str])| json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]});
        let terms: Vec<Value> = terms.iter().map(term).collect();
        serde_json::from_value(json!({"nodeSelectorTerms": terms})).expect("a selector")
    }

    /// The only host of a volume that was made for `h1`.
    fn only(demand: Option<NodeSelector>, hosts: &[Arc<Node>]) -> Option<String> {
        let (mut volumes, volume) = (Volumes::default(), "pv".to_owned());
        volumes.demands(volume.clone(), demand);
        volumes.place(1, || hosts.to_vec());
        volumes.only_host(Some(&volume), Some(&"h1".to_owned()))
    }

    /// Three hosts with the labels of some drivers; the first two are in the same zone.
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
    fn a_local_volume_is_bound_to_its_host_by_whatever_label_its_driver_uses() {
        let all = hosts();
        for label in ["topology.topolvm.io/node", "linbit.com/hostname"] {
            let demand = bound(&[(label, &["h1"])]);
            assert_eq!(only(demand.clone(), &all).as_deref(), Some("h1"), "{label}");
            let left = only(demand, &all[1..]);
            assert_eq!(left.as_deref(), Some("h1"), "{label}: its host is gone");
        }
        let by_hostname = bound(&[(LABEL_HOSTNAME, &["h1.example"])]);
        assert_eq!(only(by_hostname.clone(), &all).as_deref(), Some("h1"));
        let left = only(by_hostname, &all[1..]);
        assert_eq!(left.as_deref(), Some("h1.example"), "the host is gone");
    }

    #[test]
    fn a_volume_that_several_hosts_can_use_is_bound_to_none() {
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
            "one is left"
        );
    }

    #[test]
    fn a_volume_of_a_zone_is_bound_to_no_host_of_it() {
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
        volumes.demands(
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
