//! ZEO's rows.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::ZlibEncoder;
use standby_zeo::limits::{
    CONFLICT_BYTES_MAX, CONFLICTS_MAX, ITERATORS_MAX, METADATA_BYTES_MAX, TRANSACTION_OBJECT_BYTES,
    UNDOS_MAX, VOTES_MAX,
};
use standby_zeo_protocol::limits::{ELEMENTS_MAX, INFLATED_BYTES_MAX};
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::client::TransactionId;
use standby_zeo_transfer::{Client, ClientError, ClientOptions};

use super::{KIB, MIB, Nodes, PRIMARY, Row};

/// The methods whose memory depends only on their request. The row of the arguments covers them, except
/// `storeBlobShared`, which is `storeBlobChunk` with a file as its source.
pub const STATELESS: &str = "register get_info lastTransaction ping server_status set_client_label \
    new_oid new_oids getTid tpc_abort set_importing history_status top storeBlobShared";

pub const ROWS: &[Row] = &[
    Row {
        name: "the most new objects",
        methods: "storea vote tpc_finish",
        flags: &[],
        is_quick: true,
        run: |nodes| Box::pin(most_new_objects(nodes)),
    },
    Row {
        name: "records that inflate",
        methods: "pack_days",
        flags: &[],
        is_quick: true,
        run: |nodes| Box::pin(inflating_records(nodes)),
    },
    Row {
        name: "the largest IDs",
        methods: "tpc_begin",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_ids(nodes)),
    },
    Row {
        name: "the largest arguments",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_arguments(nodes)),
    },
    Row {
        name: "the most changed objects",
        methods: "restorea deleteObject checkCurrentSerialInTransaction undoa getInvalidations pack",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(most_changed_objects(nodes)),
    },
    Row {
        name: "the largest record",
        methods: "storea loadBefore loadSerial record_iternext iterator_record_start \
            iterator_record_next undoa pack",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_record(nodes)),
    },
    Row {
        name: "the most conflicts",
        methods: "vote undoa",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(conflicts(nodes, CONFLICTS_MAX)),
    },
    Row {
        name: "the largest conflicts",
        methods: "vote undoa",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(conflicts(nodes, 64)),
    },
    Row {
        name: "the largest metadata",
        methods: "tpc_begin history undoLog undoInfo iterator_start iterator_next iterator_gc",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_metadata(nodes)),
    },
    Row {
        name: "the most undos",
        methods: "undoa undoLog",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(most_undos(nodes)),
    },
    Row {
        name: "a blob above the memory limit",
        methods: "storeBlobStart storeBlobChunk storeBlobEnd sendBlob check_blob",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(large_blob(nodes)),
    },
];

/// An unoptimized node takes minutes to look up a million objects.
const CALL_TIMEOUT: Duration = Duration::from_mins(20);
const CLASS: &[u8] = b"capp\nPage\n.";
pub const SMALL: &[u8] = b"capp\nPage\n.N.";

/// The methods that the server dispatches, from its source.
pub fn methods() -> impl Iterator<Item = &'static str> {
    let source = include_str!("../../../zeo/src/connection.rs");
    let literals = source.split(" b\"").skip(1);
    let names = literals.filter_map(|rest| Some(rest.split_once('"')?.0));
    names.collect::<std::collections::BTreeSet<_>>().into_iter()
}

pub async fn connect(nodes: &Nodes) -> Result<Client> {
    let options = ClientOptions {
        timeout: CALL_TIMEOUT,
        ..ClientOptions::default()
    };
    Ok(Client::connect(&nodes.address(), &options).await?)
}

/// Accepts a success, or an exception that contains `reason`.
fn allow<T>(result: Result<T, ClientError>, reason: &str) -> Result<()> {
    match result {
        Err(ClientError::Server(raised)) if raised.to_string().contains(reason) => Ok(()),
        result => Ok(result.map(drop)?),
    }
}

/// A record whose state is a string of `bytes`.
pub fn record(bytes: usize, fill: u8) -> Vec<u8> {
    let length = (bytes as u64).to_le_bytes();
    [CLASS, b"\x8e", &length, &vec![fill; bytes], b"."].concat()
}

/// Votes as a stock client does, which merges each conflict by keeping its own record, and finishes.
pub async fn commit(client: &mut Client, id: TransactionId) -> Result<Tid> {
    for _ in 0..VOTES_MAX {
        let reply = client.call("vote", (id,)).await?;
        let mut has_merged = false;
        for item in reply.as_slice().context("not a list")? {
            if let Some([committed, _]) = item.get("serials").and_then(Value::as_slice) {
                client.one_way("storea", (item.get("oid"), committed, item.get("data"), id));
                client.flush_if_full().await?;
                has_merged = true;
            }
        }
        if !has_merged {
            return Ok(client.finish(id).await?);
        }
    }
    bail!("the conflicts do not end")
}

