//! One seed's cluster, archiver, disk, keys and clocks, and the ways to break and heal them.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use standby_control::v1::ArchiveReport;
use standby_core::View;
use standby_node::limits::APPLY_MIN_FREE_BYTES;
use standby_node::replication::unix_ms;
use standby_testkit::{Archiver, ClusterSpec, Interface, LoopbackCluster, Tmpfs};
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::database::Database;
use crate::history::{Archived, Fault, History, NEVER_ACKNOWLEDGED, State};
use crate::migration::{Migration, start_source};
use crate::operations::Shared;
use crate::process::{SMALL_SEGMENTS, binary, copy, files_below, in_time, node, run, wrapper};

pub const DELETION_DELAY_MS: u64 = 1_500;
/// The processes, each of which has a clock.
pub const PROCESSES: [&str; 4] = ["node-0", "node-1", "node-2", "archiver"];

/// The configuration that a seed draws.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent choices")]
pub struct Setup {
    pub nodes: usize,
    pub retention_ms: u64,
    /// Whether the archiver takes base backups without a request.
    pub schedules_bases: bool,
    pub steps_clocks: bool,
    /// Whether the cluster starts from a restored volume, so that an empty node needs a snapshot.
    is_restored: bool,
    /// Whether a restored etcd cluster follows another etcd at first.
    follows: bool,
}

impl Setup {
    pub fn draw(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(!seed);
        Self {
            nodes: rng.random_range(1..=3),
            retention_ms: if rng.random() { 3_000 } else { 3_600_000 },
            schedules_bases: rng.random_bool(0.3),
            steps_clocks: rng.random(),
            is_restored: rng.random_bool(0.7),
            follows: rng.random_bool(0.6),
        }
    }
}

pub struct World<D> {
    pub shared: Rc<Shared<D>>,
    /// The writer and the running operations.
    pub tasks: JoinSet<Result<()>>,
    /// The tests of sole copies, which need nothing from the cluster.
    pub sole_copies: JoinSet<Result<()>>,
    pub cluster: LoopbackCluster,
    pub archiver: Option<Archiver>,
    pub primary: usize,
    /// The view and the state of the copied volumes.
    pub copied: Option<(View, usize)>,
    /// States that are not known to be archived, each with an index that includes it.
    unarchived: Vec<(usize, u64)>,
    /// The processes whose clocks were ever stepped.
    pub stepped: BTreeSet<&'static str>,
    keys: u32,
    /// Holds the volumes and the archive.
    disk: Tmpfs,
    dir: TempDir,
}

/// Returns a directory whose `data` is the restored backup of an empty cluster.
pub async fn restore_empty_volume(interface: Interface) -> Result<TempDir> {
    let spec = ClusterSpec {
        interface,
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        ..ClusterSpec::default()
    };
    let dir = TempDir::new()?;
    let mut cluster = LoopbackCluster::start_with(&binary(), spec).await?;
    let bucket = TempDir::new()?;
    let url = [format!("--url={}", bucket.path().display())];
    cluster.enable_backups().await?;
    let archiver = cluster.start_archiver(&url).await?;
    archiver
        .wait("a base backup", |report| !report.bases.is_empty())
        .await?;
    let flags = [
        "restore",
        interface.flag(),
        "--name=node-0",
        "--revisions=keep",
        "--data-dir=data",
    ];
    run(node(dir.path()).args(flags).args(url)).await?;
    Ok(dir)
}

fn libfaketime() -> Result<PathBuf> {
    let dirs = fs::read_dir("/usr/lib")?
        .flatten()
        .map(|entry| entry.path());
    let dirs = dirs.chain(["/usr/lib".into(), "/usr/lib64".into()]);
    let found = dirs
        .map(|dir| dir.join("faketime/libfaketimeMT.so.1"))
        .find(|library| library.exists());
    found.context("clock steps need libfaketime (Debian: libfaketime)")
}

/// Replaces a file atomically, because other processes read it.
fn replace(dir: &Path, name: &str, text: &str) -> Result<()> {
    fs::write(dir.join("next"), text)?;
    Ok(fs::rename(dir.join("next"), dir.join(name))?)
}

