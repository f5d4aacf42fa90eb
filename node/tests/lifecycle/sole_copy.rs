//! Damages a sole copy. A copy of the primary's volume becomes a cluster of one node, so that the
//! seed can continue whatever happens to that node.
//!
//! The node must serve what is intact, and its background jobs must not make it exit, unless it has
//! all its data after the next start. If it does not start, the manual's salvage must bring it back.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Result, bail, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use standby_control::v1::{FeedSourceKind, Report, Role};
use standby_core::View;
use standby_node::replication::unix_ms;
use standby_store::volume::Volume;
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster};
use tempfile::TempDir;

use crate::compare::Output;
use crate::damage::{Damage, Part};
use crate::database::{Database, Source};
use crate::history::{Expected, Fault};
use crate::operations::Shared;
use crate::process::{SMALL_SEGMENTS, copy, in_time, node, pause, run, until, wrapper};
use crate::repair::{DamagedNode, REPAIR_ADVICE, STARTS_MAX, read_address};
use crate::world::World;

/// Maximum number of sole copies that are tested at once.
const SOLE_COPIES_MAX: usize = 2;
/// A salvage lists this text among its losses if it may have dropped the latest writes.
const POSITION_LOST: &str = "position is lost";

#[derive(Clone, Copy, Debug)]
enum Job {
    Read,
    Backup,
    Resync,
    Export,
    Pack,
    Scrub,
}

struct SoleCopy<'a, D> {
    shared: &'a Shared<D>,
    dir: PathBuf,
    cluster: LoopbackCluster,
    /// The oracle's state that the node must hold.
    state: usize,
    /// The commit index that the operator has seen.
    commit: u64,
    damage: Damage,
    /// Whether the node's state was recreated, after an exit or by a salvage. From then on, the damage
    /// explains no failure.
    is_recreated: bool,
    /// The losses that an approved salvage has named since the node last served.
    approved: Option<String>,
    /// Whether the node had applied every entry before the damage.
    had_applied: bool,
}

impl<D: Database> World<D> {
    pub async fn spawn_sole_copy(&mut self, rng: StdRng) -> Result<()> {
        self.free_disk()?;
        if self.sole_copies.len() == SOLE_COPIES_MAX {
            self.sole_copies.join_next().await.context("no task")???;
        }
        let shared = Rc::clone(&self.shared);
        let dir = TempDir::with_prefix_in("sole-", &shared.dir)?.keep();
        let writing = in_time(async { Ok(shared.writing.lock().await) }).await?;
        self.history().begin(Fault::Outage);
        self.cluster.pause(self.primary)?;
        let volume = self.cluster.node(self.primary).data_dir();
        copy(volume, &dir.join("before")).await?;
        self.cluster.resume(self.primary)?;
        self.history().end(Fault::Outage);
        let view = self.cluster.view()?.clone();
        let state = self.history().head;
        drop(writing);
        self.sole_copies.spawn_local(async move {
            let tested = Box::pin(SoleCopy::test(&shared, dir.clone(), view, state, rng)).await;
            tested.with_context(|| format!("the sole copy in {}", dir.display()))
        });
        Ok(())
    }
}

/// Keeps a copy from dialing the cluster that it was taken from.
fn forget_peers(path: &Path, name: &str, interface: Interface) -> Result<()> {
    let mut volume = Volume::open_for(path, name, &format!("{interface:?}").to_lowercase())?;
    let mut stored = volume.load_view()?.context("no stored view")?;
    stored.peers.clear();
    Ok(volume.store_view(&stored)?)
}

/// The revisions whose changes a salvage names as possibly lost.
fn lost_revisions(losses: &str) -> Vec<RangeInclusive<u64>> {
    let (_, rest) = losses
        .split_once("changes of revisions ")
        .unwrap_or_default();
    let (list, _) = rest.split_once(" may be lost").unwrap_or_default();
    let ranges = list.split(", ").filter_map(|range| {
        let (from, through) = range.split_once('-')?;
        Some(from.parse().ok()?..=through.parse().ok()?)
    });
    ranges.collect()
}