/// Commits a transaction that calls `change` for each of the first `count` objects.
async fn change_all(
    client: &mut Client,
    count: usize,
    change: impl Fn(&mut Client, Oid, TransactionId),
) -> Result<Tid> {
    let id = client.begin();
    for oid in (0..count as u64).map(Oid) {
        change(client, oid, id);
        client.flush_if_full().await?;
    }
    commit(client, id).await
}

async fn store_all(client: &mut Client, count: usize, serial: Tid, data: &[u8]) -> Result<Tid> {
    change_all(client, count, |client, oid, id| {
        client.store(id, (oid, serial, data));
    })
    .await
}

/// Undoes the transactions at these places of the undo log, which begins with the newest.
async fn undo(client: &mut Client, first: usize, count: usize) -> Result<Tid> {
    let log = client
        .call("undoLog", (first as u64, (first + count) as u64))
        .await?;
    let id = client.begin();
    for entry in log.as_slice().context("not a list")? {
        client.one_way("undoa", (entry.get("id"), id));
    }
    commit(client, id).await.context("an undo")
}

async fn pack(client: &mut Client) -> Result<Value, ClientError> {
    client.call("pack", (u32::MAX, true)).await
}

const fn objects_max(nodes: &Nodes) -> usize {
    nodes.limit / 2 / TRANSACTION_OBJECT_BYTES
}

async fn most_new_objects(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    store_all(&mut client, objects_max(nodes), Tid::ZERO, SMALL)
        .await
        .map(drop)
}

/// Each transaction meets the caches that the earlier ones have filled.
async fn most_changed_objects(nodes: &mut Nodes) -> Result<()> {
    let count = objects_max(nodes);
    let mut client = connect(nodes).await?;
    let before = store_all(&mut client, 1, Tid::ZERO, SMALL).await?;
    let mut idle = Vec::new();
    for _ in 0..100 {
        idle.push(connect(nodes).await?);
    }
    let restore = |client: &mut Client, oid, id| {
        client.one_way("restorea", (oid, Tid::ZERO, SMALL, Value::None, id));
    };
    let tid = change_all(&mut client, count, restore).await?;
    client.call("getInvalidations", (before,)).await?;
    for method in ["checkCurrentSerialInTransaction", "deleteObject"] {
        let call = |client: &mut Client, oid, id| client.one_way(method, (oid, tid, id));
        change_all(&mut client, count, call).await.context(method)?;
    }
    // An undone object counts twice.
    let refusal = undo(&mut client, 0, 1).await.err().context("no refusal")?;
    let refusal = format!("{refusal:#}");
    ensure!(refusal.contains("memory limit allows no"), "{refusal}");
    change_all(&mut client, count / 2, restore).await?;
    undo(&mut client, 0, 1).await?;
    nodes.run_jobs().await?;
    pack(&mut connect(nodes).await?).await?;
    Ok(())
}

async fn inflating_records(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    let mut serial = Tid::ZERO;
    let bytes = INFLATED_BYTES_MAX - MIB;
    let string = [&b"\x8e"[..], &(bytes as u64).to_le_bytes()].concat();
    // These are a string, a line, marks and values.
    for (start, fill, end) in [
        (&string[..], b'x', "."),
        (b"V", b'x', "\n."),
        (b"", b'(', "N."),
        (b"", b'N', "."),
    ] {
        let mut encoder = ZlibEncoder::new(b".z".to_vec(), Compression::fast());
        encoder.write_all(&[CLASS, start].concat())?;
        let part = vec![fill; MIB];
        (0..bytes / MIB).try_for_each(|_| encoder.write_all(&part))?;
        encoder.write_all(end.as_bytes())?;
        serial = store_all(&mut client, 1, serial, &encoder.finish()?).await?;
        let packed = pack(&mut client).await;
        ensure!(packed.is_ok() || start != string, "{packed:?}");
        allow(packed, "of class app.Page")?;
    }
    let dry_run = client.call("pack_days", (0_u32, true, false)).await;
    allow(dry_run, "raise the memory limit")
}

fn most_values() -> Value {
    Value::List(vec![Value::None; ELEMENTS_MAX - KIB])
}

/// Accepts any reply, or a closed connection whose cause the node logs.
fn is_answered(nodes: &Nodes, method: &str, result: Result<Value, ClientError>) -> Result<()> {
    match result {
        Ok(_) | Err(ClientError::Server(_)) => Ok(()),
        Err(error) => {
            let cause = format!("closing the connection: {method}");
            ensure!(
                nodes.cluster.node(PRIMARY).log().contains(&cause),
                "{method}: {error}"
            );
            Ok(())
        }
    }
}

async fn largest_ids(nodes: &mut Nodes) -> Result<()> {
    let mut clients = Vec::new();
    for _ in 0..nodes.limit / (4 * MIB) {
        let mut client = connect(nodes).await?;
        let begun = client.call("tpc_begin", (most_values(),)).await;
        is_answered(nodes, "tpc_begin", begun)?;
        clients.push(client);
    }
    Ok(())
}

