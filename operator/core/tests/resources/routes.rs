//! The Services `NAME-ha` and `NAME-nodes`, and their names in certificates.

use serde_json::json;
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::pki::extra_names;
use standby_operator_core::resources::{endpoints, service};

use super::objects::{assert_refused, assert_yaml, targets, valid_with};

#[test]
fn objects_match_their_snapshot() {
    let cluster = valid_with(&json!({}));
    let all = targets();
    let targets = &all[..1];
    let draining = &all[1..2];
    let objects = json!([
        service::forwarding(&cluster),
        endpoint_slice::forwarding(&cluster, Family::V4, targets, draining),
        service::nodes(&cluster),
        endpoint_slice::nodes(&cluster, Family::V4, targets),
    ]);
    assert_yaml("routes", &objects);
}

#[test]
fn endpoints_name_the_nodes_and_have_no_empty_subset() {
    let cluster = valid_with(&json!({}));
    let targets = &targets()[..1];
    let slices =
        [Family::V6, Family::V4].map(|family| endpoint_slice::nodes(&cluster, family, targets));
    assert_yaml("endpoints", &endpoints::nodes(&cluster, &slices));
    assert_eq!(
        endpoints::nodes(&cluster, &slices[..1]).subsets,
        Some(Vec::new())
    );
}

#[test]
fn only_etcd_has_the_forwarding_service() {
    let services = json!({ "highAvailability": { "type": "NodePort", "nodePort": 32_379 } });
    let etcd = valid_with(&json!({ "services": services }));
    let built = json!(service::forwarding(&etcd));
    assert_eq!(built["spec"]["ports"][0]["nodePort"], 32_379);

    let zeo = valid_with(&json!({ "interface": "Zeo" }));
    assert_eq!(service::forwarding(&zeo), None);
    assert_eq!(
        json!(service::nodes(&zeo))["spec"]["ports"][0]["port"],
        8100
    );
    assert_refused(
        &json!({ "interface": "Zeo", "services": services }),
        "spec.services.highAvailability needs spec.interface: Etcd",
    );
}

#[test]
fn a_certificate_has_the_names_that_can_lead_to_its_node() {
    let short_names = |more, pod| {
        let names = extra_names(&valid_with(&more), pod).into_iter();
        let short = names.filter(|name| !name.contains(".shop"));
        short.collect::<Vec<_>>().join(" ")
    };
    let groups = json!({
        "replicaGroups": [{ "name": "ha", "promotion": "Candidate" }, { "name": "relay" }],
    });
    assert_eq!(
        short_names(json!({}), "db-2"),
        "db-ha db-relay db-2.db-nodes"
    );
    let candidate = short_names(groups.clone(), "db-ha-1");
    assert_eq!(candidate, "db-ha db-relay db-ha-1.db-nodes");
    assert_eq!(short_names(groups, "db-relay-1"), "");
    let zeo = short_names(json!({ "interface": "Zeo" }), "db-2");
    assert_eq!(zeo, "db-relay db-2.db-nodes");
}