impl<'a, D: Database> SoleCopy<'a, D> {
    async fn test(
        shared: &'a Shared<D>,
        dir: PathBuf,
        view: View,
        state: usize,
        mut rng: StdRng,
    ) -> Result<()> {
        let spec = ClusterSpec {
            interface: D::INTERFACE,
            nodes: 1,
            flags: &[SMALL_SEGMENTS],
            ..ClusterSpec::default()
        };
        let mut cluster = LoopbackCluster::start_with(&wrapper(&dir)?, spec).await?;
        let volume = cluster.node(0).data_dir().to_owned();
        cluster.kill(0)?;
        cluster.forget_view();
        fs::remove_dir_all(&volume)?;
        copy(&dir.join("before"), &volume).await?;
        forget_peers(&volume, &view.primary.name, D::INTERFACE)?;
        cluster.start_node(0).await?;
        let mut view = view.promote(cluster.id(0).await?);
        view.complete = [view.primary.clone()].into();
        cluster.record_site_promotion(view).await?;
        cluster.go_alone(0).await?;
        cluster.wait_serving(0).await?;
        cluster.enable_backups().await?;
        // A checkpoint follows within a second.
        pause(rng.random_range(0..1_500)).await;
        let report = cluster.fresh_report(0).await?;
        let is_running = rng.random_bool(0.5);
        if !is_running {
            cluster.kill(0)?;
        }
        let damage = Damage::inflict(&volume, &mut rng)?;
        let detail = format!("running: {is_running}, {damage}");
        let kind = format!("Damaged a sole {:?}", damage.part);
        shared.history.borrow_mut().note(kind, &detail);
        let mut sole = Self {
            shared,
            dir,
            cluster,
            state,
            commit: report.commit_index,
            damage,
            is_recreated: false,
            approved: None,
            had_applied: report.applied_index >= report.commit_index,
        };
        let result = Box::pin(sole.run(is_running, &mut rng)).await;
        if result.is_err() {
            sole.cluster.kill(0)?;
            copy(&volume, &sole.dir.join("after")).await?;
        }
        result.context(detail)
    }

    async fn run(&mut self, is_running: bool, rng: &mut StdRng) -> Result<()> {
        if !is_running && !self.start().await? {
            return Ok(());
        }
        let mut jobs = [
            Job::Read,
            Job::Backup,
            Job::Resync,
            Job::Export,
            Job::Pack,
            Job::Scrub,
        ];
        jobs.shuffle(rng);
        for job in jobs {
            self.take(job).await.with_context(|| format!("{job:?}"))?;
        }
        // Only a start reads every file, and it continues the pack.
        self.cluster.kill(0)?;
        if self.start().await? {
            self.take(Job::Read).await.context("after a restart")?;
            self.export_what_is_intact().await.context("the export")?;
        }
        Ok(())
    }