async fn largest_arguments(nodes: &mut Nodes) -> Result<()> {
    let longest = Value::from(Bytes::from(vec![b'x'; nodes.limit / 4 - KIB]));
    for argument in [most_values(), longest] {
        for method in methods() {
            let result = connect(nodes).await?.call(method, (&argument,)).await;
            is_answered(nodes, method, result)?;
        }
    }
    Ok(())
}

async fn largest_record(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    let bytes = nodes.limit / 4 - KIB;
    let first = store_all(&mut client, 2, Tid::ZERO, &record(bytes, 1)).await?;
    store_all(&mut client, 2, first, &record(bytes, 2)).await?;
    let last = store_all(&mut client, 1, first, &record(bytes, 3)).await;
    let last = last.context("a conflict")?;
    client.load(Oid::ROOT).await?;
    client.call("loadSerial", (Oid::ROOT, first)).await?;
    client.call("record_iternext", (Value::None,)).await?;
    client.call("getInvalidations", (first,)).await?;
    let iterator = client.call("iterator_start", (last, last)).await?;
    client.call("iterator_next", (&iterator,)).await?;
    let records = client
        .call("iterator_record_start", (iterator, last))
        .await?;
    client.call("iterator_record_next", (records,)).await?;
    undo(&mut client, 0, 2).await?;
    nodes.run_jobs().await?;
    let mut client = connect(nodes).await?;
    pack(&mut client).await?;
    let serial = client.last_transaction().await?;
    let memoized = [CLASS, b"N", &vec![0x94; bytes], b"."].concat();
    store_all(&mut client, 1, serial, &memoized).await?;
    allow(pack(&mut client).await, "raise the memory limit")
}

/// Conflicts on `count` objects that have the largest total size, in a commit and in an undo.
async fn conflicts(nodes: &mut Nodes, count: usize) -> Result<()> {
    let mut client = connect(nodes).await?;
    let data = |fill| record(CONFLICT_BYTES_MAX / count - 32, fill);
    let first = store_all(&mut client, count, Tid::ZERO, &data(1)).await?;
    store_all(&mut client, count, first, SMALL).await?;
    store_all(&mut client, count, first, &data(2)).await?;
    undo(&mut client, 1, 1).await.map(drop)
}

async fn largest_metadata(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    let values = Value::List(vec![Value::None; METADATA_BYTES_MAX - KIB]);
    let extension = Value::dict([("values", values)]);
    let text = vec![b'x'; METADATA_BYTES_MAX];
    let mut serial = Tid::ZERO;
    for text in [&text[..], &[]] {
        for id in 0..128 {
            client.one_way("tpc_begin", (id, text, text, &extension, Value::None, " "));
            client.store(id, (Oid::ROOT, serial, SMALL));
            serial = commit(&mut client, id).await?;
        }
        let history = client.call("history", (Oid::ROOT, u32::MAX)).await;
        allow(history, "ask for at most")?;
        for method in ["undoLog", "undoInfo"] {
            let log = client.call(method, (0_u32, u32::MAX)).await;
            allow(log, "ask for at most")?;
        }
    }
    let mut iterators = Vec::new();
    for _ in 0..ITERATORS_MAX {
        iterators.push(
            client
                .call("iterator_start", (Value::None, Value::None))
                .await?,
        );
    }
    for iterator in iterators.iter().step_by(8) {
        client.call("iterator_next", (iterator,)).await?;
    }
    client.call("iterator_gc", (iterators,)).await?;
    Ok(())
}

async fn most_undos(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    let mut replies = Vec::new();
    for oid in (0..UNDOS_MAX as u64).map(Oid) {
        let id = client.begin();
        client.store(id, (oid, Tid::ZERO, SMALL));
        replies.extend(["vote", "tpc_finish"].map(|method| client.request(method, (id,))));
    }
    for reply in replies {
        client.reply(reply).await?;
    }
    undo(&mut client, 0, UNDOS_MAX).await.map(drop)
}

async fn large_blob(nodes: &mut Nodes) -> Result<()> {
    let mut client = connect(nodes).await?;
    let bytes = (nodes.limit + MIB) as u64;
    let id = client.begin();
    let blob = (Oid::ROOT, Tid::ZERO, &b"cZODB.blob\nBlob\n.N."[..]);
    client
        .store_blob(id, blob, io::repeat(7).take(bytes))
        .await?;
    let tid = commit(&mut client, id).await?;
    ensure!(client.load_blob(Oid::ROOT, tid, io::sink()).await? == bytes);
    client.call("check_blob", (Oid::ROOT, tid, true)).await?;
    let delete = |client: &mut Client, oid, id| client.one_way("deleteObject", (oid, tid, id));
    change_all(&mut client, 1, delete).await?;
    undo(&mut client, 0, 1).await?;
    nodes.run_jobs().await
}
