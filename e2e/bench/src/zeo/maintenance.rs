//! The latency of small commits during a large transaction and during a pack.

use std::time::Instant;

use jiff::Timestamp;
use serde::Serialize;
use standby_zeo_load::{SMALL_RECORD_BYTES, loaded, record, request_load};
use standby_zeo_protocol::{Oid, Tid, Value};

use super::load::{Database, Latencies, with_small_commits};
use super::servers::{self, usage};
use super::{Setup, megabytes, rounded};
use standby_e2e::error::{Error, Result, ensure};

const LARGE_RECORDS: u64 = 50_000;
const LARGE_RECORD_BYTES: usize = 10_000;

const PACK_LIVE_OBJECTS: u64 = 300_000;
const PACK_REVISIONS: u32 = 3;
const PACK_GARBAGE_OBJECTS: u64 = 100_000;

/// A long operation and its effect on another client.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Interference {
    seconds: f64,
    small_commits_before: Latencies,
    small_commits_during: Latencies,
}

async fn interference(
    setup: &Setup<'_>,
    database: &Database,
    operation: impl Future<Output = Result<()>>,
) -> Result<Interference> {
    let idle = async {
        tokio::time::sleep(setup.round()).await;
        Ok(())
    };
    let ((), small_commits_before) = with_small_commits(database, idle).await?;
    let timed = async {
        let began = Instant::now();
        operation.await?;
        Ok(rounded(began.elapsed().as_secs_f64()))
    };
    let (seconds, small_commits_during) = with_small_commits(database, timed).await?;
    Ok(Interference {
        seconds,
        small_commits_before,
        small_commits_during,
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Upload {
    transaction_mb: f64,
    #[serde(flatten)]
    interference: Interference,
}

/// Commits 500 MB in one transaction next to small commits.
pub async fn upload(setup: &Setup<'_>, database: &Database) -> Result<Upload> {
    let records = setup.scaled(LARGE_RECORDS);
    let commit = async {
        let mut client = database.connect().await?;
        let oids = database.allocate(records);
        let id = client.begin();
        for oid in oids.clone() {
            let data = record(std::iter::empty(), LARGE_RECORD_BYTES);
            client.store(id, (Oid(oid), Tid::ZERO, &data));
            client.flush_if_full().await?;
        }
        client.vote(id).await?;
        client.finish(id).await?;
        let request = request_load(&mut client, oids.end - 1);
        Ok(loaded(&mut client, request, LARGE_RECORD_BYTES).await?)
    };
    Ok(Upload {
        transaction_mb: megabytes(records * LARGE_RECORD_BYTES as u64),
        interference: interference(setup, database, commit).await?,
    })
}

/// Memory figures list the primary, then the standby.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LargeTransaction {
    #[serde(flatten)]
    upload: Upload,
    peak_mib_before: [f64; 2],
    peak_mib_after: [f64; 2],
}

pub async fn large_transaction(setup: &Setup<'_>) -> Result<LargeTransaction> {
    let (cluster, database) = servers::pair(setup, &[]).await?;
    let peak = |at| usage(cluster.node(at).pid()).map(|usage| rounded(usage.peak_mib));
    let peak_mib_before = [peak(0)?, peak(1)?];
    let upload = upload(setup, &database).await?;
    Ok(LargeTransaction {
        upload,
        peak_mib_before,
        peak_mib_after: [peak(0)?, peak(1)?],
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pack {
    /// The storage's size as `get_info` reports it.
    mb_before: f64,
    mb_after: f64,
    #[serde(flatten)]
    interference: Interference,
}

/// Packs a database in which two thirds of the revisions are old and a quarter of the objects are
/// unreachable.
pub async fn pack(setup: &Setup<'_>) -> Result<Pack> {
    let (_cluster, database) = servers::pair(setup, &[]).await?;
    let live = setup.scaled(PACK_LIVE_OBJECTS);
    let live = database
        .fill(&setup.generator, live, SMALL_RECORD_BYTES, PACK_REVISIONS)
        .await?;
    let garbage = setup.scaled(PACK_GARBAGE_OBJECTS);
    let garbage = database
        .fill(&setup.generator, garbage, SMALL_RECORD_BYTES, 1)
        .await?;
    let mb_before = size_mb(&database).await?;
    let pack = async {
        let now = Timestamp::now().as_duration().as_secs_f64();
        let mut client = database.connect().await?;
        client.call("pack", (now, true)).await?;
        Ok(())
    };
    let interference = interference(setup, &database, pack).await?;
    let mut client = database.connect().await?;
    let leaf = client.load(Oid(live.end - 1)).await?;
    ensure(leaf.is_some(), || {
        "the pack removed a reachable object".to_owned()
    })?;
    let unreachable = client.load(Oid(garbage.start)).await?;
    ensure(unreachable.is_none(), || "the pack left garbage".to_owned())?;
    Ok(Pack {
        mb_before,
        mb_after: size_mb(&database).await?,
        interference,
    })
}

async fn size_mb(database: &Database) -> Result<f64> {
    let mut client = database.connect().await?;
    let info = client.call("get_info", ()).await?;
    let size = info.get("size").and_then(Value::as_u64).map(megabytes);
    size.ok_or_else(|| Error::Unexpected(format!("get_info returned {info}")))
}
