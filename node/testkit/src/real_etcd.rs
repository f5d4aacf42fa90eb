//! A real etcd cluster on loopback.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use etcd_client::{Client, ConnectOptions};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::{Certificates, Polling, free_port};

const HOST: &str = "127.0.0.1";
/// Timeout for the members to elect a leader.
const TIMEOUT: Duration = Duration::from_mins(1);

struct Member {
    command: Command,
    /// `None` before the start and after a kill.
    process: Option<Child>,
}

/// An etcd cluster, whose members are killed on drop.
pub struct RealEtcd {
    members: Vec<Member>,
    /// The members' client URLs.
    pub urls: Vec<String>,
    options: ConnectOptions,
    dir: TempDir,
}

impl RealEtcd {
    /// Starts empty members of `program`. With `has_tls`, clients need a certificate.
    pub async fn start(program: &Path, members: usize, has_tls: bool) -> anyhow::Result<Self> {
        let (mut etcd, _) = Self::configure(program, members, has_tls)?;
        etcd.restart().await?;
        Ok(etcd)
    }

    /// Starts one empty member of `program` with further `flags`.
    pub async fn start_with(program: &Path, has_tls: bool, flags: &[&str]) -> anyhow::Result<Self> {
        let (mut etcd, _) = Self::configure(program, 1, has_tls)?;
        etcd.members[0].command.args(flags);
        etcd.restart().await?;
        Ok(etcd)
    }

    /// Starts one member, `m0`, that never syncs its disk. Before that, `prepare` gets its data
    /// directory and its peer URL.
    pub async fn start_unsynced(prepare: impl FnOnce(&Path, &str)) -> anyhow::Result<Self> {
        let (mut etcd, peers) = Self::configure(crate::programs::etcd(), 1, false)?;
        etcd.members[0].command.arg("--unsafe-no-fsync");
        prepare(&etcd.dir.path().join("m0.etcd"), &peers[0]);
        etcd.restart().await?;
        Ok(etcd)
    }

    /// Returns members that have not started yet, and their peer URLs.
    fn configure(
        program: &Path,
        members: usize,
        has_tls: bool,
    ) -> anyhow::Result<(Self, Vec<String>)> {
        let urls = |scheme| -> anyhow::Result<Vec<_>> {
            (0..members)
                .map(|_| Ok(format!("{scheme}://{HOST}:{}", free_port()?)))
                .collect()
        };
        let mut etcd = Self {
            members: Vec::new(),
            urls: urls(if has_tls { "https" } else { "http" })?,
            options: ConnectOptions::new(),
            dir: tempfile::tempdir()?,
        };
        let peers = urls("http")?;
        let certificates = Certificates::make()?;
        certificates.for_peer(HOST, etcd.dir.path())?;
        certificates.for_peer("client", &etcd.credentials_dir())?;
        let cluster = peers
            .iter()
            .enumerate()
            .map(|(at, url)| format!("m{at}={url}"));
        let cluster = cluster.collect::<Vec<_>>().join(",");
        for (at, (client, peer)) in etcd.urls.iter().zip(&peers).enumerate() {
            let flags = format!(
                "--name=m{at} --initial-cluster={cluster} --listen-client-urls={client} \
                 --advertise-client-urls={client} --listen-peer-urls={peer} \
                 --initial-advertise-peer-urls={peer} --bcrypt-cost=4"
            );
            let mut command = Command::new(program);
            command
                .args(flags.split(' '))
                .current_dir(&etcd.dir)
                .kill_on_drop(true);
            command.stderr(File::create(etcd.dir.path().join(format!("m{at}.log")))?);
            if has_tls {
                command.args([
                    "--cert-file=tls.crt",
                    "--key-file=tls.key",
                    "--trusted-ca-file=ca.crt",
                    "--client-cert-auth",
                ]);
                etcd.options =
                    ConnectOptions::new().with_tls(certificates.mutual_client_config(HOST));
            }
            etcd.members.push(Member {
                command,
                process: None,
            });
        }
        Ok((etcd, peers))
    }

    /// Starts the killed members.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        for member in &mut self.members {
            if member.process.is_none() {
                member.process = Some(member.command.spawn()?);
            }
        }
        self.client().await.map(drop)
    }

    /// Kills a member with SIGKILL.
    pub async fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        if let Some(mut child) = self.members[at].process.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Restores the only member from its own snapshot, with `--bump-revision`.
    pub async fn restore_with_bump(&mut self, amount: u64) -> anyhow::Result<()> {
        let mut parts = self.client().await?.snapshot().await?;
        let mut file = Vec::new();
        while let Some(part) = parts.message().await? {
            file.extend(part.blob());
        }
        self.kill(0).await?;
        std::fs::write(self.dir.path().join("snapshot.db"), file)?;
        std::fs::remove_dir_all(self.dir.path().join("m0.etcd"))?;
        let flags = format!(
            "snapshot restore snapshot.db --data-dir=m0.etcd --mark-compacted \
             --bump-revision={amount}"
        );
        let mut restore = Command::new(crate::programs::etcdutl());
        let output = restore.args(flags.split(' ')).current_dir(&self.dir);
        let output = output.output().await?;
        ensure!(output.status.success(), "{output:?}");
        self.restart().await
    }

    /// Kills all members, and starts them empty. The cluster ID stays the same.
    pub async fn erase(&mut self) -> anyhow::Result<()> {
        for at in 0..self.members.len() {
            self.kill(at).await?;
            std::fs::remove_dir_all(self.dir.path().join(format!("m{at}.etcd")))?;
        }
        self.restart().await
    }

    /// A client of the first member, once that serves linearizable reads.
    pub async fn client(&self) -> anyhow::Result<Client> {
        let connect = async || {
            let mut client = Client::connect(&self.urls[..1], Some(self.options.clone())).await?;
            client.get("ready", None).await.map(|_| client)
        };
        let mut last_error = None;
        let connected = Polling::new(TIMEOUT, 50).find("etcd", async || {
            Ok(connect()
                .await
                .map_err(|error| last_error = Some(error))
                .ok())
        });
        connected.await.map_err(|error| {
            let log = std::fs::read_to_string(self.dir.path().join("m0.log")).unwrap_or_default();
            anyhow!("{error}; the last error: {last_error:?}; etcd's log: {log}")
        })
    }

    /// Enables auth, and adds root's password to the credentials.
    pub async fn enable_auth(&mut self, password: &str) -> anyhow::Result<()> {
        let mut client = self.client().await?;
        client.user_add("root", password, None).await?;
        client.user_grant_role("root", "root").await?;
        client.auth_enable().await?;
        self.options = self.options.clone().with_user("root", password);
        Ok(std::fs::write(
            self.credentials_dir().join("password"),
            password,
        )?)
    }

    /// A directory for `--etcd-credentials-dir`.
    #[must_use]
    pub fn credentials_dir(&self) -> PathBuf {
        self.dir.path().join("credentials")
    }

    /// The flags that name this cluster as a source.
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        vec![
            format!("--etcd-endpoints={}", self.urls.join(",")),
            format!(
                "--etcd-credentials-dir={}",
                self.credentials_dir().display()
            ),
        ]
    }
}
