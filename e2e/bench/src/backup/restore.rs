//! Times a restore until the first read: `standby-node restore` and a node's start, against
//! `etcdutl snapshot restore` and etcd's start, on the same data.

use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use etcd_client::GetOptions;
use serde::Serialize;
use standby_testkit::{EtcdUrls, LoopbackCluster, connect, free_port};
use tokio::process::Command;

use super::Bench;
use standby_e2e::command;
use standby_e2e::limits::COMMAND_TIMEOUT;

/// Interval between attempts to read from a starting server.
const POLL: Duration = Duration::from_millis(5);

/// The seconds from the start of a restore until the server has counted its keys.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RestoreRound {
    /// From the bucket's directory, since etcd, too, reads a local file.
    standby: f64,
    standby_through_s3: f64,
    etcd: f64,
}

impl RestoreRound {
    pub(super) fn ratio(&self) -> f64 {
        self.etcd / self.standby
    }
}

async fn count_keys(url: &str) -> Option<i64> {
    let options = GetOptions::new().with_prefix().with_count_only();
    let counted = connect(url).await?.get("key-", Some(options)).await;
    Some(counted.ok()?.count())
}

fn local_address() -> anyhow::Result<String> {
    Ok(format!("127.0.0.1:{}", free_port()?))
}

impl Bench<'_> {
    pub(super) async fn restores(
        &self,
        cluster: &LoopbackCluster,
        prefix: &str,
    ) -> anyhow::Result<Vec<RestoreRound>> {
        let source = cluster.client_url(0);
        let snapshot = self.directory.join("snapshot.db");
        let keys = Box::pin(count_keys(&source))
            .await
            .context("cannot count the keys")?;
        let mut save = Command::new(self.programs.path("etcdctl"));
        save.args(["--endpoints", &source, "snapshot", "save"])
            .arg(&snapshot);
        command::output(save, COMMAND_TIMEOUT * 10).await?;
        let local = [format!(
            "--url={}",
            self.store.bucket_dir().join(prefix).display()
        )];
        let mut rounds = Vec::new();
        for number in 0..self.options.rounds {
            let mut round = RestoreRound::default();
            // The order rotates, because a run may find the disk still busy with the one before.
            for side in number..number + 3 {
                match side % 3 {
                    0 => round.standby = self.restore_standby(&local, keys).await?,
                    1 => round.etcd = self.restore_etcd(&snapshot, keys).await?,
                    _ => {
                        round.standby_through_s3 = self
                            .restore_standby(&self.store_flags(prefix), keys)
                            .await?;
                    }
                }
            }
            rounds.push(round);
        }
        Ok(rounds)
    }

    async fn restore_standby(&self, store: &[String], keys: i64) -> anyhow::Result<f64> {
        let mut restore = Command::new(&self.node);
        let mut serve = Command::new(&self.node);
        let address = local_address()?;
        restore.arg("restore").args(store).arg(self.keys_flag()?);
        serve.args(["--standalone", "--client-listen", &address]);
        self.time(restore, serve, &format!("http://{address}"), keys)
            .await
    }

    async fn restore_etcd(&self, snapshot: &Path, keys: i64) -> anyhow::Result<f64> {
        let cluster = [EtcdUrls::on_loopback(0, "http", "http")?];
        let member = &cluster[0];
        let mut restore = Command::new(self.programs.path("etcdutl"));
        restore.args(["snapshot", "restore"]).arg(snapshot);
        restore.args(member.identity_flags(&cluster));
        let mut serve = Command::new(self.programs.path("etcd"));
        serve.args(member.flags(&cluster));
        self.time(restore, serve, &member.client, keys).await
    }

    async fn time(
        &self,
        mut restore: Command,
        mut serve: Command,
        url: &str,
        keys: i64,
    ) -> anyhow::Result<f64> {
        let parent = tempfile::tempdir_in(self.directory)?;
        for command in [&mut restore, &mut serve] {
            command.arg("--data-dir").arg(parent.path().join("data"));
        }
        let started = Instant::now();
        command::output(restore, COMMAND_TIMEOUT * 10).await?;
        let mut server = serve.stderr(Stdio::null()).kill_on_drop(true).spawn()?;
        let found = loop {
            if let Some(found) = Box::pin(count_keys(url)).await {
                break found;
            }
            let is_starting =
                server.try_wait()?.is_none() && started.elapsed() < COMMAND_TIMEOUT * 20;
            ensure!(is_starting, "{} does not serve", command::display(&serve));
            tokio::time::sleep(POLL).await;
        };
        let seconds = started.elapsed().as_secs_f64();
        server.kill().await?;
        ensure!(found == keys, "{found} of {keys} keys were restored");
        Ok(seconds)
    }
}
