//! `spec.etcd.users`: when the list reaches the nodes, and what the status says meanwhile.

use serde_json::json;
use standby_api::Client;
use standby_api::reasons::Phase;

use crate::simulation::Sim;

fn declare(sim: &mut Sim, name: &str) {
    sim.patch(&json!({"etcd": {"users": [{"name": name, "readWrite": ["/"]}]}}));
}

fn stored(sim: &Sim) -> Vec<&str> {
    let users = sim.users.iter().flat_map(|users| &users.list);
    users.map(|user| user.name.as_str()).collect()
}

fn headline(sim: &Sim) -> &str {
    sim.status().phase.as_deref().expect("a headline")
}

#[test]
fn a_list_is_pending_until_it_is_applied_and_replaces_no_pod() {
    let mut sim = Sim::new(3);
    declare(&mut sim, "a");
    sim.step();
    assert_eq!(headline(&sim), "Pending: apply spec.etcd.users");
    assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");
    assert_eq!(sim.round().applied_users(), None);
    sim.step();
    assert!(sim.round().applied_users().is_some());
    assert_eq!(headline(&sim), "Cluster in healthy state");

    declare(&mut sim, "b");
    sim.crash(&sim.primary());
    sim.restart_operator();
    sim.settle_in(Phase::Healthy);
    assert_eq!((stored(&sim), sim.pod_deletions), (vec!["b"], 0));
}

#[test]
fn a_pause_an_invalid_spec_or_a_pruned_field_changes_no_user() {
    let interferences: [fn(&mut Sim); 3] = [
        |sim| sim.request("paused", "true"),
        |sim| sim.edit().etcd.users = None,
        |sim| {
            sim.allows_invalid_spec = true;
            sim.patch(&json!({"etcd": {"quota": "much"}}));
            sim.restart_operator();
        },
    ];
    for interfere in interferences {
        let mut sim = Sim::new(3);
        declare(&mut sim, "a");
        sim.settle();
        declare(&mut sim, "b");
        interfere(&mut sim);
        sim.settle();
        assert_eq!(stored(&sim), ["a"]);
        assert_eq!(sim.process(&sim.primary()).unwrap().users, None);
    }
}

#[test]
fn a_list_waits_until_every_pod_asks_for_certificates() {
    let mut sim = Sim::create(3, 5);
    sim.edit().tls.client = Client::ServerOnly;
    sim.settle_in(Phase::Healthy);
    let old = sim.pods["db-1"].built_from.clone();
    sim.edit().tls.client = Client::Mutual;
    declare(&mut sim, "a");
    sim.settle_with(|sim| {
        let has_old_pod = sim.pods.values().any(|pod| pod.built_from == old);
        assert!(!has_old_pod || sim.users.is_none(), "{}", sim.text);
    });
    assert_eq!(stored(&sim), ["a"]);
}

#[test]
fn a_list_that_changed_during_hibernation_applies_on_waking() {
    let mut sim = Sim::new(3);
    sim.edit().hibernated = true;
    declare(&mut sim, "a");
    sim.settle_in(Phase::Hibernated);
    declare(&mut sim, "b");
    sim.settle_in(Phase::Hibernated);
    assert_eq!(headline(&sim), "Hibernated");
    sim.edit().hibernated = false;
    sim.settle_in(Phase::Healthy);
    assert_eq!(stored(&sim), ["b"]);
}
