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
    let mut volumes = Volumes::default();
    let volume = "pv".to_owned();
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
    let mut volumes = Volumes::default();
    let volume = "pv".to_owned();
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
