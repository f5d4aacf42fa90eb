//! Refinement test: drives the real replicas and planner through random schedules, and checks after
//! every event that the model allows the resulting state. Mutant replicas show that the check can
//! fail.

mod late_grant;
mod operators;
mod projection;
mod tail_loss;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use standby_core::replica::{Input, Mutant, RoleKind};
use standby_core::{Epoch, NodeId, View};

use operators::Operator;
use projection::Projection;
use world::World;

/// The number of events per run.
const STEPS: usize = 800;
/// The highest epoch that the model can represent.
const EPOCHS_MAX: u64 = 7;
/// The number of entries per epoch that the model can represent.
const ENTRIES_MAX: usize = 3;
/// The number of random runs without a mutant.
const SEEDS: u64 = 60;

/// Totals over all runs, to detect a driver that makes no progress.
#[derive(Debug, Default)]
struct Counts {
    recorded_by_planner: u64,
    recorded_manually: u64,
    recovered: u64,
    commits: u64,
    promotions: u64,
}

struct Driver {
    rng: StdRng,
    world: World,
    projection: Projection,
    operators: [Operator; 2],
    /// Every view that may still be in flight, by epoch.
    views: BTreeMap<u64, View>,
    recorded: Option<View>,
    replaced: bool,
    restored: bool,
    counts: Counts,
}

fn node(serial: u32, volume: u32) -> NodeId {
    NodeId::new(format!("db-{serial}"), format!("{volume:016x}"))
}

impl Driver {
    fn new(seed: u64, mutant: Option<Mutant>) -> Self {
        let nodes: Vec<NodeId> = (1..=3).map(|serial| node(serial, serial)).collect();
        Self {
            rng: StdRng::seed_from_u64(seed),
            projection: Projection::new(&nodes),
            world: World::new(nodes, mutant),
            operators: [Operator::default(), Operator::default()],
            views: BTreeMap::new(),
            recorded: None,
            replaced: false,
            restored: false,
            counts: Counts::default(),
        }
    }

    fn epoch(&self) -> u64 {
        self.recorded.as_ref().map_or(0, |view| view.epoch.0)
    }

    fn highest(&self) -> u64 {
        let stored =
            |instance: &world::Instance| instance.disk.view.as_ref().map_or(0, |v| v.epoch.0);
        self.world.instances.iter().map(stored).max().unwrap_or(0)
    }

