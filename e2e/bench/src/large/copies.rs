//! The parts of `bench large` that copy all data, from a cold cache: resync, base backup and restore.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::process::Command;

use super::replicated::Trio;
use super::{Bench, GIB, expect_objects, node_flags};
use crate::disk::{disk_speed, evict, megabytes};
use crate::etcd::scale::server::Launcher;
use crate::rounded;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;

/// The most that is written to measure the disk's speed.
const SAMPLE_MAX_BYTES: u64 = 2 * GIB;

impl Bench<'_> {
    pub(super) async fn copies(&mut self, mut trio: Trio, objects: u64) -> Result<()> {
        let status = trio.cluster.client(trio.primary).await.status().await?;
        let size = (objects, status.db_size().unsigned_abs());
        if self.wants(&["resync"]) {
            discard_replica(&mut trio)?;
            self.copy("resync", size, async |bench| {
                bench.start_replica(&mut trio).await
            })
            .await?;
            expect_objects(&mut trio.cluster.client(trio.replica).await, objects).await?;
            // A small state is still entirely in the log, and then fills the first database.
            let from_snapshot = trio
                .databases(trio.replica)?
                .iter()
                .any(|name| name != OsStr::new("1"));
            self.results.parts.entry("resync".to_owned()).or_default()["fromSnapshot"] =
                from_snapshot.into();
        }
        let archive = tempfile::tempdir_in(self.directory)?;
        if self.wants(&["backup", "restore"]) {
            discard_replica(&mut trio)?;
            self.copy("backup", size, async |bench| {
                bench.back_up(&mut trio, archive.path()).await
            })
            .await?;
        }
        drop(trio);
        if self.wants(&["restore"]) {
            self.copy("restore", size, async |bench| {
                bench.restore(archive.path(), objects).await
            })
            .await?;
        }
        Ok(())
    }

    /// Compares `work`, which returns its seconds, with sequential writes before and after it.
    async fn copy(
        &mut self,
        part: &str,
        (objects, bytes): (u64, u64),
        work: impl AsyncFnOnce(&Self) -> Result<f64>,
    ) -> Result<()> {
        let step = self.progress.step(part);
        evict(self.directory)?;
        let before = disk_speed(self.directory, bytes.min(SAMPLE_MAX_BYTES))?;
        let seconds = Box::pin(work(self)).await?;
        let after = disk_speed(self.directory, bytes.min(SAMPLE_MAX_BYTES))?;
        step.done();
        let speed = megabytes(bytes) / seconds;
        self.results
            .ratios
            .insert(part.to_owned(), speed / f64::midpoint(before, after));
        self.record(part, objects, json!({"seconds": rounded(seconds), "mbPerSecond": rounded(speed), "diskMbPerSecond": [before, after]}));
        Ok(())
    }

    async fn back_up(&self, trio: &mut Trio, archive: &Path) -> Result<f64> {
        trio.cluster.enable_backups().await?;
        let began = Instant::now();
        let mut archiver = trio
            .cluster
            .start_archiver(&[format!("--url={}", archive.display())])
            .await?;
        self.limit("archiver", Some(archiver.pid()?.cast_unsigned()))?;
        archiver.timeout = BENCH_STEP_TIMEOUT;
        archiver
            .wait("a base backup", |report| !report.restorable.is_empty())
            .await?;
        Ok(began.elapsed().as_secs_f64())
    }

    /// Returns the seconds until a node answers a read from the restored data.
    async fn restore(&self, archive: &Path, objects: u64) -> Result<f64> {
        let mut server = Launcher::standby(&self.node, self.directory)
            .start_with(&node_flags(objects))
            .await?;
        server.kill().await?;
        std::fs::remove_dir_all(server.data_dir())?;
        let mut restore = Command::new(&self.node);
        restore
            .args(["restore", "--url"])
            .arg(archive)
            .arg("--data-dir")
            .arg(server.data_dir());
        let began = Instant::now();
        let child = restore
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        self.limit("restore", child.id())?;
        let output = tokio::time::timeout(BENCH_STEP_TIMEOUT, child.wait_with_output()).await??;
        ensure!(
            output.status.success(),
            "the restore failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        server.launch()?;
        self.limit("restore", Some(server.pid()))?;
        server.await_read().await?;
        let seconds = began.elapsed().as_secs_f64();
        expect_objects(&mut server.client().await?, objects).await?;
        Ok(seconds)
    }
}

fn discard_replica(trio: &mut Trio) -> Result<()> {
    trio.cluster.kill(trio.replica)?;
    Ok(std::fs::remove_dir_all(
        trio.cluster.node(trio.replica).data_dir(),
    )?)
}
