//! The calls that write. Each row creates the objects that it needs, except for a pack.

use std::io::{self, Read as _};
use std::iter;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::try_join_all;
use jiff::Timestamp;
use standby_e2e::limits::BENCH_STEP_TIMEOUT;
use standby_zeo_load::record;
use standby_zeo_protocol::{Dict, Oid, Tid, Value};
use standby_zeo_transfer::client::TransactionId;
use standby_zeo_transfer::{Client, ClientError};

use super::fixture::Target;
use super::shapes::Shape::{Blobs, Empty, Garbage, History, Large, Small};
use super::shapes::{BLOB_RECORD, LARGE_BYTES, SMALL_BYTES};
use super::{Cpu, Feature, Run};
use crate::features::Side;

#[rustfmt::skip]
pub(super) const ALL: &[Feature] = &[
    write("commit/small", "500 commits of one record", |on| Box::pin(commit(on, on.scaled(500), 1, SMALL_BYTES))),
    write("commit/large", "100 commits of 300 KB", |on| Box::pin(commit(on, on.scaled(100), 1, LARGE_BYTES))),
    write("commit/many", "10,000 new objects at once", |on| Box::pin(commit(on, 1, on.scaled(MANY), SMALL_BYTES))),
    write("commit/huge", "200 records of 300 KB at once", |on| Box::pin(commit(on, 1, on.scaled(200), LARGE_BYTES))),
    write("commit/update", "10,000 objects at once", |on| Box::pin(change(on, Change::Update))),
    write("commit/clients", "20 clients, 300 commits", |on| Box::pin(contend(on))),
    write("checkCurrentSerial", "10,000 objects at once", |on| Box::pin(change(on, Change::Check))),
    write("deleteObject", "10,000 objects at once", |on| Box::pin(change(on, Change::Delete))),
    write("commit/restore", "10,000 objects at once", |on| Box::pin(change(on, Change::Restore))),
    write("abort", "500 transactions after their vote", |on| Box::pin(abort(on))),
    write("conflict/counter", "300 merges", |on| Box::pin(conflict(on, counter, true))),
    write("conflict/bucket", "300 merges of 60 keys", |on| Box::pin(conflict(on, bucket, true))),
    write("conflict/refused", "300 conflicts", |on| Box::pin(conflict(on, mapping, false))),
    write("undo/small", "200 undos of one record", |on| Box::pin(undo_each(on, on.scaled(200), 1))),
    write("undo/many", "one undo of 10,000 records", |on| Box::pin(undo_each(on, 1, on.scaled(MANY)))),
    write("storeBlob/small", "200 commits of 10 KB", |on| Box::pin(upload(on, on.scaled(200), 10_000))),
    write("storeBlob/huge", "one blob of 50 MB", |on| Box::pin(upload(on, 1, on.scaled(50_000_000)))),
    write("sendBlob/huge", "one blob of 50 MB", |on| Box::pin(download(on))),
    write("invalidate", "300 clients, 30 commits", |on| Box::pin(invalidate(on))),
    Feature::new("pack", &[Small, Large, History, Garbage, Blobs], |on| Box::pin(pack(on))),
];

/// The objects of a transaction with many, at the large size.
const MANY: usize = 10_000;
/// The interval between checks whether a node still compacts.
const COMPACTION_POLL: Duration = Duration::from_millis(50);

const fn write(name: &'static str, work: &'static str, run: Run) -> Feature {
    Feature::new(name, &[Empty], run).work(work)
}

fn allocate(on: Target<'_>, count: u64) -> Vec<Oid> {
    on.server.database.allocate(count).map(Oid).collect()
}

fn filler(bytes: usize) -> Vec<u8> {
    record(iter::empty(), bytes)
}

/// Commits `data` for all `oids`, whose revision is `serial`.
async fn store(client: &mut Client, oids: &[Oid], serial: Tid, data: &[u8]) -> Result<Tid> {
    let stores: Vec<_> = oids.iter().map(|&oid| (oid, serial, data)).collect();
    Ok(client.commit(&stores).await?)
}

async fn finish(client: &mut Client, id: TransactionId) -> Result<Tid> {
    client.vote(id).await?;
    Ok(client.finish(id).await?)
}

/// Checks the current record of the last of `oids`.
async fn expect_last(client: &mut Client, oids: &[Oid], data: Option<&[u8]>) -> Result<()> {
    let oid = *oids.last().context("no objects")?;
    let found = client.load(oid).await?.map(|revision| revision.data);
    ensure!(found.as_deref() == data, "object {oid} has the wrong state");
    Ok(())
}

