//! Partitions, site switchovers and forced promotions.

use serde_json::{Value, json};
use standby_api::OrderOutcome;
use standby_api::site::SiteRole;
use standby_core::Loss;
use standby_operator_core::reconciler::read_targets;

use super::{SETTLE_STEPS, World};
use crate::simulation::Sim;
use crate::support::assert_snapshot;

impl World {
    fn assert_nothing_lost(&self) {
        assert!(self.a.has(&self.acknowledged), "{}", self.text);
        assert!(self.b.has(&self.acknowledged), "{}", self.text);
        assert_eq!(self.split_steps, 0, "two sites acknowledged writes");
        assert_eq!(self.a.pvc_deletions.len() + self.b.pvc_deletions.len(), 0);
    }

    fn switch_to_b(&mut self) {
        self.a.demote("b");
        self.run("demote a");
        self.b.request("promote-site", &self.a.token());
        self.run("promote b");
    }

    fn switch_to_a(&mut self) {
        self.b.demote("a");
        self.run("demote b");
        self.a.request("promote-site", &self.b.token());
        self.run("promote a");
    }

    /// Both sites end up accepting writes, still partitioned.
    pub(super) fn force_b(&mut self) {
        self.linked = false;
        self.run("partition");
        self.b.force();
        self.run("force b");
    }

    fn rejoin_a(&mut self) {
        self.linked = true;
        self.settle();
        let diverged = self.a.site().diverged.join(",");
        self.a.request("discard-volumes", &diverged);
        self.run("rejoin a");
    }
}

fn loss(site: &Sim) -> Loss {
    let volume = site.volume("db-1").expect("a volume");
    let view = volume.adopted.as_ref().expect("a view");
    view.loss.expect("the history had a loss")
}

#[test]
fn a_replica_cluster_serves_reads_and_replaces_pods_through_a_partition() {
    let mut world = World::new();
    assert_eq!(world.b.condition("Replicating"), "True/Streaming");
    world.linked = false;
    world.b.set_field("image", json!("node:2"));
    for _ in 0..2 * SETTLE_STEPS {
        world.step();
        let targets = read_targets(world.b.round());
        let readers = targets.iter().filter(|target| target.readable);
        assert!(readers.count() >= 2, "{}", world.text);
    }
    assert_eq!(world.text.matches("b: - create pod").count(), 3);
    assert_eq!(world.b.condition("Ready"), "True/ServesReads");
    assert_eq!(world.b.condition("Replicating"), "False/SourceUnreachable");
    assert_eq!(world.a.condition("Ready"), "True/ClusterIsReady");
    assert_eq!(
        world.a.condition("SitesConnected"),
        "False/SiteDisconnected"
    );
    assert!(world.b.site().lag_ms > Some(30_000) && world.b.view.is_none());
    world.linked = true;
    world.settle();
    world.assert_nothing_lost();
}

#[test]
fn a_switchover_and_back_loses_nothing_and_resyncs_nothing() {
    let mut world = World::new();
    world.switch_to_b();
    assert_eq!(world.b.outcome("promote-site").0, OrderOutcome::Done);
    assert_eq!(world.a.site().token, None, "a follows b");
    world.switch_to_a();
    world.assert_nothing_lost();
    assert_snapshot("sites", "switchover_and_back", &world.text);
    // The requests of the first round are still on the objects.
    world.switch_to_b();
    world.assert_nothing_lost();
    assert_eq!(world.b.condition("Ready"), "True/ClusterIsReady");
}

#[test]
fn a_switchover_survives_an_operator_restart_at_any_step() {
    for at in 1..16 {
        let mut world = World::new();
        let run = |world: &mut World| {
            (0..at).for_each(|_| world.step());
            world.a.restart_operator();
            world.b.restart_operator();
            world.settle();
        };
        world.a.demote("b");
        run(&mut world);
        world.b.request("promote-site", &world.a.token());
        run(&mut world);
        world.assert_nothing_lost();
        assert_eq!(
            world.b.condition("Ready"),
            "True/ClusterIsReady",
            "{}",
            world.text
        );
    }
}

