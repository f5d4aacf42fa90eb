//! etcd's rows for calls that wait. Each puts many calls into one state, at an ordinary size and at their
//! largest. Meanwhile, a bystander must be able to list, to resume a watch and to write.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use prost::Message as _;
use prost_reflect::MethodDescriptor;
use standby_etcd::limits::{INLINE_READ_KEYS, MAX_REQUEST_BYTES, MAX_TXN_OPS, QUEUE_RECHECK_MS};
use standby_etcd::pb::etcdserverpb::{self as pb, request_op, watch_request};
use standby_etcd::pb::v3lockpb::LockRequest;
use standby_testkit::http;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::grpc::{self, Client, Encoded};
use super::{KIB, MIB, Nodes, POLLING, PRIMARY, Row, STANDBY};
use crate::TIMEOUT;

pub const ROWS: &[Row] = &[
    Row {
        name: "waiting in a long queue",
        methods: "",
        flags: &[],
        is_quick: true,
        run: |nodes| Box::pin(in_a_long_queue(nodes)),
    },
    Row {
        name: "waiting for a large leader during a compaction",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(during_a_compaction(nodes)),
    },
    Row {
        name: "waiting for a lock or a leader",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_each_field(nodes, is_queued, false)),
    },
    Row {
        name: "waiting for the next request",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| {
            Box::pin(with_each_field(
                nodes,
                MethodDescriptor::is_client_streaming,
                false,
            ))
        },
    },
    Row {
        name: "waiting for the standby",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_each_field(nodes, |_| true, true)),
    },
];

/// The middle one is about the longest name that a lock can have, because joining it takes five copies.
const FIELD_BYTES: [usize; 3] = [100, MAX_REQUEST_BYTES / 6, MAX_REQUEST_BYTES - KIB];
/// A value of this size is read in a turn.
const LARGE_VALUE_BYTES: usize = 100 * KIB;
/// All keys of the waiting calls precede this one.
const BYSTANDER_KEY: Bytes = Bytes::from_static(b"z");

fn is_queued(method: &MethodDescriptor) -> bool {
    matches!(method.name(), "Lock" | "Campaign" | "Observe")
}

fn put(key: impl Into<Bytes>, value_bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: vec![7; value_bytes].into(),
        ..pb::PutRequest::default()
    }
}

/// Writes the bystander's key, and returns its revision.
async fn write(nodes: &Nodes) -> Result<i64> {
    let client = Client::connect(nodes).await?;
    let request = put(BYSTANDER_KEY, LARGE_VALUE_BYTES);
    let mut responses = client.open::<pb::PutResponse>("Put", request).await?;
    let header = responses.message().await?.and_then(|put| put.header);
    Ok(header.context("no header")?.revision)
}

/// Lists the bystander's key, and resumes a watch at the `revision` that wrote it.
async fn read(nodes: &Nodes, revision: i64) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let range = pb::RangeRequest {
        key: BYSTANDER_KEY,
        range_end: Bytes::from_static(&[0]),
        serializable: true,
        ..pb::RangeRequest::default()
    };
    client.call("Range", range).await?;
    let create = pb::WatchCreateRequest {
        key: BYSTANDER_KEY,
        start_revision: revision,
        ..pb::WatchCreateRequest::default()
    };
    let watch = pb::WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
    };
    let mut responses = client.open::<pb::WatchResponse>("Watch", watch).await?;
    loop {
        let response = timeout(TIMEOUT, responses.message()).await??;
        let response = response.context("the watch ended")?;
        ensure!(!response.canceled, "{}", response.cancel_reason);
        if !response.events.is_empty() {
            return Ok(());
        }
    }
}

async fn compact(client: &Client, revision: i64) -> Result<()> {
    let physical = true;
    let request = pb::CompactionRequest { revision, physical };
    client.call("Compact", request).await
}

async fn metric(nodes: &Nodes, name: &str) -> Result<usize> {
    let metrics = http::get(&nodes.cluster.node(PRIMARY).probe_address(), "/metrics").await?;
    let value = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
    let found = metrics.lines().find_map(value);
    found.with_context(|| format!("there is no metric {name}"))
}

