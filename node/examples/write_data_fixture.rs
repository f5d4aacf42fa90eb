//! Writes a fixture for `tests/released_data` with a released `standby-node` binary:
//!
//! ```text
//! cargo run -p standby-node --example write_data_fixture -- BINARY node/tests/released_data/COMMIT
//! ```

#[path = "../tests/released_data/support.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, DeleteOptions, LeaseGrantOptions, Permission,
    PutOptions, Txn, TxnOp,
};
use standby_testkit::Interface;
use support::{Build, Node, PASSWORD, output};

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
        let binary = &binary;
        write_fixture(Build { binary, interface }, &fixture.join(name)).await?;
    }
    Ok(())
}

/// The history ends up in the engine and in a base backup, and the tail only in the logs.
async fn write_fixture(build: Build<'_>, fixture: &Path) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let (data_dir, backups) = (scratch.path().join("data"), scratch.path().join("backups"));
    let (engine, checkpoint) = (data_dir.join("engine"), scratch.path().join("checkpoint"));
    for directory in ["bucket", "keys"] {
        std::fs::create_dir_all(backups.join(directory))?;
    }
    std::fs::write(backups.join("keys/fixture"), "0123456789abcdef".repeat(4))?;

    let node = Node::start(build, &data_dir)?;
    match build.interface {
        Interface::Etcd => write_history(&mut node.client().await?).await?,
        Interface::Zeo => drop(node.run_zeo_client("write_history")?),
    }
    build.archive(&node, &backups).await?;
    node.process.stop()?;
    output(Command::new("cp").arg("-a").args([&engine, &checkpoint]))?;

    let node = Node::start(build, &data_dir)?;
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
    build.archive(&node, &backups).await?;
    let expected = node.contents().await?;
    drop(node);
    // As after a power loss: the engine is back at its checkpoint, and only the log has the tail.
    std::fs::remove_dir_all(&engine)?;
    std::fs::rename(&checkpoint, &engine)?;

    std::fs::create_dir_all(fixture)?;
    std::fs::write(fixture.join("contents.txt"), expected)?;
    pack(&backups, &fixture.join("backups.tar.gz"))?;
    pack(&data_dir, &fixture.join("data.tar.gz"))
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
    // Makes the engine flush the keys above to tables. The compaction below hides the filler.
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
