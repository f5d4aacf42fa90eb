//! A real etcd cluster on loopback.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{anyhow, ensure};
use etcd_client::{Client, ConnectOptions};
use tempfile::TempDir;
use tokio::process::Command;

use crate::{Certificates, EtcdMember, EtcdUrls, Polling};

const HOST: &str = "127.0.0.1";
/// Timeout for the members to elect a leader.
const TIMEOUT: Duration = Duration::from_mins(1);

/// An etcd cluster, whose members are killed on drop.
pub struct RealEtcd {
    members: Vec<EtcdMember>,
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
        let flags: Vec<_> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        etcd.members[0].add_flags(&flags);
        etcd.restart().await?;
        Ok(etcd)
    }

    /// Starts one member, `m0`, that never syncs its disk. Before that, `prepare` gets its data
    /// directory and its peer URL.
    pub async fn start_unsynced(prepare: impl FnOnce(&Path, &str)) -> anyhow::Result<Self> {
        let (mut etcd, cluster) = Self::configure(crate::programs::etcd(), 1, false)?;
        etcd.members[0].add_flags(&["--unsafe-no-fsync".to_owned()]);
        prepare(&etcd.dir.path().join("m0"), &cluster[0].peer);
        etcd.restart().await?;
        Ok(etcd)
    }

    /// Returns members that have not started yet, and their URLs.
    fn configure(
        program: &Path,
        members: usize,
        has_tls: bool,
    ) -> anyhow::Result<(Self, Vec<EtcdUrls>)> {
        let scheme = if has_tls { "https" } else { "http" };
        let cluster = (0..members).map(|index| EtcdUrls::on_loopback(index, scheme, "http"));
        let cluster = cluster.collect::<Result<Vec<_>, _>>()?;
        let mut etcd = Self {
            members: Vec::new(),
            urls: cluster.iter().map(|urls| urls.client.clone()).collect(),
            options: ConnectOptions::new(),
            dir: tempfile::tempdir()?,
        };
        let certificates = Certificates::make()?;
        certificates.for_peer(HOST, etcd.dir.path())?;
        certificates.for_peer("client", &etcd.credentials_dir())?;
        for own in &cluster {
            let mut member = EtcdMember::new(program, etcd.dir.path(), own, &cluster);
            member.add_flags(&["--bcrypt-cost=4".to_owned()]);
            if has_tls {
                member.secure_clients(etcd.dir.path());
                etcd.options =
                    ConnectOptions::new().with_tls(certificates.mutual_client_config(HOST));
            }
            etcd.members.push(member);
        }
        Ok((etcd, cluster))
    }

    /// Starts the killed members.
    pub async fn restart(&mut self) -> anyhow::Result<()> {
        for member in &mut self.members {
            if member.pid().is_none() {
                member.start()?;
            }
        }
        self.client().await.map(drop)
    }

    /// Kills a member with SIGKILL.
    pub async fn kill(&mut self, at: usize) -> anyhow::Result<()> {
        Ok(self.members[at].kill().await?)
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
        std::fs::remove_dir_all(self.dir.path().join("m0"))?;
        let flags = format!(
            "snapshot restore snapshot.db --data-dir=m0 --mark-compacted \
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
            std::fs::remove_dir_all(self.dir.path().join(format!("m{at}")))?;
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
