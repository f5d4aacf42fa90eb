//! The calls that read. A client waits for each reply, as `ClientStorage` does.

use std::io;

use anyhow::{Context as _, ensure};
use standby_zeo_load::{loaded, request_load};
use standby_zeo_protocol::{Dict, Encode, Oid, Tid, Value};

use super::fixture::{INVALIDATION_QUEUE, Target};
use super::shapes::Shape::{Blobs, Empty, History, Large, Small};
use super::shapes::{BLOB_BYTES, Data};
use super::{Cpu, Feature};

#[rustfmt::skip]
pub(super) const ALL: &[Feature] = &[
    Feature::new("loadBefore", &[Small, Large, History], |on| Box::pin(load_before(on))),
    Feature::new("loadSerial", &[Small, Large, History], |on| Box::pin(load_serial(on))),
    Feature::new("prefetch", &[Small, Large], |on| Box::pin(prefetch(on))),
    Feature::new("getTid", &[Small, Large], |on| Box::pin(get_tid(on))),
    Feature::new("history", &[Small, Large, History], |on| Box::pin(history(on))),
    Feature::new("record_iternext", &[Small, Large], |on| Box::pin(next_record(on))),
    Feature::new("lastTransaction", &[Small], |on| Box::pin(last_transaction(on))),
    Feature::new("get_info", &[Small], |on| Box::pin(info(on))),
    Feature::new("getInvalidations", &[Small, Large, History], |on| Box::pin(missed(on))).work("10 calls"),
    Feature::new("undoLog", &[Small, Large, History], |on| Box::pin(undo_log(on))).work("all entries"),
    Feature::new("undoInfo", &[Small, Large], |on| Box::pin(undo_info(on))).work("one match"),
    Feature::new("iterator/transactions", &[Small, Large], |on| Box::pin(iterate(on, false))),
    Feature::new("iterator/records", &[Small, Large, History], |on| Box::pin(iterate(on, true))),
    Feature::new("sendBlob", &[Blobs], |on| Box::pin(send_blobs(on))),
    Feature::new("new_oids", &[Empty], |on| Box::pin(new_oids(on))).work("500 calls"),
    Feature::new("connect", &[Empty], |on| Box::pin(connect(on))).work("500 clients"),
];

/// The calls of a row at the large size, if the database has that many objects.
const CALLS: usize = 2_000;
/// The calls for old revisions at both sizes, which cost more as the history grows.
const HISTORY_CALLS: u64 = 100;

fn calls(on: Target<'_>) -> u64 {
    match on.data.revisions {
        1 => on.scaled(CALLS).min(on.data.objects()),
        _ => HISTORY_CALLS,
    }
}

/// Calls `method` for `count` scattered revisions, and checks each reply.
async fn repeat<A: Encode>(
    on: Target<'_>,
    (method, count): (&str, u64),
    arguments: impl Fn(Oid, Tid) -> A,
    is_right: impl Fn(&Value, Tid) -> Option<bool>,
) -> Cpu {
    let mut client = on.connect().await?;
    on.measure(async {
        for (oid, tid) in (0..count).map(|turn| on.data.scattered(turn)) {
            let reply = client.call(method, arguments(oid, tid)).await?;
            let is_right = is_right(&reply, tid) == Some(true);
            ensure!(is_right, "{method} returned {reply}");
        }
        Ok(())
    })
    .await
}

fn has_tid(reply: &Value, tid: Tid) -> Option<bool> {
    Some(reply.as_slice()?.get(1)?.as_tid()? == tid)
}

fn has_length(list: &Value, length: u64) -> Option<bool> {
    Some(list.as_slice()?.len() as u64 == length)
}

async fn load_before(on: Target<'_>) -> Cpu {
    let arguments = |oid, tid: Tid| (oid, tid.next());
    repeat(on, ("loadBefore", calls(on)), arguments, has_tid).await
}

async fn load_serial(on: Target<'_>) -> Cpu {
    let is_whole = |reply: &Value, _| Some(reply.as_bytes()?.len() == on.data.record_bytes);
    repeat(
        on,
        ("loadSerial", calls(on)),
        |oid, tid| (oid, tid),
        is_whole,
    )
    .await
}

async fn get_tid(on: Target<'_>) -> Cpu {
    let is_right = |reply: &Value, tid| Some(reply.as_tid()? == tid);
    repeat(on, ("getTid", calls(on)), |oid, _| (oid,), is_right).await
}

async fn history(on: Target<'_>) -> Cpu {
    let count = calls(on).min(on.data.objects());
    let size = on.data.revisions;
    let is_whole = |reply: &Value, _| has_length(reply, size);
    repeat(on, ("history", count), |oid, _| (oid, size), is_whole).await
}

