//! Brings a node into each phase of interest, cuts its power there, and checks the recovery.

use anyhow::Result;
use rand::RngExt as _;
use standby_testkit::Interface;

use crate::client::Client;
use crate::cluster::{Cluster, Load, until};
use crate::disk::Operation::{Create, Remove, Sync, SyncFileSystem, Write};
use crate::disk::{Filter, Trigger};
use crate::tree::Tree;
use crate::writer::Writer;

/// Journaled values of up to several blocks, with frequent checkpoints.
const MIXED: Load = Load {
    value_bytes: 1..=12_000,
    checkpoints: 0.1,
    unchecked: 0.5,
};
/// Fills segments, which etcd checkpoints in the background.
const BULK: Load = Load {
    value_bytes: 20_000..=100_000,
    checkpoints: 0.0,
    unchecked: 0.0,
};
/// Fills log segments, and lets the node release them.
const RELEASING: Load = Load {
    checkpoints: 0.2,
    ..BULK
};
/// Writes so many blobs between two checkpoints that ZEO syncs the whole file system.
const SMALL: Load = Load {
    value_bytes: 1..=2_000,
    checkpoints: 0.02,
    unchecked: 0.0,
};

const ANY: Filter = |_, _| true;
const NONE: Filter = |_, _| false;
const CREATE_RECORDS: Filter = |operation, path| operation == Create && path.contains(".records");
const START_CONVERSION: Filter = |operation, path| operation == Create && path.contains(".filling");
const REMOVE_BLOB: Filter = |operation, path| operation == Remove && path.contains("/blobs/");
const JOURNAL_SYNC: Filter = |operation, path| operation == Sync && path.contains(".jnl");

/// What a node is doing when its power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Writes,
    /// Syncing the engine's journal.
    Checkpoint,
    /// Starting or releasing a log segment.
    Rollover,
    /// etcd only: sealing a segment, and the checkpoint that follows.
    Seal,
    /// etcd only: copying tables into segments at a start.
    Conversion,
    /// ZEO only: a checkpoint with `syncfs`.
    ManyBlobs,
    /// For etcd, a compaction and a defragmentation.
    Pack,
    /// Starting after a power loss.
    Recovery,
    /// Serving after a kill, which left changes visible that are not durable.
    Restart,
    /// Receiving or installing a snapshot.
    Resync,
    /// Acknowledging as the standby. The primary fails with it, and the standby takes over.
    Standby,
}

impl Cluster {
    /// Aims a cut at `phase`, and returns whether it landed there.
    pub async fn cut_during(&mut self, phase: Phase) -> Result<bool> {
        let at = self.primary;
        let mut landed = true;
        match phase {
            Phase::Writes => self.write_until_failure(&MIXED, ANY, 150).await?,
            Phase::Checkpoint => self.write_until_failure(&MIXED, JOURNAL_SYNC, 3).await?,
            Phase::Rollover => {
                let renamed: Filter = |operation, path| operation == Sync && path == "/log/";
                self.write_until_failure(&RELEASING, renamed, 30).await?;
            }
            Phase::Seal => {
                self.write_until_failure(&BULK, CREATE_RECORDS, 40).await?;
            }
            Phase::Conversion => {
                self.nodes.kill(at)?;
                self.rewrite_in_tables(at)?;
                self.arm(at, START_CONVERSION, 300, NONE);
                self.launch(at).await?;
                landed = self.mounts[at].has_failed();
            }
            Phase::ManyBlobs => {
                self.write_until_failure(&SMALL, |operation, _| operation == SyncFileSystem, 40)
                    .await?;
            }
            Phase::Pack => landed = self.fail_in_pack().await?,
            Phase::Recovery => {
                self.write_until_failure(&MIXED, ANY, 80).await?;
                self.cut(at)?;
                self.arm(at, ANY, 35, NONE);
                self.launch(at).await?;
                landed = self.mounts[at].has_failed();
            }
            Phase::Restart => {
                let named: Filter = |operation, path| operation == Sync && path.ends_with('/');
                self.write_until_failure(&RELEASING, named, 20).await?;
                self.nodes.kill(at)?;
                self.mounts[at].disk().resume();
                self.recover_alone(at).await?;
                self.write_until_failure(&MIXED, ANY, 30).await?;
            }
            Phase::Resync => return self.cut_in_resync().await.map(|()| true),
            Phase::Standby => return self.cut_pair().await.map(|()| true),
        }
        self.cut(at)?;
        self.recover_alone(at).await?;
        Ok(landed)
    }

