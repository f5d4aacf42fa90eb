//! The base backup and the restore of `bench large`, from a cold cache. After a compaction they copy only
//! the half that is left.

use std::path::Path;
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Result, ensure};
use tokio::process::Command;

use super::results::figures;
use super::standby::Trio;
use super::store::{Replicated as _, Store as _};
use super::{Bench, Part};
use crate::disk::{evict, megabytes};
use crate::etcd::scale::server::{Launcher, Server};
use standby_e2e::limits::BENCH_STEP_TIMEOUT;

impl Bench<'_> {
    pub(super) async fn copies(&self, mut trio: Trio) -> Result<()> {
        if !self.wants(Part::Backup) && !self.wants(Part::Restore) {
            return Ok(());
        }
        let status = trio.primary_client().await?.status().await?;
        let size_mb = megabytes(status.raft_used_db_size().unsigned_abs());
        // The archive takes the replica's disk space.
        trio.discard(trio.replica).await?;
        let archive = tempfile::tempdir_in(self.directory.path())?;
        self.copy(
            Part::Backup,
            size_mb,
            self.back_up(&mut trio, archive.path()),
        )
        .await?;
        drop(trio);
        if self.wants(Part::Restore) {
            let launcher = Launcher::standby(self.node, self.directory.path());
            let mut server = launcher.start_with(&self.node_flags()).await?;
            server.kill().await?;
            std::fs::remove_dir_all(server.data_dir())?;
            let restore = Box::pin(self.restore(archive.path(), &mut server));
            self.copy(Part::Restore, size_mb, restore).await?;
            self.expect_objects(&server.node(0)).await?;
        }
        Ok(())
    }

    async fn copy(
        &self,
        part: Part,
        size_mb: f64,
        work: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        evict(self.directory.path())?;
        let timed = async {
            let began = Instant::now();
            work.await?;
            let speed = size_mb / began.elapsed().as_secs_f64();
            Ok(figures([("dataMb", size_mb), ("mbPerSecond", speed)]))
        };
        self.measure(part, timed).await
    }

    async fn back_up(&self, trio: &mut Trio, archive: &Path) -> Result<()> {
        trio.cluster.enable_backups().await?;
        let mut archiver = trio
            .cluster
            .start_archiver(&[format!("--url={}", archive.display())])
            .await?;
        self.track("archiver", Some(archiver.pid()?.cast_unsigned()))?;
        archiver.timeout = BENCH_STEP_TIMEOUT;
        archiver
            .wait("a base backup", |report| !report.restorable.is_empty())
            .await?;
        Ok(())
    }

    /// Returns once the stopped `server` answers a read from the restored data.
    async fn restore(&self, archive: &Path, server: &mut Server) -> Result<()> {
        let child = Command::new(self.node)
            .args(["restore", "--url"])
            .arg(archive)
            .arg("--data-dir")
            .arg(server.data_dir())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        self.track(&server.node(0).name, child.id())?;
        let output = child.wait_with_output().await?;
        ensure!(
            output.status.success(),
            "the restore failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        self.start_node(server, 0, 0).await.map(drop)
    }
}