impl<D: Database> World<D> {
    pub async fn start(database: Rc<D>, setup: Setup, restored: &Path) -> Result<Self> {
        let dir = TempDir::with_prefix("lifecycle-")?;
        let disk = Tmpfs::mount(448);
        let wrapper = wrapper(dir.path())?;
        let volume = disk.path().join("restored");
        if setup.steps_clocks {
            symlink(libfaketime()?, dir.path().join("faketime.so"))?;
        }
        for name in PROCESSES {
            replace(dir.path(), &format!("{name}.clock"), "+0")?;
        }
        fs::create_dir(dir.path().join("keys"))?;
        let source = if setup.is_restored && setup.follows && D::INTERFACE == Interface::Etcd {
            Some(start_source(dir.path(), &volume).await?)
        } else {
            copy(&restored.join("data"), &volume).await?;
            None
        };
        let spec = ClusterSpec {
            interface: D::INTERFACE,
            nodes: setup.nodes,
            parent: Some(disk.path()),
            flags: &[
                SMALL_SEGMENTS,
                "--log-retain-bytes=1048576",
                D::SCHEDULE_FLAG,
            ],
            restored: setup.is_restored.then_some(&volume),
            ..ClusterSpec::default()
        };
        let cluster = LoopbackCluster::start_with(&wrapper, spec).await?;
        let shared = Rc::new(Shared {
            database,
            setup,
            dir: dir.path().to_owned(),
            history: RefCell::default(),
            address: cluster.node(0).client_address().into(),
            bucket: RefCell::default(),
            writing: ().into(),
            outputs: RefCell::default(),
            migration: Migration::start(source, &cluster).await?.into(),
        });
        Ok(Self {
            shared,
            tasks: JoinSet::new(),
            sole_copies: JoinSet::new(),
            cluster,
            archiver: None,
            primary: 0,
            copied: None,
            unarchived: Vec::new(),
            stepped: BTreeSet::new(),
            keys: 0,
            disk,
            dir,
        })
    }