    fn node(&mut self) -> DamagedNode<'_> {
        DamagedNode {
            log: self.dir.join("node-0.log"),
            cluster: &mut self.cluster,
            at: 0,
        }
    }

    fn explain(&self, what: &str, error: &anyhow::Error, faults: &[Fault]) -> Result<()> {
        let mut history = self.shared.history.borrow_mut();
        history.explain(&format!("Sole {what}"), error, faults)
    }

    /// Runs a job. If the node exits meanwhile, it must come back whole.
    async fn take(&mut self, job: Job) -> Result<()> {
        let result = Box::pin(self.attempt(job)).await;
        let now = self.node().wait("a report", |_| true).await?;
        if now.is_some() {
            return result;
        }
        let error = self.node().exit_error()?;
        self.explain("node", &error, &[Fault::Damage])?;
        if let Err(error) = result {
            self.explain("job", &error, &[Fault::Damage, Fault::Outage])?;
        }
        let state = self.state;
        self.is_recreated = true;
        ensure!(
            self.start().await? && self.state == state,
            "a node that served has exited, and is not whole again: {error}"
        );
        Box::pin(self.attempt(Job::Read)).await.context(error)
    }

    /// The faults that a job may name when it fails.
    fn faults(&self) -> &'static [Fault] {
        // A node that has lost writes may be back in the middle of the import.
        if self.is_recreated {
            &[Fault::Pack, Fault::Import]
        } else {
            &[Fault::Pack, Fault::Import, Fault::Damage]
        }
    }

    async fn attempt(&mut self, job: Job) -> Result<()> {
        let address = self.cluster.node(0).client_address();
        let mark = self.mark();
        let result = match job {
            Job::Read => return self.read(&address).await.map(drop),
            Job::Scrub => return self.node().scrub().await.map(drop),
            Job::Backup => return self.back_up_and_restore().await,
            Job::Resync => return self.resync().await,
            Job::Pack => in_time(D::pack(&address, D::pack_mark(mark, unix_ms()))).await,
            Job::Export => {
                let dir = TempDir::with_prefix_in("export-", &self.dir)?.keep();
                match in_time(D::export(&address, &dir)).await {
                    Ok(source) => return self.check(source).await,
                    Err(error) => Err(error),
                }
            }
        };
        result.or_else(|error| self.explain(&format!("{job:?}"), &error, self.faults()))
    }

    fn mark(&self) -> u64 {
        self.shared.history.borrow().states[self.state].mark
    }

    /// Reads the node or a copy of it. Only what the damage touched may fail.
    async fn read(&self, address: &str) -> Result<Vec<String>> {
        let faults: &[Fault] = if self.is_recreated {
            &[]
        } else {
            &[Fault::Damage]
        };
        let read = self.shared.read_intact(address, self.state, None, faults);
        let failed = read.await?;
        let is_explained = failed.len() <= self.damage.entries_max();
        ensure!(is_explained, "it cannot read intact entries: {failed:?}");
        Ok(failed)
    }

    /// A copy must have everything that the node serves.
    async fn compare_copy(&self, address: &str) -> Result<()> {
        let lacks = self.read(address).await.context("the copy")?;
        self.require_unreadable(lacks).await
    }

    /// Fails if the node itself can read any of `keys`, which a copy lacks.
    async fn require_unreadable(&self, mut keys: Vec<String>) -> Result<()> {
        if !keys.is_empty() {
            let failed = self.read(&self.cluster.node(0).client_address()).await?;
            keys.retain(|key| !failed.contains(key));
        }
        ensure!(keys.is_empty(), "the copy lacks intact entries: {keys:?}");
        Ok(())
    }

    async fn check(&self, source: Source) -> Result<()> {
        let expected = Expected {
            from: self.state,
            mark: Some(self.mark()),
            sent_by_ms: None,
        };
        let output = Output {
            origin: format!("the export of {}", self.dir.display()),
            source,
            expected,
            kept_from: u64::MAX,
        };
        self.shared.check(output).await
    }

    async fn back_up_and_restore(&mut self) -> Result<()> {
        let dir = TempDir::with_prefix_in("backup-", &self.dir)?.keep();
        fs::create_dir(dir.join("bucket"))?;
        let url = [format!("--url={}/bucket", dir.display())];
        let archiver = self.cluster.start_archiver(&url).await?;
        let mut failure = String::new();
        let has_base = until("a base backup", async || {
            let report = archiver.wait("its state", |_| true).await?;
            failure = report.failure_message;
            ensure!(self.cluster.is_running(0)?, "the primary exited");
            let has_failed = !failure.is_empty() && self.damage.is_in_engine();
            let has_base = !report.bases.is_empty();
            Ok((has_base || has_failed).then_some(has_base))
        });
        let has_base = has_base.await.context(failure.clone())?;
        drop(archiver);
        if !has_base {
            return self.explain("Backup", &anyhow::Error::msg(failure), self.faults());
        }
        let restore = ["restore", "--revisions=keep", "--data-dir=data"];
        run(node(&dir).args(restore).arg(D::INTERFACE.flag()).args(url)).await?;
        let (address, _server) = Shared::<D>::serve(&dir.join("data"), &[]).await?;
        self.compare_copy(&address).await
    }

    /// Resyncs a new node from the damaged one, and compares the two.
    async fn resync(&mut self) -> Result<()> {
        if self.damage.is_in_engine() {
            return Ok(());
        }
        let source = self.cluster.feed_source(0, FeedSourceKind::Home);
        let at = self.cluster.add_never_promoted(vec![source]).await?;
        let commit = self.cluster.fresh_report(0).await?.commit_index;
        until("the new node", async || {
            ensure!(self.cluster.is_running(0)?, "the primary exited");
            let report = self.cluster.fresh_report(at).await?;
            Ok((report.applied_index >= commit).then_some(()))
        })
        .await?;
        let address = read_address(self.cluster.node(at));
        self.compare_copy(&address).await?;
        self.cluster.kill(at)
    }

    async fn export_what_is_intact(&self) -> Result<()> {
        let dir = TempDir::with_prefix_in("intact-", &self.dir)?.keep();
        let address = self.cluster.node(0).client_address();
        let keys = self.shared.history.borrow().keys(self.state);
        let export = self.shared.database.export_intact(&address, &dir, &keys);
        let (found, left_out) = match export.await {
            Ok(Some(exported)) => exported,
            Err(error) if self.damage.is_in_engine() => {
                return self.explain("Export", &error, self.faults());
            }
            other => return other.map(drop),
        };
        self.require_unreadable(left_out.clone()).await?;
        let mut history = self.shared.history.borrow_mut();
        history.note(
            format!("Sole export without {} objects", left_out.len().min(2)),
            "",
        );
        history.compare_except(self.state, found, &left_out)
    }

    /// Starts the node as the operator does, with the manual's procedure. Returns false if it serves
    /// a salvaged state that the oracle never had, which no further job can be compared with.
    async fn start(&mut self) -> Result<bool> {
        for _ in 0..STARTS_MAX {
            self.cluster.launch(0)?;
            let (error, is_doubt) = match self.node().wait("a report", |_| true).await? {
                Some(report) if !report.doubt.is_empty() && !report.doubts_view => {
                    self.cluster.kill(0)?;
                    (anyhow::Error::msg(report.doubt), true)
                }
                // Without an approval, the operator promotes no node that lacks committed entries.
                Some(report) => {
                    let has_lost = report.log_last_index < self.commit;
                    if self.promote(self.approved.is_some() || has_lost).await? {
                        return self.check_losses(has_lost).await;
                    }
                    (self.node().exit_error()?, false)
                }
                None => (self.node().exit_error()?, false),
            };
            self.explain("start", &error, &[Fault::Damage])?;
            if is_doubt || error.to_string().contains(REPAIR_ADVICE) {
                self.salvage().await.context("the salvage")?;
            }
        }
        bail!("no documented procedure starts the node")
    }

    /// Runs `standby-node repair`, and approves the losses that it names if the damage justifies any.
    async fn salvage(&mut self) -> Result<()> {
        let mut command = node(&self.dir);
        command.args(["repair", "--name=node-0", "--volume"]);
        command.arg(&self.cluster.view()?.primary.volume.0);
        command
            .arg("--data-dir")
            .arg(self.cluster.node(0).data_dir());
        let is_in_engine = self.damage.is_in_engine();
        match run(&mut command).await {
            Err(error) if error.to_string().contains("--accept-data-loss") => {
                let may_lose = self.damage.part == Part::Log || self.damage.file == *"state";
                ensure!(may_lose || is_in_engine, error);
                let losses = error.to_string();
                let flags = ["--accept-data-loss", "--accept-auth-off"].into_iter();
                run(command.args(flags.filter(|flag| losses.contains(flag)))).await?;
                self.approved = Some(losses);
            }
            result => result?,
        }
        self.is_recreated |= is_in_engine;
        let part = self.damage.part;
        let is_approved = self.approved.is_some();
        let kind = format!("Sole salvage of {part:?}, approved: {is_approved}");
        self.shared.history.borrow_mut().note(kind, &self.damage);
        Ok(())
    }

    /// Checks a node that serves again. Returns whether it holds a state of the oracle.
    async fn check_losses(&mut self, lacks_entries: bool) -> Result<bool> {
        match self.approved.take() {
            Some(losses) if self.damage.is_in_engine() => {
                return self.check_salvage(&losses).await.context(losses);
            }
            Some(_) if self.damage.part == Part::Log => self.accept_loss().await?,
            _ if lacks_entries => self.accept_loss().await?,
            _ => {}
        }
        Ok(true)
    }

    /// A salvaged state must be intact, and lack only what the salvage has named.
    async fn check_salvage(&mut self, losses: &str) -> Result<bool> {
        self.commit = self.cluster.fresh_report(0).await?.commit_index;
        let findings = self.node().scrub().await?.context("the node exited")?;
        ensure!(findings.is_empty(), "it is still damaged: {findings:?}");
        let source = Source::Server(self.cluster.node(0).client_address());
        let found = in_time(self.shared.database.read(&source, &[None])).await?;
        // ZEO's record files have every applied transaction, so a salvage cannot drop the latest.
        let has_records = D::INTERFACE == Interface::Zeo && self.had_applied;
        let may_be_earlier = losses.contains(POSITION_LOST) && !has_records;
        let mut history = self.shared.history.borrow_mut();
        let lost = lost_revisions(losses);
        let candidates = history.lineage(self.state);
        let mut candidates = candidates.take(if may_be_earlier { usize::MAX } else { 1 });
        let state = candidates.find(|&at| history.lacks_only(at, &found[0], &lost));
        drop(candidates);
        self.state = state.unwrap_or(self.state);
        let compared = history.compare(self.state, &found[0]);
        let is_whole = compared.is_ok();
        history.note(format!("Sole salvage, whole: {is_whole}"), losses);
        if state.is_none() {
            // The named losses do not explain the differences, which the comparison describes.
            compared?;
        }
        Ok(is_whole)
    }

    /// Promotes the node. Returns true once it serves, and false if it has exited.
    async fn promote(&mut self, is_forced: bool) -> Result<bool> {
        if is_forced {
            self.cluster.promote_with_loss(0, self.commit).await?;
        } else {
            self.cluster.promote(0, true).await?;
        }
        let epoch = self.cluster.view()?.epoch.0;
        let has_epoch =
            |report: &Report, epoch| report.view.as_ref().is_some_and(|view| view.epoch == epoch);
        let leads = |report: &Report| has_epoch(report, epoch) && report.role() == Role::Primary;
        if self.node().wait("a primary", leads).await?.is_none() {
            return Ok(false);
        }
        let alone = self.cluster.view()?.go_alone();
        self.cluster.record(alone, &[]).await?;
        // The test's reads are serializable, so they would not wait for the log to be replayed.
        let has_replayed = |report: &Report| report.applied_index >= report.log_last_index;
        let serves = |report: &Report| {
            has_epoch(report, epoch + 1) && report.serving && has_replayed(report)
        };
        let report = self.node().wait("serving", serves).await?;
        Ok(report.is_some())
    }

    /// Writes that were only in a damaged log are lost, but the rest must be an earlier state.
    async fn accept_loss(&mut self) -> Result<()> {
        ensure!(self.damage.part == Part::Log, "the log has lost entries");
        self.commit = self.cluster.fresh_report(0).await?.commit_index;
        let source = Source::Server(self.cluster.node(0).client_address());
        let found = in_time(self.shared.database.read(&source, &[None])).await?;
        let mut history = self.shared.history.borrow_mut();
        let is_found = |at: &usize| history.states[*at].contents == found[0];
        let state = history.lineage(self.state).find(is_found);
        self.state = state.context("it holds no earlier state")?;
        history.note("Sole copy without its log", self.state);
        Ok(())
    }
}
