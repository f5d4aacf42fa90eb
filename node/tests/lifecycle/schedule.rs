//! Draws a seed's steps, heals its faults, and requires every operation to work again.
//!
//! Some etcd seeds begin by following another cluster. A dry run, an aborted cutover and a finished one then overlap the
//! steps, and the mirror is killed during them. Half of etcd's exports are an `import` from the
//! primary's URL.
//!
//! Two thirds of the ZEO imports follow a growing file, and must continue through a failover. Every ZEO
//! export ends with an `--append`.

use std::rc::Rc;

use anyhow::{Context as _, Result, bail};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use standby_control::archive::ARCHIVE_CONFLICT;
use standby_control::v1::{ArchiveReport, BaseBackup};
use standby_core::CLOCK_EVERY_MS;
use standby_node::replication::unix_ms;

use crate::compare::Output;
use crate::database::{Database, Source};
use crate::history::{Expected, Fault, NEVER_ACKNOWLEDGED};
use crate::operations::Operation;
use crate::process::{in_time, pause, until};
use crate::repair::read_address;
use crate::rewind;
use crate::world::{PROCESSES, Setup, World};

const STEPS_PER_SEED: usize = 40;
/// Maximum number of operations at once, besides the writer.
const OPERATIONS_MAX: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Run(Operation),
    BaseBackup,
    RotateKey,
    Heal,
    SetClock,
    Failover,
    Switchover,
    KillAll,
    KillFollower,
    Resync,
    StopArchiver,
    FillDisk,
    LoseObject,
    LoseKey,
    CopyVolumes,
    DamageNode,
    DamageSoleCopy,
}

/// How likely a step is.
#[derive(Clone, Copy)]
struct Odds {
    step: Step,
    /// The weight among the steps that a seed uses.
    weight: u32,
    /// The share of the seeds that use the step at all.
    share: f64,
}

const fn odds(step: Step, weight: u32, share: f64) -> Odds {
    Odds {
        step,
        weight,
        share,
    }
}

/// Each seed uses only some of the faults. It then repeats each of them more often, and has fewer
/// ways to explain a failure.
const STEPS: &[Odds] = &[
    odds(Step::Run(Operation::RestoreLatest), 2, 1.0),
    odds(Step::Run(Operation::RestoreTime), 4, 1.0),
    odds(Step::Run(Operation::RestoreMark), 2, 1.0),
    odds(Step::Run(Operation::Drill), 2, 0.4),
    odds(Step::Run(Operation::Verify), 1, 1.0),
    odds(Step::Run(Operation::Export), 2, 1.0),
    odds(Step::Run(Operation::Pack), 5, 0.7),
    odds(Step::Run(Operation::Flood), 1, 0.3),
    odds(Step::BaseBackup, 3, 0.7),
    odds(Step::RotateKey, 1, 0.7),
    odds(Step::Heal, 7, 1.0),
    odds(Step::SetClock, 3, 1.0),
    odds(Step::Failover, 2, 0.5),
    odds(Step::Switchover, 1, 0.4),
    odds(Step::KillAll, 1, 0.3),
    odds(Step::KillFollower, 1, 0.5),
    odds(Step::Resync, 2, 0.5),
    odds(Step::StopArchiver, 2, 0.5),
    odds(Step::FillDisk, 1, 0.3),
    odds(Step::LoseObject, 2, 0.3),
    odds(Step::LoseKey, 1, 0.15),
    odds(Step::CopyVolumes, 3, 0.3),
    odds(Step::DamageNode, 3, 0.7),
    odds(Step::DamageSoleCopy, 2, 0.7),
];

fn draw_steps(seed: u64) -> Vec<Step> {
    let mut rng = StdRng::seed_from_u64(seed);
    let setup = Setup::draw(seed);
    let mut steps = STEPS.to_vec();
    steps.retain(|&Odds { step, share, .. }| {
        rng.random_bool(share)
            && match step {
                Step::SetClock => setup.steps_clocks,
                Step::Failover
                | Step::Switchover
                | Step::KillFollower
                | Step::Resync
                | Step::DamageNode => setup.nodes > 1,
                _ => true,
            }
    });
    let draw = |_| {
        steps
            .choose_weighted(&mut rng, |odds| odds.weight)
            .expect("a step")
            .step
    };
    (0..STEPS_PER_SEED).map(draw).collect()
}