    pub fn history(&self) -> std::cell::RefMut<'_, History> {
        self.shared.history.borrow_mut()
    }

    /// Resets the oracle, and records the states that it starts with.
    pub fn reset_oracle(&self, seed: u64) -> Result<()> {
        let states = self.shared.database.reset(self.dir.path(), seed)?;
        let mut history = self.history();
        for (at, (mark, contents)) in states.into_iter().enumerate() {
            let parent = at.checked_sub(1);
            let sent_ms = unix_ms();
            let acknowledged_ms = if at == 0 { sent_ms } else { NEVER_ACKNOWLEDGED };
            history.states.push(State {
                parent,
                mark,
                contents,
                sent_ms,
                acknowledged_ms,
            });
            // Imported states are old enough for a scheduled pack.
            history.kept_from = mark;
        }
        if history.states.len() > 1 || self.shared.migration.borrow().is_some() {
            history.begin(Fault::Import);
        }
        Ok(())
    }

    /// Stops all processes, and returns a directory with their logs, volumes and archive.
    pub async fn keep_evidence(mut self, steps: &str) -> Result<PathBuf> {
        self.stop_archiver(Signal::KILL).await?;
        self.kill_all()?;
        self.free_disk()?;
        fs::write(self.dir.path().join("steps"), steps)?;
        copy(self.disk.path(), &self.dir.path().join("disk")).await?;
        Ok(self.dir.keep())
    }

    /// The node `offset` places after the primary. The first is the synchronous standby.
    pub fn after_primary(&self, offset: usize) -> usize {
        (self.primary + offset) % self.shared.setup.nodes
    }

    pub fn kill(&mut self, at: usize) -> Result<()> {
        self.history().begin(Fault::Outage);
        self.cluster.kill(at)
    }

    pub fn kill_all(&mut self) -> Result<()> {
        (0..self.shared.setup.nodes).try_for_each(|at| self.kill(at))
    }

    /// Starts the killed nodes, which needs free space.
    pub async fn start_nodes(&mut self) -> Result<()> {
        self.free_disk()?;
        for at in 0..self.shared.setup.nodes {
            if self.cluster.node(at).pid().is_none() {
                self.cluster.start_node(at).await?;
            }
        }
        Ok(())
    }

    /// Starts the killed nodes, and makes `primary` serve in a new epoch.
    pub async fn recover(&mut self, primary: usize) -> Result<()> {
        self.start_nodes().await?;
        self.primary = primary;
        self.cluster.promote(primary, true).await?;
        match self.after_primary(1) {
            standby if standby == primary => self.cluster.go_alone(primary).await?,
            standby => self.cluster.pair_with(standby).await?,
        }
        self.cluster.wait_serving(primary).await?;
        self.shared
            .address
            .replace(self.cluster.node(primary).client_address());
        self.history().end(Fault::Outage);
        Ok(())
    }

    /// Stops the cluster and saves a copy of its volumes. With `back`, rolls them back to the saved copy
    /// instead.
    pub async fn copy_volumes(&mut self, back: bool) -> Result<()> {
        self.free_disk()?;
        let shared = Rc::clone(&self.shared);
        let _writing = in_time(async { Ok(shared.writing.lock().await) }).await?;
        self.kill_all()?;
        let volumes = self
            .cluster
            .node(0)
            .data_dir()
            .parent()
            .context("no parent")?
            .to_owned();
        let copied = self.dir.path().join("copied");
        let (from, to) = if back {
            (copied, volumes)
        } else {
            (volumes, copied)
        };
        if to.exists() {
            fs::remove_dir_all(&to)?;
        }
        copy(&from, &to).await?;
        if let Some((view, head)) = self.copied.clone().filter(|_| back) {
            let primary = PROCESSES.iter().position(|name| *name == view.primary.name);
            self.primary = primary.context("the view names another node")?;
            self.cluster.record_site_promotion(view).await?;
            self.doubt_archive(Fault::Rollback);
            self.history().head = head;
            self.history().note("Copied back", format!("state {head}"));
            shared
                .database
                .roll_back(self.history().states[head].mark)?;
        } else {
            self.copied = Some((self.cluster.view()?.clone(), shared.history.borrow().head));
        }
        self.recover(self.primary).await
    }

    /// Takes the last of the space only after the nodes have noticed, because running out in the
    /// middle of an engine's write restarts a node, which the process tests cover.
    pub async fn fill_disk(&self, leave_bytes: u64) -> Result<()> {
        self.history().begin(Fault::FullDisk);
        self.history()
            .note(format!("{} MiB free", leave_bytes >> 20), "");
        self.grow_ballast(leave_bytes.max(APPLY_MIN_FREE_BYTES / 2))?;
        for at in (0..self.shared.setup.nodes).filter(|&at| self.cluster.node(at).pid().is_some()) {
            self.cluster
                .wait(at, "a full disk", |report| report.disk_full)
                .await?;
        }
        self.grow_ballast(leave_bytes)
    }

    fn grow_ballast(&self, leave_bytes: u64) -> Result<()> {
        let ballast = File::options()
            .create(true)
            .append(true)
            .open(self.disk.path().join("ballast"))?;
        let mut size = ballast.metadata()?.len();
        // Each round takes half of the remaining space, because other processes allocate some too.
        loop {
            let space = rustix::fs::fstatvfs(&ballast)?;
            let pages = space.f_bavail.saturating_sub(leave_bytes / space.f_frsize);
            let bytes = pages.div_ceil(2) * space.f_frsize;
            let flags = rustix::fs::FallocateFlags::empty();
            if bytes == 0 {
                return Ok(());
            }
            match rustix::fs::fallocate(&ballast, flags, size, bytes) {
                Err(rustix::io::Errno::NOSPC | rustix::io::Errno::INTR) => {}
                result => size += result.map(|()| bytes)?,
            }
        }
    }

    pub fn free_disk(&self) -> Result<()> {
        File::create(self.disk.path().join("ballast"))?;
        self.history().end(Fault::FullDisk);
        Ok(())
    }

    pub fn set_clocks(&self, names: &[&str], offset: &str) -> Result<()> {
        let set = |name| replace(self.dir.path(), &format!("{name}.clock"), offset);
        names.iter().try_for_each(set)
    }

    /// Makes a new key the current one, under a new name or in place of the last key.
    pub fn generate_key(&mut self, is_new_name: bool, rng: &mut StdRng) -> Result<()> {
        self.keys += u32::from(is_new_name);
        let name = format!("key-{}", self.keys);
        let key = format!("{:064x}", rng.random::<u128>());
        replace(self.dir.path(), &format!("keys/{name}"), &key)?;
        replace(self.dir.path(), "keys/current", &name)
    }

    pub fn lose_object(&mut self, rng: &mut StdRng) -> Result<()> {
        let kind = *["/base/", "/base/", "/log/", "/"]
            .choose(rng)
            .context("no kinds")?;
        let mut objects = files_below(self.shared.bucket.borrow().clone());
        objects.retain(|path| path.to_string_lossy().contains(kind));
        objects.sort();
        // Retention may delete the object first, and then nothing is lost.
        if let Some(path) = objects
            .choose(rng)
            .filter(|path| fs::remove_file(path).is_ok())
        {
            self.doubt_archive(Fault::LostObject);
            self.history().note("Lost", path.display());
        }
        Ok(())
    }

    /// Begins a fault that voids what the archiver has reported.
    pub fn doubt_archive(&mut self, fault: Fault) {
        self.unarchived.clear();
        self.history().archived = None;
        self.history().begin(fault);
    }

    pub async fn start_new_archive(&mut self) -> Result<()> {
        self.stop_archiver(Signal::KILL).await?;
        let bucket = TempDir::with_prefix_in("bucket-", self.disk.path())?.keep();
        self.history().note("New archive", bucket.display());
        self.shared.bucket.replace(bucket);
        self.unarchived.clear();
        self.history().archived = None;
        self.start_archiver().await.map(drop)
    }

    /// Returns the archiver, which is started unless it runs.
    pub async fn start_archiver(&mut self) -> Result<&mut Archiver> {
        if self.archiver.is_none() {
            let setup = self.shared.setup;
            let mut flags = vec![
                "--interval=200ms".to_owned(),
                format!("--retention={}ms", setup.retention_ms),
                format!("--deletion-delay={DELETION_DELAY_MS}ms"),
            ];
            flags.extend(
                setup
                    .schedules_bases
                    .then(|| "--base-interval=2s".to_owned()),
            );
            flags.extend(self.shared.store_flags());
            self.archiver = Some(self.cluster.start_archiver(&flags).await?);
        }
        self.archiver.as_mut().context("no archiver")
    }

    pub async fn stop_archiver(&mut self, signal: Signal) -> Result<()> {
        if let Some(archiver) = self.archiver.take() {
            let pid = rustix::process::Pid::from_raw(archiver.pid()?).context("no process")?;
            rustix::process::kill_process(pid, signal)?;
            archiver.wait_for_exit().await?;
        }
        Ok(())
    }

    /// Fails if a task or a node has failed, and records what the archiver promises.
    pub async fn observe(&mut self) -> Result<ArchiveReport> {
        while let Some(result) = self.tasks.try_join_next() {
            result??;
        }
        for at in 0..self.shared.setup.nodes {
            let was_killed = self.cluster.node(at).pid().is_none();
            ensure!(
                was_killed || self.cluster.is_running(at)?,
                "node-{at} exited"
            );
        }
        let head = self.history().head;
        let commit = self.cluster.fresh_report(self.primary).await?.commit_index;
        let Some(archiver) = &self.archiver else {
            return Ok(ArchiveReport::default());
        };
        let report = archiver.wait("its state", |_| true).await?;
        let mut history = self.shared.history.borrow_mut();
        let Some(range) = report
            .restorable
            .last()
            .filter(|_| !history.is_active(Fault::Rollback))
        else {
            return Ok(report);
        };
        if report.gap || report.restorable.len() > 1 {
            // The source may release entries before they are archived (B1).
            history.archived = None;
        }
        self.unarchived.push((head, commit));
        for (state, index) in self
            .unarchived
            .extract_if(.., |(_, index)| *index <= range.until_index)
        {
            if index >= range.from_index {
                // A new range starts at the next state, which the base backup may already include.
                let first = history
                    .archived
                    .map_or(state + 1, |archived| archived.first);
                history.archived = Some(Archived { first, last: state });
            }
        }
        Ok(report)
    }
}