async fn commit(on: Target<'_>, commits: u64, objects: u64, bytes: usize) -> Cpu {
    let mut client = on.connect().await?;
    let data = filler(bytes);
    let batches: Vec<_> = (0..commits).map(|_| allocate(on, objects)).collect();
    let work = async {
        for oids in &batches {
            store(&mut client, oids, Tid::ZERO, &data).await?;
        }
        Ok(())
    };
    let cpu = on.measure(work).await?;
    expect_last(&mut client, &batches.concat(), Some(&data)).await?;
    Ok(cpu)
}

/// Clients compete for the commit lock.
async fn contend(on: Target<'_>) -> Cpu {
    let mut clients = try_join_all((0..20).map(|_| on.connect())).await?;
    let data = filler(SMALL_BYTES);
    let commits = clients.iter_mut().zip(allocate(on, 20)).zip(0..);
    let commits = commits.map(async |((client, oid), first)| {
        let mut serial = Tid::ZERO;
        for _ in (first..on.scaled(300)).step_by(20) {
            serial = store(client, &[oid], serial, &data).await?;
        }
        anyhow::Ok(())
    });
    on.measure(async { try_join_all(commits).await.map(drop) })
        .await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Update,
    Check,
    Delete,
    Restore,
}

/// Commits one transaction with a call for each of many existing objects.
async fn change(on: Target<'_>, change: Change) -> Cpu {
    let mut client = on.connect().await?;
    let oids = allocate(on, on.scaled(MANY));
    let (old, new) = (filler(SMALL_BYTES), filler(SMALL_BYTES + 1));
    let serial = store(&mut client, &oids, Tid::ZERO, &old).await?;
    let work = async {
        // A restore chooses its own transaction ID.
        let tid = (change == Change::Restore).then_some(serial.next());
        let id: TransactionId = 0;
        client.one_way("tpc_begin", (id, "", "", Dict(&[]), tid, " "));
        for &oid in &oids {
            match change {
                Change::Update => client.store(id, (oid, serial, &new)),
                Change::Check => {
                    client.one_way("checkCurrentSerialInTransaction", (oid, serial, id));
                }
                Change::Delete => client.one_way("deleteObject", (oid, serial, id)),
                Change::Restore => client.one_way("restorea", (oid, tid, &new, Value::None, id)),
            }
            client.flush_if_full().await?;
        }
        finish(&mut client, id).await.map(drop)
    };
    let cpu = on.measure(work).await?;
    let expected = match change {
        Change::Update | Change::Restore => Some(&new[..]),
        Change::Check => Some(&old[..]),
        Change::Delete => None,
    };
    expect_last(&mut client, &oids, expected).await?;
    Ok(cpu)
}

async fn abort(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    let oids = allocate(on, on.scaled(500));
    let data = filler(SMALL_BYTES);
    on.measure(async {
        for &oid in &oids {
            let id = client.begin();
            client.store(id, (oid, Tid::ZERO, &data));
            client.vote(id).await?;
            client.abort(id).await?;
        }
        expect_last(&mut client, &oids, None).await
    })
    .await
}

fn counter(version: u8) -> Vec<u8> {
    [
        &b"\x80\x03cBTrees.Length\nLength\n.\x80\x03K"[..],
        &[version],
        b".",
    ]
    .concat()
}

/// Each version after the first has one key of its own.
fn bucket(version: u8) -> Vec<u8> {
    let keys = (0..60).chain((version > 0).then_some(60 + version));
    let items: Vec<u8> = keys.flat_map(|key| [b'K', key, b'K', key]).collect();
    [
        &b"\x80\x03cBTrees.IIBTree\nIIBucket\n.\x80\x03("[..],
        &items,
        b"t\x85.",
    ]
    .concat()
}

fn mapping(version: u8) -> Vec<u8> {
    let class = b"\x80\x03cpersistent.mapping\nPersistentMapping\n.";
    [&class[..], b"\x80\x03}K\0K", &[version], b"s."].concat()
}

/// Commits version 2 of objects that were read at version 0, and that are now at version 1.
async fn conflict(on: Target<'_>, version: fn(u8) -> Vec<u8>, merges: bool) -> Cpu {
    let mut client = on.connect().await?;
    let oids = allocate(on, on.scaled(300));
    let [read, theirs, mine] = [0, 1, 2].map(version);
    let serial = store(&mut client, &oids, Tid::ZERO, &read).await?;
    store(&mut client, &oids, serial, &theirs).await?;
    on.measure(async {
        for &oid in &oids {
            match client.commit(&[(oid, serial, &mine)]).await {
                Ok(_) if merges => {}
                Err(ClientError::Conflict(_)) if !merges => {}
                Err(error) if !merges && error.is("ConflictError") => {}
                outcome => bail!("the conflict ended with {outcome:?}"),
            }
        }
        let data = client.load(oids[0]).await?.context("no object")?.data;
        ensure!(data != mine && (data != theirs) == merges, "a wrong merge");
        Ok(())
    })
    .await
}