/// The steps that none of `seeds` takes.
pub fn missing_steps(seeds: impl Iterator<Item = u64>) -> Vec<Step> {
    let taken: Vec<_> = seeds.flat_map(draw_steps).collect();
    let all = STEPS.iter().map(|odds| odds.step);
    all.filter(|step| !taken.contains(step)).collect()
}

impl<D: Database> World<D> {
    pub async fn run(&mut self, seed: u64) -> Result<()> {
        let ran = Box::pin(self.take_steps(seed)).await;
        // Without a primary, the last write stays in doubt.
        if ran.is_err() && self.history().is_active(Fault::Outage) {
            return ran;
        }
        // Wrong data is the more serious finding, so a failure must not hide it.
        match (self.compare_all().await, ran) {
            (Err(compared), Err(ran)) => bail!("{ran:#}; and then: {compared:#}"),
            (compared, ran) => compared.and(ran),
        }
    }

    async fn take_steps(&mut self, seed: u64) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(seed.rotate_left(32));
        self.reset_oracle(seed)?;
        self.generate_key(true, &mut rng)?;
        self.cluster.enable_backups().await?;
        self.start_new_archive().await?;
        let address = self.cluster.node(0).client_address();
        until("the primary", async || {
            let follows = self.shared.migration.borrow().is_some();
            Ok((follows || in_time(D::ping(&address)).await.is_ok()).then_some(()))
        })
        .await?;
        let shared = Rc::clone(&self.shared);
        let own = StdRng::from_rng(&mut rng);
        self.tasks
            .spawn_local(async move { shared.write(own).await });
        let mut postponed = Vec::new();
        for step in draw_steps(seed) {
            pause(rng.random_range(0..400)).await;
            self.observe().await?;
            // With a generator of its own, a step's timing does not change the later steps.
            postponed.push((step, StdRng::from_rng(&mut rng)));
            // A sole copy waits for the end of an import, because the oracle must know its state.
            let imports = self.history().is_active(Fault::Import);
            let is_due = |(step, _): &mut (Step, _)| !imports || *step != Step::DamageSoleCopy;
            for (step, rng) in postponed.extract_if(.., is_due) {
                let taken = Box::pin(self.take(step, rng)).await;
                taken.with_context(|| format!("{step:?}"))?;
            }
        }
        self.heal().await?;
        for (step, rng) in postponed {
            Box::pin(self.take(step, rng)).await?;
        }
        self.require_success(&mut rng)
            .await
            .context("after healing")?;
        while let Some(result) = self.sole_copies.join_next().await {
            result??;
        }
        Ok(())
    }

    async fn take(&mut self, step: Step, mut rng: StdRng) -> Result<()> {
        let copies = matches!(step, Step::CopyVolumes | Step::DamageSoleCopy);
        if copies && self.history().is_active(Fault::Import) {
            // The oracle must know which state is copied.
            self.free_disk()?;
            self.wait("the import", |world, _| {
                !world.history().is_active(Fault::Import)
            })
            .await?;
        }
        self.history().note(format!("{step:?}"), "");
        let primary = self.primary;
        let standby = self.after_primary(1);
        let follower = self.after_primary(rng.random_range(1..self.shared.setup.nodes.max(2)));
        match step {
            Step::Run(operation) => self.spawn(operation, rng).await,
            Step::BaseBackup => self.request_base().await,
            Step::RotateKey => self.generate_key(true, &mut rng),
            Step::Heal => self.heal().await,
            Step::SetClock => self.step_clock(&mut rng).await,
            Step::Failover => {
                self.kill(primary)?;
                self.recover(standby).await
            }
            Step::Switchover => {
                self.free_disk()?;
                self.history().begin(Fault::Outage);
                self.cluster.step_down(primary).await?;
                self.recover(standby).await
            }
            Step::KillAll => {
                self.kill_all()?;
                self.recover(primary).await
            }
            // A replica stays down, and falls behind.
            Step::KillFollower if follower != standby => self.cluster.kill(follower),
            Step::KillFollower | Step::Resync => {
                self.kill(follower)?;
                if step == Step::Resync {
                    std::fs::remove_dir_all(self.cluster.node(follower).data_dir())?;
                }
                self.recover(primary).await
            }
            Step::StopArchiver => {
                self.stop_archiver(if rng.random() {
                    Signal::KILL
                } else {
                    Signal::TERM
                })
                .await
            }
            Step::FillDisk => self.fill_disk(rng.random_range(0..3) * (30 << 20)).await,
            Step::LoseObject => self.lose_object(&mut rng),
            Step::LoseKey => {
                self.doubt_archive(Fault::LostKey);
                self.generate_key(false, &mut rng)
            }
            Step::CopyVolumes => {
                self.copy_volumes(self.copied.is_some() && rng.random_bool(0.8))
                    .await
            }
            Step::DamageNode => Box::pin(self.damage_node(&mut rng)).await,
            Step::DamageSoleCopy => self.spawn_sole_copy(rng).await,
        }
    }

    async fn spawn(&mut self, operation: Operation, mut rng: StdRng) -> Result<()> {
        if self.tasks.len() > OPERATIONS_MAX {
            // The operations may be waiting for space.
            self.free_disk()?;
            self.tasks.join_next().await.context("no task")???;
        }
        let shared = Rc::clone(&self.shared);
        self.tasks.spawn_local(async move {
            let target = {
                let history = shared.history.borrow();
                let known = history
                    .lineage(history.head)
                    .filter(|&at| history.states[at].acknowledged_ms != NEVER_ACKNOWLEDGED);
                *known
                    .take(60)
                    .collect::<Vec<_>>()
                    .choose(&mut rng)
                    .context("no state")?
            };
            shared.attempt(operation, target, &mut rng).await.map(drop)
        });
        Ok(())
    }

    pub async fn request_base(&mut self) -> Result<()> {
        let archiver = self.start_archiver().await?;
        archiver
            .configure(|config| config.base_after_unix_ms = unix_ms())
            .await;
        Ok(())
    }

    /// Steps clocks for a moment, or until the next healing.
    async fn step_clock(&mut self, rng: &mut StdRng) -> Result<()> {
        let choices = [
            &PROCESSES[self.primary..=self.primary],
            &["archiver"],
            &PROCESSES,
        ];
        let names = choices.choose(rng).context("no processes")?;
        let offset = ["+2h", "-2h", "+30d", "-30d"]
            .choose(rng)
            .context("no offsets")?;
        self.history().begin(Fault::WrongClock);
        self.history()
            .note(format!("Clock {offset}"), names.join(" "));
        self.stepped.extend(*names);
        self.set_clocks(names, offset)?;
        if rng.random() {
            pause(rng.random_range(100..600)).await;
            self.heal().await?;
        }
        Ok(())
    }

    async fn heal(&mut self) -> Result<()> {
        self.set_clocks(&PROCESSES, "+0")?;
        if self.history().is_active(Fault::WrongClock) {
            self.history().note("Clock +0", "");
            self.history().end(Fault::WrongClock);
        }
        self.start_nodes().await?;
        self.start_archiver().await.map(drop)
    }

    async fn wait(
        &mut self,
        what: &str,
        wanted: impl Fn(&Self, &ArchiveReport) -> bool,
    ) -> Result<ArchiveReport> {
        let mut last = ArchiveReport::default();
        let polling = until(what, async || {
            last = self.observe().await?;
            Ok(wanted(self, &last).then_some(()))
        });
        polling
            .await
            .with_context(|| format!("the archiver's failure is {:?}", last.failure_message))?;
        Ok(last)
    }

    /// Waits until a write that is sent after `unix_ms` is archived, and returns its state.
    async fn archived_after(&mut self, unix_ms: u64) -> Result<usize> {
        let found = |world: &Self| {
            let history = world.history();
            history
                .archived
                .map(|archived| archived.last)
                .filter(|&at| history.states[at].sent_ms > unix_ms)
        };
        self.wait("a new write in the archive", |world, _| {
            found(world).is_some()
        })
        .await?;
        found(self).context("no state")
    }

    /// Heals every fault for good, and requires that each operation then succeeds.
    async fn require_success(&mut self, rng: &mut StdRng) -> Result<()> {
        self.history().note("Heal", "for good");
        let healed = self.history().events.len();
        self.heal().await?;
        // Only the writer's task remains.
        self.wait("the operations", |world, _| world.tasks.len() == 1)
            .await?;
        if self.history().is_active(Fault::Rollback) {
            // An upload from before the rollback may still have been in flight.
            self.stop_archiver(Signal::KILL).await?;
            self.start_archiver().await?;
            let end = self
                .wait("a listing", |_, report| report.listed)
                .await?
                .archived_index;
            let report = self.wait("the archiver to continue or refuse", |_, report| {
                report.failure_reason == ARCHIVE_CONFLICT || report.archived_index > end
            });
            if report.await?.failure_reason == ARCHIVE_CONFLICT {
                self.shared
                    .attempt(Operation::RestoreLatest, 0, rng)
                    .await?;
                self.start_new_archive().await?;
            }
            self.history().end(Fault::Rollback);
        }
        self.history().end(Fault::LostObject);
        self.archived_after(unix_ms()).await?;
        // The archiver must replace what the archive has lost without a request.
        self.until_success(Operation::RestoreLatest, 0, rng).await?;
        let old = self.observe().await?.bases;
        if !self.shared.setup.schedules_bases {
            self.request_base().await?;
        }
        let is_new = |base: &BaseBackup| old.iter().all(|old| old.name != base.name);
        self.wait("a base backup", |_, report| report.bases.iter().any(is_new))
            .await?;
        let target = self.new_target().await?;
        // The restore to a time comes last, because it may replace the archive.
        let mut steps = STEPS.to_vec();
        steps.sort_by_key(|odds| odds.step == Step::Run(Operation::RestoreTime));
        for Odds { step, .. } in &steps {
            if let Step::Run(operation) = *step
                && !matches!(operation, Operation::Flood | Operation::Drill)
            {
                self.until_success(operation, target, rng).await?;
            }
        }
        let has_rewound = |world: &Self, _: &_| {
            let events = &world.history().events;
            events[healed..]
                .iter()
                .any(|event| event.kind == rewind::SUCCEEDED)
        };
        self.wait("a rewind", has_rewound).await.map(drop)
    }

    /// Waits for a new state that the archive can restore by its time as well as by its mark.
    async fn new_target(&mut self) -> Result<usize> {
        let target = self.archived_after(unix_ms()).await?;
        let acknowledged_ms = self.history().states[target].acknowledged_ms;
        self.archived_after(acknowledged_ms + 2 * CLOCK_EVERY_MS)
            .await?;
        Ok(target)
    }

    async fn until_success(
        &mut self,
        operation: Operation,
        mut target: usize,
        rng: &mut StdRng,
    ) -> Result<()> {
        until(&format!("{operation:?} to succeed"), async || {
            if self.shared.attempt(operation, target, rng).await? {
                return Ok(Some(()));
            }
            // A time that both clocks passed twice stays ambiguous for as long as that log is kept.
            let both = self.stepped.contains("archiver") && self.stepped.len() > 1;
            if both && operation == Operation::RestoreTime {
                self.stepped.clear();
                self.start_new_archive().await?;
            }
            target = self.new_target().await?;
            Ok(None)
        })
        .await
    }

    /// Stops the writer, and compares every node and every output with the oracle.
    async fn compare_all(&mut self) -> Result<()> {
        self.start_nodes().await?;
        let shared = Rc::clone(&self.shared);
        let _writing = in_time(async { Ok(shared.writing.lock().await) }).await?;
        self.observe().await?;
        self.stop_archiver(Signal::KILL).await?;
        let commit = self.cluster.fresh_report(self.primary).await?.commit_index;
        for (at, name) in PROCESSES.iter().enumerate().take(shared.setup.nodes) {
            self.cluster
                .wait(at, "all entries", |report| report.applied_index >= commit)
                .await?;
            let source = Source::Server(read_address(self.cluster.node(at)));
            let expected = Expected {
                from: self.history().head,
                ..Expected::default()
            };
            let origin = (*name).to_owned();
            let kept_from = self.history().kept_from;
            shared
                .check(Output {
                    origin,
                    source,
                    expected,
                    kept_from,
                })
                .await
                .context(*name)?;
        }
        self.kill_all()?;
        for output in shared.outputs.take() {
            let origin = output.origin.clone();
            shared.check(output).await.context(origin)?;
        }
        Ok(())
    }
}