    fn follow(&mut self, event: String) {
        let before = self.projection.state.committed;
        self.projection
            .follow(event, &self.world, self.recorded.as_ref());
        self.counts.commits += u64::from(self.projection.state.committed != before);
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.random_event();
        }
    }

    fn random_event(&mut self) {
        let at = self.rng.random_range(0..3_usize);
        match self.rng.random_range(0..100) {
            0..=44 => self.deliver(),
            45..=62 => self.disk(),
            63..=67 => {
                self.world.dial(at);
                self.follow(format!("{at} dials"));
            }
            68..=74 => {
                let millis = self.rng.random_range(5..250);
                self.world.advance(millis);
                self.follow(format!("{millis} ms pass"));
            }
            75..=78 => self.propose(at),
            79..=85 => self.operator(),
            86..=90 => self.write(),
            91 | 92 => self.push_view(at),
            93 => self.record_manually(),
            94 => self.kill(at),
            95 | 96 => self.start(at),
            97 => self.disconnect(),
            98 => self.step_down(at),
            _ if self.rng.random_bool(0.5) => self.lose_volume(at),
            _ => self.restore(),
        }
    }

    fn deliver(&mut self) {
        let links = self.world.links();
        if let Some((session, up)) = links.choose(&mut self.rng) {
            self.world.deliver(*session, *up);
            self.follow(format!("a message arrives on {session:?}, up {up}"));
        }
    }

    fn disk(&mut self) {
        let busy: Vec<usize> = (0..3).filter(|at| self.world.has_jobs(*at)).collect();
        if let Some(at) = busy.choose(&mut self.rng) {
            self.world.finish(*at);
            self.follow(format!("the disk of {at} finishes a job"));
        }
    }

    fn propose(&mut self, at: usize) {
        let Some(process) = &self.world.instances[at].process else {
            return;
        };
        let epoch = process.replica.epoch();
        let written = process.log.iter().filter(|e| e.position.epoch == epoch);
        if written.count() < ENTRIES_MAX {
            self.world.propose(at);
            self.follow(format!("a write is proposed to {at}"));
        }
    }

    fn operator(&mut self) {
        let which = self.rng.random_range(0..2_usize);
        // The model assumes that after a restore some node reveals that the object is stale.
        let all = self.highest() > self.epoch();
        let recorded = self.recorded.clone();
        let operator = &mut self.operators[which];
        let (plan, pending_standbys) =
            operator.reconcile(&self.world, recorded.as_ref(), all, &mut self.rng);
        if let (Some(view), Some(await_nodes)) = (recorded, pending_standbys) {
            for at in 0..3 {
                if self.rng.random_bool(0.6) {
                    self.world.push_view(at, &view, await_nodes.clone());
                    self.follow(format!(
                        "operator {which} pushes to {at}: {view}, await {await_nodes:?}"
                    ));
                }
            }
        }
        self.follow(format!("operator {which} plans: {}", plan.phase));
    }

    fn record(&mut self, view: &View, event: &str) {
        let promoted = self
            .recorded
            .as_ref()
            .is_none_or(|before| before.primary != view.primary);
        self.counts.promotions += u64::from(promoted);
        self.views.insert(view.epoch.0, view.clone());
        self.recorded = Some(view.clone());
        self.follow(format!("{event} {view}, complete {:?}", view.complete));
    }

    fn write(&mut self) {
        let which = self.rng.random_range(0..2_usize);
        let recovers = self.highest() > self.epoch();
        let written = self.operators[which].write(self.recorded.as_ref());
        if let Some(view) = written.filter(|view| view.epoch.0 <= EPOCHS_MAX) {
            self.counts.recorded_by_planner += 1;
            self.counts.recovered += u64::from(recovers);
            self.record(&view, "the planner records");
        }
    }

    /// Pushes a possibly outdated view to a node, sometimes with a pending standby.
    fn push_view(&mut self, at: usize) {
        let views: Vec<View> = self.views.values().cloned().collect();
        let Some(view) = views.choose(&mut self.rng) else {
            return;
        };
        let mut await_nodes = BTreeSet::new();
        let other = self.rng.random_range(0..3_usize);
        let other = self.world.instances[other].node.clone();
        if other != view.primary && self.rng.random_bool(0.4) {
            await_nodes.insert(other);
        }
        self.world.push_view(at, view, await_nodes.clone());
        self.follow(format!("{at} receives {view}, await {await_nodes:?}"));
    }

    /// Records a change that the rules allow but the planner would not choose. Safety must not
    /// depend on the planner's choices.
    fn record_manually(&mut self) {
        let Some(view) = self.recorded.clone() else {
            return;
        };
        let skip = self.rng.random_bool(0.6);
        if skip || view.epoch.0 >= EPOCHS_MAX || self.highest() > view.epoch.0 {
            return;
        }
        let next = if self.rng.random_bool(0.5) {
            let complete: Vec<_> = view.complete.iter().cloned().collect();
            complete
                .choose(&mut self.rng)
                .map(|node| view.promote(node.clone()))
        } else {
            self.reported(&view).map(|set| view.with_synchronous(set))
        };
        if let Some(next) = next.filter(|next| view.check_successor(next).is_ok()) {
            self.counts.recorded_manually += 1;
            self.record(&next, "an administrator records");
        }
    }

    /// A random subset of the nodes that the primary reports as in sync.
    fn reported(&mut self, view: &View) -> Option<BTreeSet<NodeId>> {
        let status = self.world.status(self.world.at(&view.primary)?)?;
        let leads = matches!(status.role, RoleKind::Primary | RoleKind::SteppedDown);
        if !leads || status.view.as_ref() != Some(view) {
            return None;
        }
        let complete = status.peers.iter().filter(|peer| peer.complete);
        let set: BTreeSet<NodeId> = complete
            .filter(|_| self.rng.random_bool(0.7))
            .map(|peer| peer.node.clone())
            .collect();
        (!set.is_empty()).then_some(set)
    }

    fn kill(&mut self, at: usize) {
        self.world.kill(at);
        self.follow(format!("{at} is killed"));
        if self.rng.random_bool(0.7) {
            self.start(at);
        }
    }

    fn start(&mut self, at: usize) {
        if self.world.instances[at].process.is_none() {
            self.world.start(at);
            self.follow(format!("{at} starts"));
        }
    }

    fn disconnect(&mut self) {
        let links = self.world.links();
        if let Some((session, _)) = links.choose(&mut self.rng) {
            self.world.disconnect(*session);
            self.follow(format!("{session:?} is disconnected"));
        }
    }

    fn step_down(&mut self, at: usize) {
        if self.rng.random_bool(0.3) {
            let epoch = Epoch(self.epoch());
            self.world.input(at, Input::StepDown(epoch));
            self.follow(format!("{at} is asked to step down in epoch {epoch}"));
        }
    }

    /// Loses a volume. As in the model, the last copy of an acknowledged write is never lost.
    fn lose_volume(&mut self, at: usize) {
        if self.replaced || self.rng.random_bool(0.8) {
            return;
        }
        let id = self
            .projection
            .id(&self.world.instances[at].node)
            .expect("known");
        let state = &self.projection.state;
        let holds = |other: u8| state.committed.is_prefix_of(state.node(other).log);
        if !state.present().any(|other| other != id && holds(other)) {
            return;
        }
        self.replaced = true;
        let recovers = self.highest() > self.epoch();
        let new = node(u32::try_from(at).expect("few") + 1, 4);
        self.projection.replaced(new.clone());
        self.world.destroy(at, new);
        for operator in &mut self.operators {
            operator.forget(at);
            // Any other pending decision may stay: writing it now equals having written it before
            // the loss.
            if recovers || self.recorded.is_none() {
                operator.decided = None;
            }
        }
        self.follow(format!("the volume of {at} is lost"));
        self.start(at);
    }

    /// Restores or deletes the view object. Later views that no node has stored never arrive, and
    /// no operator writes a decision made before the restore.
    fn restore(&mut self) {
        if self.restored || self.rng.random_bool(0.8) {
            return;
        }
        while let Some(at) = (0..3).find(|at| self.world.has_jobs(*at)) {
            self.world.finish(at);
            self.follow(format!("the disk of {at} finishes a job"));
        }
        let earlier: Vec<u64> = (0..self.epoch()).collect();
        let Some(epoch) = earlier.choose(&mut self.rng).copied() else {
            return;
        };
        let known = epoch == 0
            || self
                .projection
                .state
                .view(u8::try_from(epoch).expect("small"))
                .is_some();
        if !known {
            return;
        }
        self.restored = true;
        self.recorded = self.views.get(&epoch).cloned();
        let stored: BTreeSet<u64> = self
            .world
            .instances
            .iter()
            .filter_map(|instance| instance.disk.view.as_ref().map(|view| view.epoch.0))
            .collect();
        self.views
            .retain(|at, _| *at <= epoch || stored.contains(at));
        for operator in &mut self.operators {
            *operator = Operator::default();
        }
        self.follow(format!("the view object is restored to epoch {epoch}"));
    }
}

