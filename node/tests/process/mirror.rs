//! Copying and following a real etcd, and the steps that these tests share.

mod bad_input;
mod cutover;
mod lost_source;
mod sources;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use etcd_client::{Client, DeleteOptions, GetOptions, PutOptions, Txn, TxnOp};
use standby_testkit::{ClusterSpec, LoopbackCluster, Mirror, RealEtcd, programs};
use tokio::process::Command;

use crate::support::{SMALL_SEGMENTS, binary};

pub const FOLLOW: &[&str] = &["--follow", "--revisions=keep", "--cluster-id=loopback"];

async fn one_member() -> Result<(RealEtcd, Client)> {
    let etcd = RealEtcd::start(programs::etcd(), 1, false).await?;
    let client = etcd.client().await?;
    Ok((etcd, client))
}

/// Fills `dir/data` as the restore pod does. An error starts with its reason, in brackets.
pub async fn restore(dir: &Path, source: &[String], flags: &[&str]) -> Result<String> {
    let log = tempfile::NamedTempFile::new()?;
    let mut command = Command::new(binary());
    command.args(["restore", "--data-dir=data", "--name=node-0"]);
    command.arg("--termination-log").arg(log.path());
    let output = command
        .args(source)
        .args(flags)
        .current_dir(dir)
        .output()
        .await?;
    let outcome = serde_json::from_reader(log).with_context(|| format!("{output:?}"));
    let outcome: serde_json::Value = outcome?;
    let text = |key: &str| outcome[key].as_str().unwrap_or_default().to_owned();
    ensure!(
        output.status.success(),
        "[{}] {}",
        text("reason"),
        text("message")
    );
    Ok(text("message"))
}

/// Starts nodes on `dir/data`, with TLS on all ports but the clients'.
pub async fn start_on(dir: &Path, nodes: usize, flags: &[&str]) -> Result<LoopbackCluster> {
    let spec = ClusterSpec {
        nodes,
        flags: &[&[SMALL_SEGMENTS], flags].concat(),
        client_tls: &vec!["disabled"; nodes],
        restored: Some(&dir.join("data")),
        ..ClusterSpec::default()
    };
    LoopbackCluster::start_with(binary(), spec).await
}

async fn follow(
    etcd: &RealEtcd,
    nodes: usize,
    flags: &[&str],
) -> Result<(LoopbackCluster, Mirror)> {
    follow_with(etcd, FOLLOW, nodes, flags).await
}

async fn follow_with(
    etcd: &RealEtcd,
    restore_flags: &[&str],
    nodes: usize,
    flags: &[&str],
) -> Result<(LoopbackCluster, Mirror)> {
    let dir = tempfile::tempdir()?;
    restore(dir.path(), &etcd.flags(), restore_flags).await?;
    let cluster = start_on(dir.path(), nodes, flags).await?;
    let mirror = cluster.start_mirror(&etcd.flags()).await?;
    Ok((cluster, mirror))
}

#[track_caller]
fn assert_fails<T, E: std::fmt::Display>(result: Result<T, E>, text: &str) {
    let error = result.err().map(|error| format!("{error:#}"));
    assert!(
        error.as_ref().is_some_and(|error| error.contains(text)),
        "{error:?} lacks {text:?}"
    );
}

async fn put(client: &mut Client, key: &str, value: impl Into<Vec<u8>>) -> Result<i64> {
    let reply = client.put(key, value, None).await?;
    Ok(reply.header().context("no header")?.revision())
}

/// Writes the kinds of revisions that ordinary transactions cannot replay. Returns the last one.
async fn write_mixed(client: &mut Client) -> Result<i64> {
    for half in [0..100, 100..200] {
        let puts = half.map(|at| TxnOp::put(format!("many/{at}"), "x", None));
        client
            .txn(Txn::new().and_then(puts.collect::<Vec<_>>()))
            .await?;
    }
    client
        .delete("many/", Some(DeleteOptions::new().with_prefix()))
        .await?;
    let rest = TxnOp::delete("z", Some(DeleteOptions::new().with_from_key()));
    client
        .txn(Txn::new().and_then([TxnOp::put("zz", "x", None), rest]))
        .await?;
    let lease = client.lease_grant(600, None).await?.id();
    client
        .put("leased", "x", Some(PutOptions::new().with_lease(lease)))
        .await?;
    client.lease_revoke(lease).await?;
    put(client, "counter", lease.to_string()).await
}

/// Everything that a cutover must preserve: the history's hash, the keys, and the leases.
async fn contents(client: &mut Client) -> Result<String> {
    let keys = client
        .get("", Some(GetOptions::new().with_all_keys()))
        .await?;
    let hashed = client.hash_kv(0).await?;
    let mut leases = Vec::new();
    for lease in client.leases().await?.leases() {
        leases.push((
            lease.id(),
            client
                .lease_time_to_live(lease.id(), None)
                .await?
                .granted_ttl(),
        ));
    }
    leases.sort_unstable();
    let revision = keys.header().context("no header")?.revision();
    Ok(format!(
        "{:?}",
        (
            revision,
            hashed.compact_version(),
            hashed.hash(),
            leases,
            keys.kvs()
        )
    ))
}
