//! Runs: one seed, or many.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::scenarios::Act;
use crate::invariants::healed;
use crate::mutant::AnyMutant;
use crate::report::Report;
use crate::time::{SECOND, Time};
use crate::world::{Event, World};

/// Time for the cluster to start before the first storm.
const BEGINNING: Time = 12 * SECOND;
/// The cluster must heal within this time, plus the maximum container restart backoff.
const HEAL_WITHIN: Time = 150 * SECOND;
/// Writes that must be acknowledged after a storm.
const WRITES_AFTER: u64 = 3;
/// Number of storms in a run.
const STORMS: u64 = 5;
/// Time for all nodes to catch up after the clients stop.
const CATCH_UP: Time = 10 * SECOND;
/// Maximum number of further half-second polls for all nodes to converge.
const MOMENTS: u32 = 10;

/// Options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Run {
    /// A deliberate bug to enable.
    pub mutant: Option<AnyMutant>,
    /// The scenario to run, instead of a random one.
    pub act: Option<Act>,
    /// Print the event log.
    pub verbose: bool,
}

/// Runs one seed to its end.
///
/// # Panics
/// With the seed and how to replay it, when a rule is broken or the cluster does not heal.
#[must_use]
pub fn run(seed: u64, how: Run) -> Report {
    let mut world = World::new(seed, how.mutant);
    world.verbose = how.verbose;
    world.schedule(SECOND, Event::People);
    world.run_until(BEGINNING);
    world.sleeps(false);
    let drawn = Act::draw(&mut world);
    let act = how.act.or(drawn);
    let scene = world.rng.below(STORMS);
    for storm in 0..STORMS {
        world.storm_begins();
        let end = world.now + world.profile.stormy;
        world.run_until(end);
        world.storm_ends();
        world.people_relent();
        heal(&mut world);
        if let Some(act) = act.filter(|_| storm == scene) {
            act.play(&mut world);
            heal(&mut world);
        }
    }
    world.clients.stopped = true;
    world.run_until(world.now + CATCH_UP);
    // A lease can expire at any time, and its entry takes a while to reach distant nodes.
    for _ in 0..MOMENTS {
        if healed::all_arrived(&world) {
            break;
        }
        world.run_until(world.now + SECOND / 2);
    }
    healed::converged(&world);
    if world.rng.permille(100) {
        delete(&mut world);
    }
    let mut report = std::mem::take(&mut world.report);
    report.simulated = world.now;
    report.leases_expired = world.history.model.expired;
    report
}

/// Deletes the cluster and checks that the operator releases it and retains its volumes.
fn delete(world: &mut World) {
    world.people_delete_the_cluster();
    world.run_until(world.now + 20 * SECOND);
    if !world.api.released {
        world.broken("liveness", "the deleted cluster still has its finalizer".into());
    }
    let owned = world.api.objects.claims.values().any(|claim| claim.owned);
    if owned && world.retains() {
        world.broken(
            "deletion",
            "a PVC that must be retained would be deleted with the cluster".into(),
        );
    }
}

/// Runs until the cluster is healthy and acknowledges writes again.
fn heal(world: &mut World) {
    let began = world.now;
    let written = world.report.acknowledged;
    let deadline = began + HEAL_WITHIN + world.profile.back_off;
    loop {
        world.run_until(world.now + SECOND / 2);
        world.look_at_spoiled();
        let missing = healed::not_ready(world).or_else(|| healed::missing(world));
        let writes = world.report.acknowledged >= written + WRITES_AFTER;
        if missing.is_none() && writes {
            break;
        }
        if world.now >= deadline {
            let what = missing.unwrap_or_else(|| "no writes are acknowledged".into());
            let text = format!(
                "{} s after the faults: {what}",
                (world.now - began) / SECOND
            );
            world.broken("liveness", text);
        }
    }
    world.report.heals += 1;
    world.report.longest_heal = world.report.longest_heal.max(world.now - began);
}

/// Runs `seed`; an error is what was broken.
///
/// # Errors
/// The text of the breach.
pub fn run_many(seed: u64, how: Run) -> Result<Report, String> {
    catch_unwind(AssertUnwindSafe(|| run(seed, how))).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        text.unwrap_or_else(|| "a panic without words".into())
    })
}

/// Whether one of the first `seeds` seeds, with this act or the one that is drawn, notices that a rule is
/// broken on purpose.
#[must_use]
pub fn catches(mutant: impl Into<AnyMutant>, act: Option<Act>, seeds: u64) -> bool {
    let mutant = mutant.into();
    (0..seeds).any(|seed| {
        let how = Run {
            mutant: Some(mutant),
            act,
            verbose: false,
        };
        run_many(seed, how).is_err()
    })
}