fn random_run(seed: u64, mutant: Option<Mutant>) -> Counts {
    let mut driver = Driver::new(seed, mutant);
    driver.run();
    driver.counts
}

#[test]
fn real_replicas_and_planner_refine_the_model() {
    let mut sum = Counts::default();
    let first = std::env::var("REFINEMENT_FROM").map_or(0, |text| text.parse().expect("a seed"));
    for seed in first..first + SEEDS {
        let counts = random_run(seed, None);
        sum.recorded_by_planner += counts.recorded_by_planner;
        sum.recorded_manually += counts.recorded_manually;
        sum.recovered += counts.recovered;
        sum.commits += counts.commits;
        sum.promotions += counts.promotions;
    }
    println!("{sum:?}");
    let moved = sum.recorded_by_planner.min(sum.commits).min(sum.promotions);
    assert!(moved > SEEDS / 2 && sum.recovered > SEEDS / 20, "{sum:?}");
}

/// The number of seeds within which each mutant must be caught.
const MUTANT_SEEDS: u64 = 60;

/// The panic message of the first seed on which `mutant` fails a check.
fn first_failure(mutant: Mutant) -> Option<String> {
    (0..MUTANT_SEEDS).find_map(|seed| {
        let panic = catch_unwind(AssertUnwindSafe(|| random_run(seed, Some(mutant)))).err()?;
        let message = panic.downcast_ref::<String>().map(String::as_str);
        let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
        Some(message.unwrap_or_default().to_owned())
    })
}

#[test]
fn mutant_replicas_violate_the_model() {
    for (mutant, check) in [
        (Mutant::AppendFromLowerEpoch, "refinement:"),
        (Mutant::AcknowledgeOnOwnDisk, "refinement:"),
        (Mutant::ResumeInSameEpoch, "refinement:"),
        (Mutant::CommitInBareView, "refinement:"),
        (Mutant::PendingStandbyIgnored, "V4:"),
        (Mutant::CompleteWithPartialLog, "V4:"),
        (Mutant::StaleWelcomeAccepted, "refinement:"),
    ] {
        let failure = first_failure(mutant);
        let failure = failure.unwrap_or_else(|| panic!("{mutant:?} passed {MUTANT_SEEDS} seeds"));
        assert!(
            failure.starts_with(check),
            "{mutant:?} should fail {check:?}, but failed with\n{failure}"
        );
    }
}
