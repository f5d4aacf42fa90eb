//! Writes a fixture for `tests/released_data` with a released `standby-node` binary:
//!
//! ```text
//! cargo run -p standby-node --example write_data_fixture -- BINARY node/tests/released_data/COMMIT
//! ```

#[path = "../tests/process/released_data/support.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, DeleteOptions, LeaseGrantOptions, Permission,
    PutOptions, Txn, TxnOp,
};
use standby_control::v1::MirrorGoal;
use standby_testkit::{ClusterSpec, Interface, LoopbackCluster};
use support::{Build, FOLLOWER, Node, PASSWORD, STANDALONE, output};
use tempfile::TempDir;

/// The longest TTL that etcd allows, so that no lease ever expires in a test.
const LEASE_TTL_SECONDS: i64 = 9_000_000_000;

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let (binary, fixture) = arguments
        .next()
        .zip(arguments.next())
        .context("usage: BINARY DIR")?;
    for (name, interface) in [("etcd", Interface::Etcd), ("zeo", Interface::Zeo)] {
        let build = Build {
            binary: &binary,
            interface,
            node: STANDALONE,
        };
        write_fixture(build, &fixture.join(name)).await?;
    }
    let build = Build {
        binary: &binary,
        interface: Interface::Etcd,
        node: FOLLOWER,
    };
    write_migrated_fixture(build, &fixture.join("migrated")).await
}

/// The files of a fixture that is being written.
struct Scratch {
    directory: TempDir,
    data_dir: PathBuf,
    backups: PathBuf,
}

impl Scratch {
    fn new() -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let [data_dir, backups] = ["data", "backups"].map(|name| directory.path().join(name));
        for name in ["bucket", "keys"] {
            std::fs::create_dir_all(backups.join(name))?;
        }
        std::fs::write(backups.join("keys/fixture"), "0123456789abcdef".repeat(4))?;
        Ok(Self {
            directory,
            data_dir,
            backups,
        })
    }

    fn checkpoint(&self) -> PathBuf {
        self.directory.path().join("checkpoint")
    }

    fn save_engine(&self) -> Result<()> {
        copy(&self.data_dir.join("engine"), &self.checkpoint())
    }

    /// Writes the fixture as a power loss would leave it: the engine is back at its checkpoint, and only
    /// the log has the later writes.
    fn finish(self, contents: &str, fixture: &Path) -> Result<()> {
        let engine = self.data_dir.join("engine");
        std::fs::remove_dir_all(&engine)?;
        std::fs::rename(self.checkpoint(), &engine)?;
        std::fs::create_dir_all(fixture)?;
        std::fs::write(fixture.join("contents.txt"), contents)?;
        if self.backups.join("bucket").read_dir()?.next().is_some() {
            pack(&self.backups, &fixture.join("backups.tar.gz"))?;
        }
        pack(&self.data_dir, &fixture.join("data.tar.gz"))
    }
}

/// The history ends up in the engine and in a base backup, and the tail only in the logs.
async fn write_fixture(build: Build<'_>, fixture: &Path) -> Result<()> {
    let scratch = Scratch::new()?;
    let node = Node::start(build, &scratch.data_dir)?;
    match build.interface {
        Interface::Etcd => write_history(&mut node.client().await?).await?,
        Interface::Zeo => drop(node.run_zeo_client("write_history")?),
    }
    build.archive(&node, &scratch.backups).await?;
    node.process.stop()?;
    scratch.save_engine()?;

    let node = Node::start(build, &scratch.data_dir)?;
    match build.interface {
        Interface::Etcd => {
            node.client().await?.auth_enable().await?;
            let login = ConnectOptions::new().with_user("root", PASSWORD);
            let mut root = Client::connect([&node.address], Some(login)).await?;
            write_tail(&mut root).await?;
            root.auth_disable().await?;
        }
        Interface::Zeo => drop(node.run_zeo_client("write_tail")?),
    }
    build.archive(&node, &scratch.backups).await?;
    let expected = node.contents().await?;
    drop(node);
    scratch.finish(&expected, fixture)
}