/// Undoes `tids` in one transaction.
pub(super) async fn undo(client: &mut Client, tids: impl Iterator<Item = Tid>) -> Result<Tid> {
    let id = client.begin();
    for tid in tids {
        client.one_way("undoa", (STANDARD.encode(tid.to_bytes()).into_bytes(), id));
    }
    finish(client, id).await
}

async fn undo_each(on: Target<'_>, undos: u64, objects: u64) -> Cpu {
    let mut client = on.connect().await?;
    let batches: Vec<_> = (0..undos).map(|_| allocate(on, objects)).collect();
    let (old, new) = (filler(SMALL_BYTES), filler(SMALL_BYTES + 1));
    let serial = store(&mut client, &batches.concat(), Tid::ZERO, &old).await?;
    let mut tids = Vec::new();
    for oids in &batches {
        tids.push(store(&mut client, oids, serial, &new).await?);
    }
    on.measure(async {
        for &tid in tids.iter().rev() {
            undo(&mut client, iter::once(tid)).await?;
        }
        expect_last(&mut client, &batches.concat(), Some(&old)).await
    })
    .await
}

async fn store_blob(client: &mut Client, oid: Oid, bytes: u64) -> Result<Tid> {
    let id = client.begin();
    let content = io::repeat(1).take(bytes);
    client
        .store_blob(id, (oid, Tid::ZERO, BLOB_RECORD), content)
        .await?;
    finish(client, id).await
}

async fn load_blob(client: &mut Client, (oid, tid): (Oid, Tid), bytes: u64) -> Result<()> {
    let size = client.load_blob(oid, tid, io::sink()).await?;
    ensure!(size == bytes, "a blob of {size} bytes instead of {bytes}");
    Ok(())
}

async fn upload(on: Target<'_>, blobs: u64, bytes: u64) -> Cpu {
    let mut client = on.connect().await?;
    let mut last = (Oid::ROOT, Tid::ZERO);
    let work = async {
        for oid in allocate(on, blobs) {
            last = (oid, store_blob(&mut client, oid, bytes).await?);
        }
        Ok(())
    };
    let cpu = on.measure(work).await?;
    load_blob(&mut client, last, bytes).await?;
    Ok(cpu)
}

async fn download(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    let (oid, bytes) = (allocate(on, 1)[0], on.scaled(50_000_000));
    let tid = store_blob(&mut client, oid, bytes).await?;
    on.measure(load_blob(&mut client, (oid, tid), bytes)).await
}

async fn invalidate(on: Target<'_>) -> Cpu {
    let mut writer = on.connect().await?;
    let (oids, data) = (allocate(on, 10), filler(SMALL_BYTES));
    let mut serial = store(&mut writer, &oids, Tid::ZERO, &data).await?;
    let mut clients = Vec::new();
    for _ in 0..on.scaled(300) {
        clients.push(on.connect().await?);
    }
    on.measure(async {
        for _ in 0..30 {
            serial = store(&mut writer, &oids, serial, &data).await?;
            for client in &mut clients {
                let received = client.next_invalidation().await?;
                let is_right = received.tid == serial && received.oids.len() == oids.len();
                ensure!(is_right, "received {received:?}");
            }
        }
        Ok(())
    })
    .await
}

/// Packs all history. The time includes the compaction that a node runs after its reply.
async fn pack(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    let work = async {
        let now = Timestamp::now().as_duration().as_secs_f64();
        client.call("pack", (now, true)).await?;
        let began = Instant::now();
        while on.side == Side::Ours && is_compacting(&mut client).await? {
            ensure!(began.elapsed() < BENCH_STEP_TIMEOUT, "still compacting");
            tokio::time::sleep(COMPACTION_POLL).await;
        }
        Ok(())
    };
    let cpu = on.measure(work).await?;
    let data = &on.data;
    let live = client.history(Oid(data.tree + data.blobs - 1), 2).await?;
    ensure!(live.len() == 1, "the pack left {} revisions", live.len());
    if data.garbage > 0 {
        expect_last(&mut client, &[Oid(data.objects() - 1)], None).await?;
    }
    Ok(cpu)
}

async fn is_compacting(client: &mut Client) -> Result<bool> {
    let status = client.call("history_status", (Tid::ZERO,)).await?;
    Ok(status.get("compacting").context("no status")?.is_true())
}