    /// Makes the power fail at a random one of `within` operations, counted from the first that matches
    /// `from`. An operation that matches `until` makes it fail earlier.
    fn arm(&mut self, at: usize, from: Filter, within: u32, until: Filter) {
        let after = self.random.random_range(..within);
        self.mounts[at].disk().arm(Trigger { from, after, until });
    }

    async fn write_until_failure(&mut self, load: &Load, from: Filter, within: u32) -> Result<()> {
        self.arm(self.primary, from, within, NONE);
        self.write_while_powered(load, self.primary).await
    }

    async fn write_while_powered(&mut self, load: &Load, at: usize) -> Result<()> {
        let node = self.nodes.node(self.primary);
        let mount = &self.mounts[at];
        let failed = until("the power to fail", async || mount.has_failed());
        load.run(&mut self.writers, node, mount, failed).await
    }

    /// Returns whether the pack had begun to reclaim space and had not finished.
    async fn fail_in_pack(&mut self) -> Result<bool> {
        let at = self.primary;
        let mut client = Client::connect(self.nodes.node(at), false).await?;
        for writer in &mut self.writers {
            writer.commit(&mut client, MIXED.value_bytes).await?;
        }
        self.packed = self
            .writers
            .iter()
            .map(Writer::last_revision)
            .min()
            .unwrap_or(0);
        let (from, within) = match self.nodes.node(at).interface() {
            Interface::Etcd => (CREATE_RECORDS, 12),
            Interface::Zeo if self.random.random() => (CREATE_RECORDS, 25),
            Interface::Zeo => (REMOVE_BLOB, 60),
        };
        self.arm(at, from, within, NONE);
        let node = self.nodes.node(at);
        let mount = &self.mounts[at];
        let packed = self.packed;
        let pack = async {
            tokio::select! {
                biased;
                done = client.pack(packed) => match done {
                    Err(_) if mount.has_failed() => Ok(true),
                    done => done.map(|()| false),
                },
                failed = until("the pack", async || mount.has_failed()) => failed.map(|()| true),
            }
        };
        let load = Load {
            checkpoints: 0.0,
            ..SMALL
        };
        let writers = &mut self.writers[..self.random.random_range(0..=1)];
        load.run(writers, node, mount, pack).await
    }

    /// Writes until the primary has released the entries that the stopped node needs.
    async fn outrun(&mut self, last: u64) -> Result<()> {
        let nodes = &self.nodes;
        let at = self.primary;
        let released = until("a released log", async || {
            nodes
                .fresh_report(at)
                .await
                .is_ok_and(|report| report.log_first > last + 1)
        });
        RELEASING
            .run(
                &mut self.writers,
                nodes.node(at),
                &self.mounts[at],
                released,
            )
            .await
    }

    /// Cuts the stopped node's power in a resync, between the first data of the snapshot and the reset
    /// of the log.
    async fn cut_in_resync(&mut self) -> Result<()> {
        let at = 1 - self.primary;
        if self.random.random_bool(0.3) {
            self.mounts[at].disk().tree = Tree::default();
            self.mounts[at].disk().resume();
        }
        self.outrun(self.stopped_last).await?;
        // The node dials during its start, so it is kept waiting until the disk is armed.
        self.nodes.pause(self.primary)?;
        self.restart(at).await?;
        let receives: Filter = |operation, path| {
            matches!(operation, Create | Write)
                && [".filling", ".records", ".stage"]
                    .iter()
                    .any(|part| path.contains(part))
        };
        // A resync ends by resetting the log.
        let ends: Filter = |operation, path| operation == Sync && path.contains(".segment");
        self.arm(at, receives, 250, ends);
        self.nodes.resume(self.primary)?;
        until("the resync", async || self.mounts[at].has_failed()).await?;
        self.cut(at)?;
        self.restart(at).await?;
        self.check(at).await?;
        self.cut(at)?;
        self.stopped_last = self.nodes.fresh_report(self.primary).await?.log_last_index;
        Ok(())
    }

    async fn cut_pair(&mut self) -> Result<()> {
        let primary = self.primary;
        let standby = 1 - self.primary;
        self.restart(standby).await?;
        self.nodes.pair_with(standby).await?;
        self.nodes.wait_serving(primary).await?;
        self.arm(standby, ANY, 100, NONE);
        self.write_while_powered(&MIXED, standby).await?;
        self.cut(primary)?;
        self.cut(standby)?;
        self.recover_alone(standby).await?;
        self.stopped_last = self.nodes.fresh_report(standby).await?.log_last_index;
        Ok(())
    }
}
