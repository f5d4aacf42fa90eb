//! Evaluates the generated policies for the generated pods, in a namespace that denies all else.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};
use standby_core::lineage::Origin;
use standby_operator_core::resources::group::group_objects;
use standby_operator_core::resources::network_policy::network_policy;
use standby_operator_core::resources::{backup, pod, relay};
use standby_operator_core::spec::validate::ValidatedCluster;

use super::objects::valid_with;

fn with_everything(interface: &str) -> ValidatedCluster {
    let store = json!({"url": "s3://backups", "credentialsSecret": {"name": "keys"}});
    valid_with(&json!({
        "interface": interface,
        "networkPolicy": {"egress": true, "clientsFrom": [{"podLabels": {"app": "client"}}]},
        "replicaGroups": [{"name": "eu"}, {"name": "near", "promotion": "Candidate"}],
        "relay": {}, "backup": {"store": store}, "bootstrap": {"restore": {"store": store}},
    }))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn selects(selector: &Value, labels: &Value) -> bool {
    let mut required = selector["matchLabels"].as_object().into_iter().flatten();
    required.all(|(key, value)| labels[key] == *value)
        && items(&selector["matchExpressions"]).all(|expression| {
            assert_eq!(expression["operator"], "DoesNotExist");
            labels[expression["key"].as_str().expect("a key")].is_null()
        })
}

struct Network {
    policies: Vec<Value>,
    /// The labels of the cluster's pods.
    pods: BTreeMap<&'static str, Value>,
}

impl Network {
    fn of(cluster: &ValidatedCluster) -> Self {
        let own = [network_policy, relay::policy, backup::policy].map(|build| build(cluster));
        let groups =
            (cluster.groups.iter()).map(|group| group_objects(group, &[], &[], None).policy);
        let archive = cluster.backups.archive.as_ref().expect("backups");
        let bootstrap = cluster.backups.bootstrap.as_ref().expect("a bootstrap");
        let restore = backup::restore(cluster, bootstrap, "pvc").expect("a source");
        let verify = backup::verification(cluster, archive, Timestamp::UNIX_EPOCH, 0);
        let relay = json!(relay::daemon_set(cluster))["spec"]["template"].take();
        let nodes =
            ["db-1", "db-near-1", "db-eu-1"].map(|name| (name, json!(pod::pod(cluster, name))));
        let pods = nodes.into_iter().chain([
            (
                "archiver",
                json!(backup::archiver(cluster, archive, None, &Origin::default()).pod),
            ),
            ("verify", json!(verify.pod)),
            ("restore", json!(restore.pod)),
            ("relay", relay),
        ]);
        Self {
            policies: groups
                .chain(own)
                .flatten()
                .map(|policy| json!(policy.spec))
                .collect(),
            pods: pods
                .map(|(name, pod)| (name, pod["metadata"]["labels"].clone()))
                .collect(),
        }
    }

    fn is_peer(&self, peer: &Value, name: &str) -> bool {
        let other = json!({"app": name, "app.kubernetes.io/name": "standby",
            "app.kubernetes.io/component": name});
        let namespace = match name {
            "operator" => "standby-system",
            "dns" | "store" => "elsewhere",
            _ => "shop",
        };
        let in_namespace = match peer.get("namespaceSelector") {
            Some(selector) => selects(selector, &json!({"kubernetes.io/metadata.name": namespace})),
            None => namespace == "shop",
        };
        in_namespace && selects(&peer["podSelector"], self.pods.get(name).unwrap_or(&other))
    }

    /// Pods that are not the cluster's are assumed to allow their side of the connection.
    fn allows(&self, from: &str, to: &str, port: u16) -> bool {
        let sides = [(from, "egress", "to", to), (to, "ingress", "from", from)];
        sides.into_iter().all(|(own, direction, peers, other)| {
            let Some(labels) = self.pods.get(own) else {
                return true;
            };
            let policies =
                (self.policies.iter()).filter(|policy| selects(&policy["podSelector"], labels));
            policies
                .flat_map(|policy| items(&policy[direction]))
                .any(|rule| {
                    let ports = &rule["ports"];
                    let peers = &rule[peers];
                    (ports.is_null() || items(ports).any(|entry| entry["port"] == port))
                        && (peers.is_null() || items(peers).any(|peer| self.is_peer(peer, other)))
                })
        })
    }

    #[track_caller]
    fn check(&self, allowed: bool, sources: &str, targets: &str, ports: &[u16]) {
        for from in sources.split(' ') {
            for to in targets.split(' ') {
                for port in ports {
                    assert_eq!(
                        self.allows(from, to, *port),
                        allowed,
                        "{from} to {to}:{port}"
                    );
                }
            }
        }
    }
}

#[test]
fn needed_connections_are_allowed_and_strangers_are_refused() {
    let candidates = "db-1 db-near-1";
    let nodes = "db-1 db-near-1 db-eu-1";
    for (interface, [writes, second, reads]) in
        [("Etcd", [2379, 2384, 2379]), ("Zeo", [8100, 8101, 8101])]
    {
        let network = Network::of(&with_everything(interface));
        network.check(true, "operator", nodes, &[2381]);
        network.check(true, "operator", "archiver", &[2381]);
        network.check(true, candidates, candidates, &[2380]);
        network.check(interface == "Etcd", candidates, candidates, &[writes]);
        network.check(true, "db-eu-1 archiver", nodes, &[2383]);
        network.check(true, "relay", candidates, &[writes, 2382]);
        network.check(true, "relay archiver verify restore", "dns", &[53, 5353]);
        network.check(true, "archiver verify restore", "store", &[443]);
        network.check(true, "client", candidates, &[writes, second, 2382]);
        network.check(true, "client", "db-eu-1", &[reads]);
        network.check(true, "client", "relay", &[writes]);

        network.check(false, "stranger", nodes, &[writes, second]);
        network.check(false, "stranger", "relay", &[writes]);
        network.check(false, "stranger client relay", nodes, &[2380, 2381, 2383]);
        network.check(false, "db-1 db-eu-1 relay", "store", &[443]);
    }
}

#[test]
fn the_nodes_of_a_replica_cluster_are_reachable() {
    let network = Network::of(&ValidatedCluster {
        never_promoted: true,
        ..with_everything("Etcd")
    });
    network.check(true, "relay", "db-1", &[2382]);
    network.check(true, "operator", "db-1", &[2381]);
    network.check(true, "db-1 db-eu-1", "db-1", &[2383]);
}
