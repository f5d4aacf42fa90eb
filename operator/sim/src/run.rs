//! A randomized run: storms of faults, each followed by healing.

use crate::failure::{Failure, catch};
use crate::invariants::Invariant;
use crate::invariants::healed::{self, Scope};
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
/// One in this many seeds has replica groups.
const SEEDS_PER_GROUP_SEED: u64 = 4;
/// In one of this many seeds, a follower may take the Lease early.
const SEEDS_PER_TAKEOVER_SEED: u64 = 5;
/// One in this many seeds has two synchronous standbys, if it has enough nodes.
const SEEDS_PER_TWO_STANDBY_SEED: u64 = 3;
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
    /// Give every seed replica groups. Otherwise one in four has them, unless a mutant is enabled.
    pub groups: bool,
    /// Run only the scenario, without storms.
    pub no_storms: bool,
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
    let mut profile = Profile::draw(seed, &mut rng);
    if has_groups(seed, options) {
        profile.add_groups(&mut rng);
    }
    profile.forwarding = has_forwarding(seed, options);
    profile.early_takeover = options.mutant.is_none() && seed % SEEDS_PER_TAKEOVER_SEED == 4;
    let is_drawn = seed % SEEDS_PER_TWO_STANDBY_SEED == 2;
    if is_drawn && profile.instances > 2 && options.mutant.is_none() && options.scenario.is_none() {
        profile.standbys = 2;
    }
    profile.leasing_runs = leasing_runs(seed, options);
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
        if !options.no_storms {
            run_storm(&mut world);
        }
        healed::await_healing(&mut world, Scope::All);
        if let Some(scenario) = scenario.filter(|_| storm == scenario_after) {
            scenario.run(&mut world);
            healed::await_healing(&mut world, Scope::All);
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

fn has_groups(seed: u64, options: RunOptions) -> bool {
    let is_drawn = seed % SEEDS_PER_GROUP_SEED == SEEDS_PER_GROUP_SEED - 1;
    options.groups || options.mutant.map_or(is_drawn, AnyMutant::needs_groups)
}

/// Half of the seeds have clients of forwarding, including those with replica groups.
fn has_forwarding(seed: u64, options: RunOptions) -> bool {
    let is_drawn = !seed.is_multiple_of(2);
    options.mutant.map_or(is_drawn, AnyMutant::needs_forwarding)
}

/// In three seeds of seven all nodes confirm their reads, in two all use leases, and in two each
/// process has its own setting. Mutants get leases, because some of them break only those.
fn leasing_runs(seed: u64, options: RunOptions) -> u64 {
    match seed % 7 {
        _ if options.mutant.is_some() => u64::MAX,
        0 | 3 => u64::MAX,
        1 | 4 => Rng::new(!seed).draw(),
        _ => 0,
    }
}

/// Injects random faults and ends them. Sometimes the home must then heal before its groups return.
fn run_storm(world: &mut World<impl Workload>) {
    world.start_storm();
    world.run_until(world.now + world.profile.storm_duration);
    world.end_storm();
    world.withdraw_blocking_requests();
    if world.maybe_lose_groups() {
        healed::await_healing(world, Scope::Home);
        world.clear_faults();
    }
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
