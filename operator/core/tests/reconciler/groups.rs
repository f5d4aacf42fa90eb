//! The commands for the nodes of a cluster with replica groups, and conflicts over their names.

use serde_json::json;
use standby_core::Micros;
use standby_operator_core::model::Observation;
use standby_operator_core::reconciler::{Effect, NodeCommands};

use super::driver::Driver;
use crate::simulation::operator::resource;
use crate::support::{GroupExt, ObservationExt, observed_with_group};

fn commands(mut world: Observation) -> NodeCommands {
    let mut driver = Driver::steady();
    world.nodes.append(&mut world.replicas);
    driver.world = world;
    driver.start();
    let found = driver.effects.into_iter().find_map(|effect| match effect {
        Effect::CommandNodes(commands) => Some(*commands),
        _ => None,
    });
    found.expect("commands")
}

fn sources<'a>(commands: &'a NodeCommands, node: &str) -> Vec<&'a str> {
    let all = commands.feed[node].sources.iter();
    all.map(|source| source.name.as_str()).collect()
}

#[test]
fn member_prefers_earlier_members_then_a_replica_the_standby_and_the_primary() {
    let commands = commands(observed_with_group());
    assert_eq!(sources(&commands, "db-eu-1"), ["db-3", "db-2", "db-1"]);
    let expected = ["db-eu-1", "db-eu-2", "db-3", "db-2", "db-1"];
    assert_eq!(sources(&commands, "db-eu-3"), expected);
    assert_eq!(sources(&commands, "db-1"), [""; 0]);
    assert!(commands.view_for("db-1").is_some());
    assert_eq!(commands.view_for("db-eu-1"), None);
    assert_eq!(commands.peers.len(), 3);
}

#[test]
fn source_with_holes_comes_last_and_a_member_without_a_pod_is_still_listed() {
    let mut world = observed_with_group();
    world.report_of(3).has_holes = true;
    world.replicas.remove("db-eu-1");
    let commands = commands(world);
    assert_eq!(
        sources(&commands, "db-eu-2"),
        ["db-eu-1", "db-2", "db-1", "db-3"]
    );
    assert_eq!(commands.feed["db-eu-2"].sources[0].ip, None);
}

#[test]
fn member_gets_its_sources_before_it_has_reported() {
    let mut world = observed_with_group();
    world.member(2).report = None;
    let commands = commands(world);
    assert_eq!(commands.for_node("db-eu-2", ()).push, Some(()));
    // A push without the feed would make it forget its sources.
    let expected = ["db-eu-1", "db-3", "db-2", "db-1"];
    assert_eq!(sources(&commands, "db-eu-2"), expected);
}

#[test]
fn member_that_is_being_removed_gets_no_view() {
    let mut world = observed_with_group();
    world.cluster.groups[0].members.pop();
    world.member_pod(3).deleting_since = Some(Micros(0));
    assert_eq!(commands(world).view_for("db-eu-3"), None);
}

#[test]
fn feed_is_closed_once_the_last_member_is_gone() {
    let mut world = observed_with_group();
    world.cluster.groups.clear();
    assert!(commands(world.clone()).feed.contains_key("db-1"));
    world.replicas.clear();
    assert!(commands(world).feed.is_empty());
}

#[test]
fn group_whose_names_another_cluster_has_is_not_built() {
    let mut driver = Driver::steady();
    driver.operator.taken_prefix = Some("db-eu");
    let spec = json!({"storage": {"size": "1Gi"}, "replicaGroups": [{"name": "eu"}]});
    driver.load(&resource("c0ffee", &spec), None);
    let active = driver.operator.reconciler.spec();
    let error = active.error().expect("an error");
    assert!(
        error.contains("db-eu-ro belong to cluster db-eu"),
        "{error}"
    );
    assert!(active.cluster().expect("a spec").groups.is_empty());

    driver.operator.taken_prefix = None;
    driver.load(&resource("c0ffee", &spec), None);
    assert_eq!(driver.operator.reconciler.spec().error(), None);
}