/// A scrubbed volume at format level 3. The engine and the base backup have the copy of another
/// etcd's history, and the logs have the mirror's commands for its tail and the cutover.
async fn write_migrated_fixture(build: Build<'_>, fixture: &Path) -> Result<()> {
    let scratch = Scratch::new()?;
    let source = Node::start(build, &scratch.directory.path().join("source"))?;
    write_history(&mut source.client().await?).await?;
    let endpoints = [format!("--etcd-endpoints=http://{}", source.address)];
    output(
        Command::new(build.binary)
            .args(["restore", "--follow", "--revisions=keep"])
            .args(["--cluster-id", STANDALONE, "--name", build.node])
            .args(&endpoints)
            .arg("--data-dir")
            .arg(&scratch.data_dir),
    )?;
    scratch.save_engine()?;

    let spec = ClusterSpec {
        nodes: 1,
        flags: &["--log-segment-bytes=4194304"],
        restored: Some(&scratch.data_dir),
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_as(build.binary, STANDALONE, spec).await?;
    cluster.enable_backups().await?;
    let store = [("url", "bucket"), ("encryption-dir", "keys")]
        .map(|(flag, name)| format!("--{flag}={}", scratch.backups.join(name).display()));
    let archiver = cluster.start_archiver(&store).await?;
    archiver.catch_up(&cluster).await?;
    let mut mirror = cluster.start_mirror(&endpoints).await?;
    write_tail(&mut source.client().await?).await?;
    for goal in [MirrorGoal::Freeze, MirrorGoal::Finish] {
        mirror.reach(goal, "fixture").await?;
    }
    cluster.scrub("fixture", 0).await?;
    archiver.catch_up(&cluster).await?;
    drop((archiver, mirror, source));
    cluster.kill(0)?;

    // Listing starts a node, which must not write to the fixture.
    copy(cluster.node(0).data_dir(), &scratch.data_dir)?;
    let expected = Node::start(build, cluster.node(0).data_dir())?
        .contents()
        .await?;
    scratch.finish(&expected, fixture)
}

async fn write_history(client: &mut Client) -> Result<()> {
    for name in ["root", "reader"] {
        client.user_add(name, PASSWORD, None).await?;
        client.role_add(name).await?;
        client.user_grant_role(name, name).await?;
    }
    client
        .role_grant_permission("reader", Permission::read("history"))
        .await?;
    client.put("flushed", "old", None).await?;
    client.put("flushed", "new", None).await?;
    put_with_lease(client, "leased/kept", 1).await?;
    // Makes the engine seal the segment with the keys above. The compaction below hides the filler.
    for _ in 0..20 {
        client.put("filler", vec![b'x'; 1 << 20], None).await?;
    }
    client.delete("filler", None).await?;
    for value in ["1", "2", "3"] {
        client.put("history", value, None).await?;
    }
    client.put("recreated", "first", None).await?;
    let deleted = client.delete("recreated", None).await?;
    client.put("recreated", "second", None).await?;
    client.put([0, 0xff, b'\n'], [0xfe, 0], None).await?;
    client.put("empty", "", None).await?;
    for key in ["range/a", "range/b"] {
        client.put(key, "value", None).await?;
    }
    put_with_lease(client, "leased/revoked", 2).await?;
    client
        .compact(deleted.header().context("no header")?.revision() - 2, None)
        .await?;
    Ok(())
}

async fn write_tail(client: &mut Client) -> Result<()> {
    let transaction = Txn::new()
        .when([Compare::value("history", CompareOp::Equal, "3")])
        .and_then([
            TxnOp::put("history", "4", None),
            TxnOp::delete("empty", None),
        ]);
    client.txn(transaction).await?;
    client
        .delete("range/", Some(DeleteOptions::new().with_prefix()))
        .await?;
    client.lease_revoke(2).await?;
    put_with_lease(client, "leased/tail", 3).await
}

async fn put_with_lease(client: &mut Client, key: &str, id: i64) -> Result<()> {
    client
        .lease_grant(
            LEASE_TTL_SECONDS,
            Some(LeaseGrantOptions::new().with_id(id)),
        )
        .await?;
    client
        .put(key, "value", Some(PutOptions::new().with_lease(id)))
        .await?;
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    output(Command::new("cp").arg("-a").args([from, to])).map(drop)
}

fn pack(data_dir: &Path, archive: &Path) -> Result<()> {
    output(
        Command::new("tar")
            .args(["--sparse", "--sort=name", "--owner=0", "--group=0", "-czf"])
            .arg(std::path::absolute(archive)?)
            .arg(".")
            .current_dir(data_dir),
    )
    .map(drop)
}