#[test]
fn a_promotion_waits_for_the_end_of_the_log() {
    let mut world = World::new();
    world.linked = false;
    // The home has not noticed the partition yet, and acknowledges one more write.
    world.acknowledged.extend(world.a.write());
    world.a.demote("b");
    world.a.reconcile();
    world.a.reconcile();
    world.settle();
    world.b.request("promote-site", &world.a.token());
    world.settle();
    let (outcome, reason) = world.b.outcome("promote-site");
    assert!(
        outcome == OrderOutcome::Accepted && reason.contains("no log ends at"),
        "{reason}"
    );
    assert!(world.b.view.is_none());
    world.linked = true;
    world.settle();
    assert_eq!(world.b.site().role, SiteRole::Home);
    world.assert_nothing_lost();
}

#[test]
fn a_superseded_home_stops_and_keeps_its_volumes_until_it_is_told_to_rejoin() {
    let mut world = World::new();
    world.force_b();
    let old_epoch = world.a.view.as_ref().expect("a view").spec.epoch;
    assert!(loss(&world.b).epoch.0 > (1 << 40) && old_epoch < (1 << 24));
    world.linked = true;
    world.run("heal");
    let split_steps = world.split_steps;
    world.a.restart_operator();
    world.settle();
    assert_eq!(world.split_steps, split_steps, "a acknowledges no more");
    assert_eq!(world.a.condition("Stalled"), "True/Superseded");
    assert_eq!(
        (world.a.pvc_deletions.len(), world.a.site().diverged.len()),
        (0, 3)
    );

    world.rejoin_a();
    assert_eq!(world.a.outcome("discard-volumes").0, OrderOutcome::Done);
    assert!(world.a.has(&world.b.acknowledged));
    assert_snapshot("sites", "forced_promotion", &world.text);
}

#[test]
fn losses_add_up_across_sites() {
    let mut world = World::new();
    world.force_b();
    world.rejoin_a();
    let first = loss(&world.b);
    world.switch_to_a();
    assert_eq!(loss(&world.a), first, "a switchover starts no new history");
    world.linked = false;
    world.b.force();
    world.settle();
    let second = loss(&world.b);
    assert!(second.epoch > first.epoch && second.total == 2 * first.total);
}

#[test]
fn a_site_that_may_not_take_over_cannot_stop_the_home() {
    let mut world = World::new();
    let feed = json!({"sites": [{"name": "b", "mayTakeOver": false}]});
    world.a.set_field("feed", feed);
    world.force_b();
    world.linked = true;
    world.settle();
    assert_eq!(world.a.condition("Available"), "True/AcceptsWrites");
    assert_eq!(world.a.condition("SitesConnected"), "False/SplitBrain");
    assert_eq!(world.a.condition("Stalled"), "True/SiteLinkBroken");
}

#[test]
fn removing_replica_of_promotes_nothing() {
    let mut world = World::new();
    world.b.set_field("replicaOf", Value::Null);
    world.b.restart_operator();
    world.settle();
    assert!(world.b.view.is_none() && world.split_steps == 0);
    assert_eq!(world.b.condition("Replicating"), "False/NotFollowing");
    assert_eq!(world.b.condition("Ready"), "True/ServesReads");
}

#[test]
fn a_lost_view_changes_no_role() {
    let mut world = World::new();
    world.switch_to_b();
    for site in [&mut world.a, &mut world.b] {
        site.view = None;
        site.restart_operator();
    }
    world.settle();
    assert_eq!(world.a.site().role, SiteRole::Replica);
    assert_eq!(world.b.condition("Ready"), "True/ClusterIsReady");
    world.assert_nothing_lost();
}

#[test]
fn replica_groups_follow_their_site_through_a_switchover() {
    let mut world = World::new();
    let groups = json!([{"name": "near", "promotion": "Candidate"}]);
    world.a.set_field("replicaGroups", groups);
    world.settle();
    world.switch_to_b();
    let near = world.a.process("db-near-1").expect("a process");
    assert!(near.feed.subscription.is_some(), "no candidate is left");
    world.switch_to_a();
    assert_eq!(
        world.a.condition("Ready"),
        "True/ClusterIsReady",
        "{}",
        world.text
    );
    assert_eq!((world.a.pvcs.len(), world.a.pvc_deletions.len()), (4, 0));
}
