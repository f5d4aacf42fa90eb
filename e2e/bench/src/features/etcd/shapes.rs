//! The calls that visit a whole database, on data of several shapes.

use std::path::Path;
use std::time::Duration;

use etcd_client::{CompactionOptions, GetOptions, TxnOp};
use standby_e2e::error::{Error, Result, ensure};
use standby_testkit::http;
use tokio::time::sleep;

use super::commands::Commands;
use super::watches::{open, prefix, receive};
use super::{Side, Site, VALUE_BYTES, count, each, expect, fill, key, put, revision, value};
use crate::failed;

pub(super) const PREFIX: &str = "/keys/";
/// The node reclaims compacted space at its next tick, within 500 ms.
const RECLAIM_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
pub(super) enum Shape {
    SmallValues,
    LargeValues,
    History,
    Garbage,
}

/// What a shape holds.
pub(super) struct Data {
    pub work: &'static str,
    pub keys: usize,
    events: usize,
}

impl Shape {
    async fn fill(self, site: &Site<'_>) -> Result<Data> {
        let (work, puts, keys, per_revision, bytes) = match self {
            Self::SmallValues => ("50,000 keys", 50_000, usize::MAX, 100, VALUE_BYTES),
            Self::LargeValues => ("100 values of 400 KB", 100, usize::MAX, 1, 400_000),
            Self::History => ("20 keys, 1,500 versions each", 30_000, 20, 20, VALUE_BYTES),
            Self::Garbage => (
                "300 keys, 30,000 deleted",
                300,
                usize::MAX,
                100,
                VALUE_BYTES,
            ),
        };
        let puts = site.scaled(puts);
        let live = |at| TxnOp::put(key(PREFIX, at % keys), value(at, bytes), None);
        fill(&site.client, 0..puts, per_revision, live).await?;
        let mut events = puts;
        if matches!(self, Self::Garbage) {
            let dead = puts..puts + site.scaled(30_000);
            events += 2 * dead.len();
            fill(&site.client, dead.clone(), 100, |at| put(PREFIX, at, None)).await?;
            let delete = |at| TxnOp::delete(key(PREFIX, at), None);
            fill(&site.client, dead, 100, delete).await?;
        }
        let keys = keys.min(puts);
        Ok(Data { work, keys, events })
    }
}

pub(super) async fn run(site: &mut Site<'_>, shape: Shape, feed: &str) -> Result<()> {
    let data = shape.fill(site).await?;
    reads(site, &data).await;
    let parent = site.run.context.directory;
    let directory = tempfile::tempdir_in(parent);
    let directory = directory.map_err(Error::file("create a directory in", parent))?;
    let file = directory.path().join("snapshot.db");
    let download = async || snapshot(site, &file).await;
    site.step("snapshot", data.work, download).await?;
    let commands = Commands {
        run: site.run,
        data: &data,
        directory: directory.path(),
        snapshot: &file,
    };
    Box::pin(commands.copies(site, feed)).await?;
    Box::pin(commands.stopped(&mut site.server)).await?;
    site.client = site.server.client().await?;
    reclaim(site, &data).await
}

async fn reads(site: &Site<'_>, data: &Data) {
    let Data { work, keys, events } = *data;
    let all = GetOptions::new().with_prefix();
    for (name, options, expected) in [
        ("list", all.clone(), keys),
        ("keys-only", all.clone().with_keys_only(), keys),
        ("count-only", all.with_count_only(), 0),
    ] {
        site.read(name, work, async || {
            let listed = site.kv().get(PREFIX, Some(options.clone())).await?;
            expect(usize::try_from(listed.count())?, keys)?;
            expect(listed.kvs().len(), expected)
        })
        .await;
    }
    site.once("replay-prev-kv", work, async || {
        let options = prefix().with_start_revision(1).with_prev_key();
        receive(&mut open(&site.client, PREFIX, options).await?, events).await
    })
    .await;
    let status = async |_| Ok(site.client().status().await?.db_size() > 0);
    site.read("status", work, async || each(20, status).await)
        .await;
    let is_hash = |hash| ensure(hash != 0, || "the hash is 0".to_owned());
    let hash = async || is_hash(site.client().hash().await?.hash());
    site.read("hash", work, hash).await;
    let hash_kv = async || is_hash(site.client().hash_kv(0).await?.hash());
    site.read("hash-kv", work, hash_kv).await;
    // etcd has no such report, and `HashKV` is its cheapest way to read every record.
    site.read("usage", work, async || {
        if site.run.side == Side::Rival {
            return hash_kv().await;
        }
        let usage = http::get(site.address(), "/standby/usage").await;
        let usage = usage.map_err(failed("get the usage"))?;
        let group = format!(r#""name":"{PREFIX}","keys":{keys},"#);
        ensure(usage.contains(&group), || format!("{usage} lacks {group}"))
    })
    .await;
}

async fn snapshot(site: &Site<'_>, file: &Path) -> Result<()> {
    let mut stream = site.client().snapshot().await?;
    let mut bytes = Vec::new();
    while let Some(part) = stream.message().await? {
        bytes.extend_from_slice(part.blob());
    }
    // Whole pages, and their SHA-256.
    expect(bytes.len() % 512, 32)?;
    std::fs::write(file, bytes).map_err(Error::file("write", file))
}

async fn reclaim(site: &Site<'_>, data: &Data) -> Result<()> {
    let revision = revision(&site.client).await?;
    site.step("compact", data.work, async || {
        let physical = CompactionOptions::new().with_physical();
        site.kv().compact(revision, Some(physical)).await?;
        sleep(RECLAIM_DELAY).await;
        let before = GetOptions::new().with_revision(revision - 1);
        let is_gone = site.kv().get(PREFIX, Some(before)).await.is_err();
        ensure(is_gone, || "the history is still there".to_owned())
    })
    .await?;
    let defragment = async || Ok(site.client().defragment().await?);
    site.once("defragment", data.work, defragment).await;
    expect(count(&site.client, PREFIX).await?, data.keys)
}