async fn next_record(on: Target<'_>) -> Cpu {
    repeat(on, ("record_iternext", calls(on)), |oid, _| (oid,), has_tid).await
}

async fn last_transaction(on: Target<'_>) -> Cpu {
    let is_last = |reply: &Value, _| Some(reply.as_tid()? == on.data.last());
    repeat(on, ("lastTransaction", calls(on)), |_, _| (), is_last).await
}

async fn info(on: Target<'_>) -> Cpu {
    let counts_all = |reply: &Value, _| Some(reply.get("length")?.as_u64()? == on.data.objects());
    repeat(on, ("get_info", calls(on)), |_, _| (), counts_all).await
}

async fn new_oids(on: Target<'_>) -> Cpu {
    let is_whole = |reply: &Value, _| has_length(reply, 100);
    repeat(on, ("new_oids", on.scaled(500)), |_, _| (100,), is_whole).await
}

/// Asks as a client does that has missed as many transactions as `runzeo` keeps.
async fn missed(on: Target<'_>) -> Cpu {
    let data = &on.data;
    let missed = on.scaled(INVALIDATION_QUEUE).min(data.transactions()) - 1;
    let since = Data::tid(data.transactions() - 1 - missed);
    let oids = data.objects().min(missed * data.per_transaction);
    let is_whole = |reply: &Value, _| has_length(reply.as_slice()?.get(1)?, oids);
    repeat(on, ("getInvalidations", 10), |_, _| (since,), is_whole).await
}

async fn undo_log(on: Target<'_>) -> Cpu {
    let entries = on.data.transactions();
    let is_whole = |reply: &Value, _| has_length(reply, entries);
    repeat(on, ("undoLog", 1), |_, _| (0, entries), is_whole).await
}

/// Searches the whole history for its first transaction.
async fn undo_info(on: Target<'_>) -> Cpu {
    let description = Data::tid(0).to_string().into_bytes();
    let filter = Dict(&[("description", &description)]);
    let is_one = |reply: &Value, _| has_length(reply, 1);
    repeat(on, ("undoInfo", 1), |_, _| (0, -20, filter), is_one).await
}

/// Sends all loads before it reads a reply.
async fn prefetch(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    on.measure(async {
        let request = |turn| request_load(&mut client, on.data.scattered(turn).0.0);
        let loads: Vec<_> = (0..calls(on)).map(request).collect();
        for load in loads {
            loaded(&mut client, load, on.data.record_bytes).await?;
        }
        Ok(())
    })
    .await
}

/// Iterates over the last transactions, which have about [`CALLS`] items together.
async fn iterate(on: Target<'_>, with_records: bool) -> Cpu {
    let data = &on.data;
    let per_transaction = if with_records {
        data.per_transaction
    } else {
        0
    };
    let count = (on.scaled(CALLS) / per_transaction.max(1)).min(data.transactions());
    let first = Data::tid(data.transactions() - count);
    let mut client = on.connect().await?;
    on.measure(async {
        let iterator = client.call("iterator_start", (first, Value::None)).await?;
        let mut found = (0, 0);
        while let Some([tid, ..]) = client.call("iterator_next", (&iterator,)).await?.as_slice() {
            found.0 += 1;
            if with_records {
                let records = client
                    .call("iterator_record_start", (&iterator, tid))
                    .await?;
                while !client
                    .call("iterator_record_next", (&records,))
                    .await?
                    .is_none()
                {
                    found.1 += 1;
                }
            }
        }
        let is_whole = found == (count, count * per_transaction);
        ensure!(is_whole, "found {found:?} transactions and records");
        Ok(())
    })
    .await
}

async fn send_blobs(on: Target<'_>) -> Cpu {
    let mut client = on.connect().await?;
    on.measure(async {
        let revisions = (0..on.data.records()).map(|number| on.data.revision(number));
        for (oid, tid) in revisions.filter(|(oid, _)| on.data.blob_oids().contains(&oid.0)) {
            let size = client.load_blob(oid, tid, io::sink()).await?;
            ensure!(size == BLOB_BYTES as u64, "a blob of {size} bytes");
        }
        Ok(())
    })
    .await
}

/// Connects clients as `ClientStorage` does, and then disconnects them all.
async fn connect(on: Target<'_>) -> Cpu {
    on.measure(async {
        let mut clients = Vec::new();
        for _ in 0..on.scaled(500) {
            let mut client = on.connect().await?;
            let info = client.call("get_info", ()).await?;
            info.get("size").context("get_info returned no size")?;
            clients.push(client);
        }
        Ok(())
    })
    .await
}
