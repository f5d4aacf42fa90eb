//! Writes a fixture for `tests/released_data` with a released `standby-node` binary:
//!
//! ```text
//! cargo run -p standby-node --example write_data_fixture -- BINARY node/tests/released_data/COMMIT
//! ```

#[path = "../tests/released_data/support.rs"]
mod support;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use etcd_client::{
    Client, Compare, CompareOp, DeleteOptions, LeaseGrantOptions, PutOptions, Txn, TxnOp,
};
use support::{Node, contents};

/// The longest TTL that etcd allows, so that no lease ever expires in a test.
const LEASE_TTL_SECONDS: i64 = 9_000_000_000;

#[tokio::main]
async fn main() -> Result<()> {
    let mut arguments = std::env::args_os().skip(1).map(PathBuf::from);
    let (binary, fixture) = arguments
        .next()
        .zip(arguments.next())
        .context("usage: BINARY DIR")?;
    let scratch = tempfile::tempdir()?;
    let data_dir = scratch.path().join("data");
    let (engine, checkpoint) = (data_dir.join("engine"), scratch.path().join("checkpoint"));

    let mut node = Node::start(&binary, &data_dir)?;
    write_history(&mut node.client().await?).await?;
    run(Command::new("kill").arg(node.process.id().to_string()))?;
    ensure!(
        node.process.wait()?.success(),
        "the node did not shut down cleanly"
    );
    run(Command::new("cp").arg("-a").args([&engine, &checkpoint]))?;

    let node = Node::start(&binary, &data_dir)?;
    let mut client = node.client().await?;
    write_tail(&mut client).await?;
    let expected = contents(&mut client).await?;
    drop(node);
    // As after a power loss: the engine is back at its checkpoint, and only the log has the tail.
    std::fs::remove_dir_all(&engine)?;
    std::fs::rename(&checkpoint, &engine)?;

    std::fs::create_dir_all(&fixture)?;
    std::fs::write(fixture.join("contents.txt"), expected)?;
    pack(&data_dir, &fixture.join("data.tar.gz"))
}

async fn write_history(client: &mut Client) -> Result<()> {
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
    run(Command::new("tar")
        .args(["--sparse", "--sort=name", "--owner=0", "--group=0", "-czf"])
        .arg(std::path::absolute(archive)?)
        .arg(".")
        .current_dir(data_dir))
}

fn run(command: &mut Command) -> Result<()> {
    ensure!(command.status()?.success(), "{command:?} failed");
    Ok(())
}