/// Starts up to `count` calls, until one is answered or refused. Each follows the arrival of the one before,
/// because a node refuses a burst while it arrives.
async fn pile_up(
    nodes: &Nodes,
    method: &MethodDescriptor,
    request: &Encoded,
    count: usize,
) -> Result<JoinSet<Result<()>>> {
    const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
    let client = Client::connect(nodes).await?;
    let mut calls = JoinSet::new();
    let before = metric(nodes, RECEIVED).await?;
    for started in 1..=count {
        calls.spawn(client.clone().keep_open(method.clone(), request.clone()));
        let has_arrived = async || {
            let received = metric(nodes, RECEIVED).await? - before;
            let has_ended = calls.try_join_next().is_some();
            Ok((has_ended || received >= started * request.encoded_len()).then_some(has_ended))
        };
        if POLLING.find("the request", has_arrived).await? {
            break;
        }
    }
    Ok(calls)
}

/// Makes more calls of each kind wait in the queue `q` than there are turns, and returns once all do.
async fn fill_queue(nodes: &Nodes) -> Result<Vec<JoinSet<Result<()>>>> {
    // The name is the first field of all three requests.
    let name = "q".into();
    let request = Encoded::of(&LockRequest { name, lease: 0 });
    let count = std::thread::available_parallelism()?.get() + 2;
    let mut calls = Vec::new();
    for method in grpc::methods().filter(is_queued) {
        calls.push(pile_up(nodes, &method, &request, count).await?);
    }
    let are_waiting = async || {
        let watchers = metric(nodes, "etcd_debugging_mvcc_watcher_total").await?;
        Ok((watchers >= calls.len() * count).then_some(()))
    };
    POLLING.find("all waiters", are_waiting).await?;
    Ok(calls)
}

async fn in_a_long_queue(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    for first in (0..=INLINE_READ_KEYS).step_by(MAX_TXN_OPS) {
        let puts = (first..first + MAX_TXN_OPS).map(|number| put(format!("q/x{number}"), 0));
        let txn = super::etcd::txn(puts.map(request_op::Request::RequestPut));
        client.call("Txn", txn).await?;
    }
    let _calls = fill_queue(nodes).await?;
    read(nodes, write(nodes).await?).await
}

async fn during_a_compaction(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    client.call("Put", put("q/x", LARGE_VALUE_BYTES)).await?;
    let _calls = fill_queue(nodes).await?;
    compact(&client, write(nodes).await?).await?;
    // The calls notice the compaction at their next check.
    sleep(Duration::from_millis(QUEUE_RECHECK_MS) + Duration::from_secs(1)).await;
    read(nodes, write(nodes).await?).await
}

/// Makes the `wanted` methods wait, with each of their strings at each size.
async fn with_each_field(
    nodes: &mut Nodes,
    wanted: fn(&MethodDescriptor) -> bool,
    pauses_standby: bool,
) -> Result<()> {
    let mut serial = 0;
    for method in grpc::methods().filter(wanted) {
        for bytes in FIELD_BYTES {
            let requests = grpc::largest(&method.input(), bytes, &mut serial);
            for largest in requests.iter().filter(|largest| !largest.is_list) {
                let outcome = wait_with(nodes, &method, &largest.request, pauses_standby).await;
                let (name, field) = (method.name(), &largest.field);
                outcome.with_context(|| format!("{name} with {bytes} bytes in {field}"))?;
            }
        }
    }
    Ok(())
}

async fn wait_with(
    nodes: &mut Nodes,
    method: &MethodDescriptor,
    request: &Encoded,
    pauses_standby: bool,
) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let revision = write(nodes).await?;
    // This call takes the lock that the others wait for.
    client.attempt(method.name(), request.clone()).await?;
    if pauses_standby {
        nodes.cluster.pause(STANDBY)?;
    }
    let calls = pile_up(nodes, method, request, nodes.limit / MIB).await?;
    read(nodes, revision).await.context("the bystander")?;
    if pauses_standby {
        nodes.cluster.resume(STANDBY)?;
        // A long pause ends its control session.
        nodes.cluster.attach(STANDBY).await?;
        nodes.cluster.wait_serving(PRIMARY).await?;
    } else {
        write(nodes).await.context("the bystander")?;
    }
    drop(calls);
    // The keys of the calls must not add up to the keys' share of the memory.
    let delete = pb::DeleteRangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        prev_kv: false,
    };
    let mut deleted = client
        .open::<pb::DeleteRangeResponse>("DeleteRange", delete)
        .await?;
    let header = deleted.message().await?.and_then(|deleted| deleted.header);
    compact(&client, header.context("no header")?.revision).await
}
