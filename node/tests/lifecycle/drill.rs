//! Restore drills: a restored node archives into the same bucket as its source, which keeps running.

use std::fs::{self, File};
use std::path::Path;

use anyhow::{Result, ensure};
use rand::RngExt as _;
use rand::rngs::StdRng;
use standby_testkit::free_port;

use crate::database::{Database, Source};
use crate::history::Fault;
use crate::operations::Shared;
use crate::process::{node, pause, until};

/// Chooses the cluster's own archive.
pub const SOURCE_FLAG: &str = "--source-cluster-id=loopback";

impl<D: Database> Shared<D> {
    pub async fn drill(&self, dir: &Path, rng: &mut StdRng) -> Result<Source> {
        let store = self.store_flags();
        let log = dir.join("archiver.log");
        let restored = self.restore(dir, &[SOURCE_FLAG], rng).await?;
        let feed = format!("127.0.0.1:{}", free_port()?);
        let _server = Self::serve(&dir.join("data"), &["--feed-listen", &feed]).await?;
        self.history.borrow_mut().begin(Fault::Drill);
        let mut archiver = node(dir)
            .args(["archive", "--interval=200ms", "--restored-from=loopback"])
            .args(["--source", &feed])
            .args(store)
            .stderr(File::create(&log)?)
            .spawn()?;
        until("the drill's base backup", async || {
            let log = fs::read_to_string(&log)?;
            ensure!(archiver.try_wait()?.is_none(), "the archiver exited: {log}");
            Ok(log.contains("completed a base backup").then_some(()))
        })
        .await?;
        pause(rng.random_range(0..600)).await;
        archiver.kill().await?;
        Ok(restored)
    }

    /// Restores without naming an archive. If that is refused because a drill has added a second one,
    /// restores again with the name of the cluster's own.
    pub async fn restore_latest(&self, dir: &Path, rng: &mut StdRng) -> Result<Source> {
        match self.restore(dir, &[], rng).await {
            Err(error) if self.history.borrow().is_active(Fault::Drill) => {
                let lists_source = format!("{error:#}").contains("loopback");
                let mut history = self.history.borrow_mut();
                if !lists_source || history.explain("Restore", &error, &[Fault::Drill]).is_err() {
                    return Err(error);
                }
            }
            result => return result,
        }
        self.restore(dir, &[SOURCE_FLAG], rng).await
    }
}
