//! A scripted schedule that random runs hit too rarely: a lease is requested while the granter
//! stores the view that promotes it (V2, V5).

use std::collections::BTreeSet;

use standby_core::replica::{Mutant, RoleKind};
use standby_core::{NodeId, View};
use standby_model::views::cluster_id;

use super::world::World;

/// Longer than any lease.
const SETTLED_MS: u64 = 600;
/// How long the granter's disk takes to store the view: less than a lease, but more than two
/// heartbeats.
const STORING_MS: u64 = 350;
const TICK_MS: u64 = 10;

/// Delivers all messages and completes all disk jobs, except those of node `slow`.
fn run_until_idle(world: &mut World, slow: Option<usize>) {
    loop {
        let mut idle = true;
        for (session, up) in world.links() {
            world.deliver(session, up);
            idle = false;
        }
        for at in 0..world.instances.len() {
            if Some(at) != slow && world.has_jobs(at) {
                world.finish(at);
                idle = false;
            }
        }
        if idle {
            return;
        }
    }
}

fn run(world: &mut World, millis: u64, slow: Option<usize>) {
    for _ in 0..millis / TICK_MS {
        world.advance(TICK_MS);
        for at in 0..world.instances.len() {
            world.dial(at);
        }
        run_until_idle(world, slow);
    }
}

fn push_view(world: &mut World, view: &View, slow: Option<usize>) {
    for at in 0..world.instances.len() {
        world.push_view(at, view, BTreeSet::new());
    }
    run_until_idle(world, slow);
}

/// Promotes a standby with a slow disk while the old primary, partitioned from the operators, keeps
/// requesting leases from it. Returns a description if the new primary serves before its last grant
/// has expired.
fn served_early(mutant: Option<Mutant>) -> Option<String> {
    let nodes: Vec<NodeId> = (1..=3)
        .map(|serial| NodeId::new(format!("db-{serial}"), format!("{serial:016x}")))
        .collect();
    let set = |at: usize| BTreeSet::from([nodes[at].clone()]);
    let mut world = World::new(nodes.clone(), mutant);
    run(&mut world, SETTLED_MS, None);
    let first = View::first(cluster_id(), nodes[0].clone());
    push_view(&mut world, &first, None);
    run(&mut world, SETTLED_MS, None);
    let pair = first.with_synchronous(set(1));
    push_view(&mut world, &pair, None);
    run(&mut world, SETTLED_MS, None);
    assert!(world.status(0).expect("the node is running").serving);
    let promoted = pair.promote(nodes[1].clone());
    world.push_view(1, &promoted, BTreeSet::new());
    run(&mut world, STORING_MS, Some(1));
    push_view(&mut world, &promoted, None);
    run(&mut world, TICK_MS, None);
    push_view(&mut world, &promoted.with_synchronous(set(2)), None);
    run(&mut world, 2 * SETTLED_MS, None);
    let status = world.status(1).expect("the node is running");
    assert!(status.role == RoleKind::Primary && status.serving);
    world.served_early
}

#[test]
fn lease_granted_while_storing_a_view_is_caught() {
    assert_eq!(served_early(None), None);
    let early = served_early(Some(Mutant::GrantWhileStoring));
    assert!(early.is_some(), "the mutant was not caught");
}
