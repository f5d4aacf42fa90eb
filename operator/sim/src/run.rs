//! A randomized run: storms of faults, each followed by healing.

use crate::failure::{Failure, catch};
use crate::invariants::{Invariant, healed};
use crate::mutant::AnyMutant;
use crate::profile::Profile;
use crate::report::Report;
use crate::rng::Rng;
use crate::scenarios::Scenario;
use crate::time::{SECOND, Time};
use crate::workload::Workload;
use crate::workload::etcd::Etcd;
use crate::workload::zeo::Zeo;
use crate::world::{Event, World};

/// Time for the cluster to start before the first storm.
const STARTUP_TIME: Time = 12 * SECOND;
/// The cluster must heal within this time, plus the maximum container restart backoff.
const HEAL_TIMEOUT: Time = 150 * SECOND;
/// Writes that must be acknowledged after a storm.
const WRITES_AFTER_STORM: u64 = 3;
/// Number of storms in a run.
const STORMS: u64 = 5;
/// Time for all nodes to catch up after the clients stop.
const CATCH_UP: Time = 10 * SECOND;
/// Maximum number of further half-second polls for all nodes to converge.
const CONVERGENCE_POLLS: u32 = 10;

/// The client protocol of the simulated cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Interface {
    /// Key-value clients, leases and watchers.
    #[default]
    Etcd,
    /// ZODB clients with caches, blobs and pack.
    Zeo,
}

/// Options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct RunOptions {
    /// The client protocol.
    pub interface: Interface,
    /// A deliberate bug to enable.
    pub mutant: Option<AnyMutant>,
    /// The scenario to run, instead of a random one.
    pub scenario: Option<Scenario>,
    /// Print the event log.
    pub verbose: bool,
}

/// Runs one seed to its end, or to the first violation.
pub fn run(seed: u64, options: RunOptions) -> Result<Report, Failure> {
    catch(seed, || match options.interface {
        Interface::Etcd => simulate::<Etcd>(seed, options),
        Interface::Zeo => simulate::<Zeo>(seed, options),
    })
}

fn simulate<W: Workload>(seed: u64, options: RunOptions) -> Report {
    let mut rng = Rng::new(seed);
    let profile = Profile::draw(seed, &mut rng);
    let mut world = World::<W>::new(seed, rng, profile, options.mutant);
    world.start();
    world.verbose = options.verbose;
    world.schedule(SECOND, Event::Admin);
    world.run_until(STARTUP_TIME);
    world.set_hibernated(false);
    let drawn = Scenario::draw(&mut world);
    let scenario = options.scenario.or(drawn);
    let scenario_after = world.rng.below(STORMS);
    for storm in 0..STORMS {
        world.start_storm();
        let end = world.now + world.profile.storm_duration;
        world.run_until(end);
        world.end_storm();
        world.withdraw_blocking_requests();
        heal(&mut world);
        if let Some(scenario) = scenario.filter(|_| storm == scenario_after) {
            scenario.run(&mut world);
            heal(&mut world);
        }
    }
    world.clients.stopped = true;
    world.run_until(world.now + CATCH_UP);
    // A lease can expire at any time, and its entry takes a while to reach distant nodes.
    for _ in 0..CONVERGENCE_POLLS {
        if healed::is_quiescent(&world) {
            break;
        }
        world.run_until(world.now + SECOND / 2);
    }
    healed::converged(&mut world);
    if world.rng.permille(100) {
        delete(&mut world);
    }
    let mut report = std::mem::take(&mut world.report);
    report.simulated = world.now;
    world.workload.summarize(&mut report);
    report
}

/// Deletes the cluster and checks that the operator releases it and retains its volumes.
fn delete(world: &mut World<impl Workload>) {
    world.delete_cluster();
    world.run_until(world.now + 20 * SECOND);
    if !world.api.released {
        world.violated(
            Invariant::Liveness,
            "the deleted cluster still has its finalizer".into(),
        );
    }
    let owned = world.api.objects.pvcs.values().any(|pvc| pvc.owned);
    if owned && world.retains_volumes() {
        world.violated(
            Invariant::VolumesAreRetained,
            "a PVC that must be retained would be deleted with the cluster".into(),
        );
    }
}

/// Runs until the cluster is healthy and acknowledges writes again.
fn heal(world: &mut World<impl Workload>) {
    let began = world.now;
    let written = world.report.acknowledged;
    let deadline = began + HEAL_TIMEOUT + world.profile.restart_backoff;
    loop {
        world.run_until(world.now + SECOND / 2);
        world.clear_repaired_volumes();
        let missing = healed::not_ready(world).or_else(|| healed::missing(world));
        let writes = world.report.acknowledged >= written + WRITES_AFTER_STORM;
        if missing.is_none() && writes {
            break;
        }
        if world.now >= deadline {
            let what = missing.unwrap_or_else(|| "no writes are acknowledged".into());
            let text = format!(
                "{} s after the faults: {what}",
                (world.now - began) / SECOND
            );
            world.violated(Invariant::Liveness, text);
        }
    }
    world.report.heals += 1;
    world.report.longest_heal = world.report.longest_heal.max(world.now - began);
}
