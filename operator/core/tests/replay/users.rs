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
    assert_eq!(sim.condition("Ready"), "False/AwaitingUserSecrets");
    assert!(!sim.status().users[0].secret_ready);
    assert_eq!(sim.round().applied_users(), None);
    sim.step();
    assert!(sim.round().applied_users().is_some());
    assert_eq!(headline(&sim), "Cluster in healthy state");
    assert!(sim.status().users[0].secret_ready);

    sim.patch(&json!({"etcd": {"users": [{"name": "a", "read": ["/"]}]}}));
    sim.step();
    assert_eq!(headline(&sim), "Pending: apply spec.etcd.users");
    assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");

    declare(&mut sim, "b");
    sim.crash(&sim.primary());
    sim.restart_operator();
    sim.settle_in(Phase::Healthy);
    assert_eq!((stored(&sim), sim.pod_deletions), (vec!["b"], 0));
}

#[test]
fn a_pause_or_an_invalid_spec_removes_users_and_adds_none() {
    let interferences: [fn(&mut Sim); 3] = [
        |sim| sim.request("paused", "true"),
        mistype,
        |sim| {
            mistype(sim);
            sim.restart_operator();
        },
    ];
    for interfere in interferences {
        let mut sim = Sim::new(3);
        sim.patch(&json!({"etcd": {"users": [{"name": "kept"}, {"name": "removed"}]}}));
        sim.settle();
        let kept = sim.ledger.credentials.valid["kept"];
        sim.patch(&json!({"etcd": {"users": [{"name": "added"}, {"name": "kept"}]}}));
        interfere(&mut sim);
        sim.settle();
        assert_eq!(stored(&sim), ["kept"]);
        assert!(!sim.ledger.credentials.valid.contains_key("removed"));
        assert_eq!(Vec::from_iter(sim.user_secrets.values()), [&kept]);
    }
}

fn mistype(sim: &mut Sim) {
    sim.allows_invalid_spec = true;
    sim.patch(&json!({"etcd": {"quota": "much"}}));
}

#[test]
fn removing_the_field_removes_the_users_but_a_cluster_without_any_leaves_its_data_alone() {
    let mut sim = Sim::new(3);
    assert_eq!(sim.process(&sim.primary()).unwrap().users, None);
    declare(&mut sim, "a");
    sim.settle();
    sim.edit().etcd.users = None;
    sim.settle();
    assert!(stored(&sim).is_empty() && sim.ledger.credentials.valid.is_empty());
}

#[test]
fn a_removal_during_hibernation_is_not_forgotten() {
    let mut sim = Sim::new(3);
    declare(&mut sim, "a");
    sim.edit().hibernated = true;
    sim.settle_in(Phase::Hibernated);
    let first = sim.ledger.credentials.valid["a"];
    for name in ["b", "a"] {
        declare(&mut sim, name);
        sim.step();
        sim.restart_operator();
        sim.settle();
    }
    assert_ne!(sim.ledger.credentials.valid["a"], first);
}

#[test]
fn a_request_to_rotate_an_unknown_user_is_reported() {
    let mut sim = Sim::new(3);
    declare(&mut sim, "shop");
    let annotations = sim.resource.metadata.annotations.get_or_insert_default();
    annotations.insert("rotate.standby.dev/shpo".into(), "1".into());
    sim.step();
    let mut events = sim.events.iter();
    assert!(events.any(|event| event.message.contains("has no user shpo")));
}

#[test]
fn the_status_names_users_whose_prefixes_overlap() {
    let mut sim = Sim::new(3);
    sim.patch(&json!({"etcd": {"users": [
        {"name": "shop", "readWrite": ["/shop"]},
        {"name": "shop2", "readWrite": ["/shop2/"], "read": ["/shop2/a"]},
        {"name": "web", "readWrite": ["/sho/"]},
    ]}}));
    sim.step();
    let rows = sim.status().users.iter();
    let overlaps = Vec::from_iter(rows.map(|row| row.overlaps_with.join(",")));
    assert_eq!(overlaps, ["shop2", "shop", ""]);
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

#[test]
fn a_node_that_cannot_refuse_a_withdrawn_certificate_is_reported() {
    let mut sim = Sim::create(3, 5);
    sim.edit().image = Some("node:0.10.0".into());
    declare(&mut sim, "a");
    sim.settle_in(Phase::Healthy);
    assert_eq!(headline(&sim), "Cluster in healthy state");
    declare(&mut sim, "b");
    sim.settle();
    assert!(
        headline(&sim).contains("withdrawn certificates"),
        "{}",
        headline(&sim)
    );
    assert_eq!(sim.condition("Ready"), "True/ClusterIsReady");
    sim.patch(&json!({"etcd": {"users": [{"name": "b", "certificateVersion": 2}]}}));
    sim.settle();
    assert_eq!(sim.condition("Ready"), "False/UsersNotApplied");
}
