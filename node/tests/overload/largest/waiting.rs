//! etcd's rows for calls that wait. Each puts many calls into one state, at an ordinary size and at their
//! largest. Meanwhile, a bystander must be able to list, to resume a watch and to write.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use etcd_client::{ConnectOptions, GetOptions, Permission, WatchOptions};
use prost::Message as _;
use prost_reflect::MethodDescriptor;
use standby_etcd::limits::{INLINE_READ_KEYS, MAX_REQUEST_BYTES, MAX_TXN_OPS, QUEUE_RECHECK_MS};
use standby_etcd::pb::etcdserverpb::{self as pb, request_op, watch_request};
use standby_etcd::pb::v3lockpb::LockRequest;
use standby_testkit::http;
use standby_testkit::overload::{Crowd, Pace, Script};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::grpc::{self, Client, Encoded};
use super::{BYSTANDER_TIMEOUT, KIB, MIB, Nodes, POLLING, PRIMARY, Row, STANDBY};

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
    Row {
        name: "waiting for the standby to return values",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(to_return_values(nodes)),
    },
    Row {
        name: "waiting after a large leader",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(after_a_large_leader(nodes)),
    },
    Row {
        name: "waiting for the end of a JSON request",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(for_the_end_of_json(nodes)),
    },
    Row {
        name: "waiting for a new primary",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(for_a_new_primary(nodes)),
    },
    Row {
        name: "waiting for a revision",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(for_a_revision(nodes)),
    },
    Row {
        name: "waiting for a tenant's quota",
        methods: "",
        flags: &[
            "--tenant-quota-bytes=4Mi",
            "--auto-compaction-retention=5m",
            "--bcrypt-cost=4",
        ],
        is_quick: false,
        run: |nodes| Box::pin(for_a_quota(nodes)),
    },
    Row {
        name: "waiting for a client that reads no history",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(with_unread_history(nodes)),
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
    let written = client.open::<pb::PutResponse>("Put", request);
    let mut responses = timeout(BYSTANDER_TIMEOUT, written).await??;
    let header = responses.message().await?.and_then(|put| put.header);
    Ok(header.context("no header")?.revision)
}

/// Lists the bystander's key, and resumes a watch at the `revision` that wrote it.
async fn read(nodes: &Nodes, revision: i64) -> Result<()> {
    read_at(&nodes.address(), revision).await
}

async fn read_at(address: &str, revision: i64) -> Result<()> {
    let read = timeout(BYSTANDER_TIMEOUT, list_and_resume(address, revision));
    read.await.context("the bystander's reads")?
}

async fn list_and_resume(address: &str, revision: i64) -> Result<()> {
    let client = Client::connect_to(address).await?;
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
        let response = responses.message().await?.context("the watch ended")?;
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

async fn metric(nodes: &Nodes, at: usize, name: &str) -> Result<usize> {
    let metrics = http::get(&nodes.cluster.node(at).probe_address(), "/metrics").await?;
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
    let client = Client::connect(nodes).await?;
    pile_up_at(nodes, (PRIMARY, &client), method, request, count).await
}

async fn pile_up_at(
    nodes: &Nodes,
    (at, client): (usize, &Client),
    method: &MethodDescriptor,
    request: &Encoded,
    count: usize,
) -> Result<JoinSet<Result<()>>> {
    const RECEIVED: &str = "etcd_network_client_grpc_received_bytes_total";
    let mut calls = JoinSet::new();
    let before = metric(nodes, at, RECEIVED).await?;
    for started in 1..=count {
        calls.spawn(client.clone().keep_open(method.clone(), request.clone()));
        let has_arrived = async || {
            let received = metric(nodes, at, RECEIVED).await? - before;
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
        let watchers = metric(nodes, PRIMARY, "etcd_debugging_mvcc_watcher_total").await?;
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
        nodes.resume(STANDBY).await?;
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

fn method(name: &str) -> Result<MethodDescriptor> {
    let found = grpc::methods().find(|method| method.name() == name);
    found.with_context(|| format!("there is no method {name}"))
}

/// The requests are small, and each response would be large.
async fn to_return_values(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    client.call("Put", put("k", MIB)).await?;
    let revision = write(nodes).await?;
    let returning = Encoded::of(&pb::PutRequest {
        prev_kv: true,
        ..put("k", 1)
    });
    nodes.cluster.pause(STANDBY)?;
    let mut calls = Vec::new();
    for _ in 0..nodes.limit / MIB {
        calls.push(pile_up(nodes, &method("Put")?, &returning, 1).await?);
    }
    read(nodes, revision).await?;
    nodes.resume(STANDBY).await?;
    write(nodes).await.map(drop)
}

/// Each observer has read a leader of the largest size, and waits for the next.
async fn after_a_large_leader(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let bytes = MAX_REQUEST_BYTES - KIB;
    client.call("Put", put("q/x", bytes)).await?;
    let mut observers = Vec::new();
    for _ in 0..nodes.limit / bytes {
        let name = "q".into();
        let request = LockRequest { name, lease: 0 };
        let mut leaders = client.open::<()>("Observe", request).await?;
        leaders.message().await?.context("no leader")?;
        observers.push(leaders);
    }
    read(nodes, write(nodes).await?).await
}

/// Each request has a complete value, but lacks the last byte of its body.
async fn for_the_end_of_json(nodes: &mut Nodes) -> Result<()> {
    const KEY_BYTES: usize = 3 * MIB;
    let body = format!(r#"{{"key":"{}"}} "#, "A".repeat(KEY_BYTES));
    let request = http::request("POST /v3/kv/range", "", &body);
    let mut sockets = Vec::new();
    for _ in 0..2 * nodes.limit / KEY_BYTES {
        let mut socket = TcpStream::connect(nodes.address()).await?;
        // The node may refuse the request before it has arrived.
        let sent = socket.write_all(&request.as_bytes()[..request.len() - 1]);
        let _ = timeout(BYSTANDER_TIMEOUT, sent).await?;
        sockets.push(socket);
    }
    read(nodes, write(nodes).await?).await
}

/// The standby holds the calls of its HA port while the primary does not answer.
async fn for_a_new_primary(nodes: &mut Nodes) -> Result<()> {
    let revision = write(nodes).await?;
    nodes.catch_up().await?;
    let address = nodes.cluster.node(STANDBY).ha_address();
    let connect = async || Ok(Client::connect_to(&address).await.ok());
    let client = POLLING.find("the HA port", connect).await?;
    nodes.cluster.pause(PRIMARY)?;
    for name in ["Put", "Range", "Txn", "DeleteRange", "Campaign"] {
        let method = method(name)?;
        let requests = grpc::largest(&method.input(), MAX_REQUEST_BYTES - KIB, &mut 0);
        let largest = requests.iter().rfind(|largest| !largest.is_list);
        let request = &largest.context("no string")?.request;
        let count = nodes.limit / MIB;
        let _calls = pile_up_at(nodes, (STANDBY, &client), &method, request, count).await?;
        read_at(&address, revision).await.context(name)?;
    }
    nodes.resume(PRIMARY).await?;
    write(nodes).await.map(drop)
}

async fn for_a_revision(nodes: &mut Nodes) -> Result<()> {
    for bytes in FIELD_BYTES {
        let create = pb::WatchCreateRequest {
            key: vec![b'k'; bytes].into(),
            start_revision: i64::MAX / 2,
            ..pb::WatchCreateRequest::default()
        };
        let request = Encoded::of(&pb::WatchRequest {
            request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
        });
        let _calls = pile_up(nodes, &method("Watch")?, &request, nodes.limit / MIB).await?;
        read(nodes, write(nodes).await?).await?;
    }
    Ok(())
}

/// Enables authentication, and returns a client for each of two users with a prefix of their name.
async fn tenants(nodes: &Nodes, names: [&str; 2]) -> Result<[etcd_client::Client; 2]> {
    const PASSWORD: &str = "example";
    let mut client = nodes.cluster.client(PRIMARY).await;
    for name in names.into_iter().chain(["root"]) {
        client.user_add(name, PASSWORD, None).await?;
        client.role_add(name).await?;
        let permission = Permission::read_write(name).with_prefix();
        client.role_grant_permission(name, permission).await?;
        client.user_grant_role(name, name).await?;
    }
    client.auth_enable().await?;
    let login = |name| {
        let options = ConnectOptions::new().with_user(name, PASSWORD);
        etcd_client::Client::connect([nodes.address()], Some(options))
    };
    Ok([login(names[0]).await?, login(names[1]).await?])
}

/// A full tenant keeps overwriting a large value, so its writes are slowed.
async fn for_a_quota(nodes: &mut Nodes) -> Result<()> {
    const SLOWED: &str = r#"standby_node_refusals_total{limit="tenant_quota"}"#;
    let [noisy, mut quiet] = tenants(nodes, ["noisy", "quiet"]).await?;
    let mut calls = JoinSet::new();
    for _ in 0..nodes.limit / MIB + 16 {
        let mut client = noisy.kv_client();
        calls.spawn(async move { client.put("noisy", vec![7; MIB], None).await });
        // A write that is answered within this time has not waited.
        let _ = timeout(Duration::from_millis(100), calls.join_next()).await;
    }
    ensure!(metric(nodes, PRIMARY, SLOWED).await? > 0 && !calls.is_empty());
    let bystander = async {
        let put = quiet.put("quiet", vec![7; LARGE_VALUE_BYTES], None).await?;
        let revision = put.header().context("no header")?.revision();
        let listed = quiet.get("quiet", Some(GetOptions::new().with_prefix()));
        ensure!(listed.await?.count() == 1);
        let resumed = WatchOptions::new().with_start_revision(revision);
        let mut events = quiet.watch("quiet", Some(resumed)).await?;
        while (events.message().await?.context("the watch ended")?.events()).is_empty() {}
        Ok(())
    };
    let served = timeout(BYSTANDER_TIMEOUT, Box::pin(bystander)).await;
    served.context("the bystander")?
}

/// These are the calls of `rewind`, `history`, a mirror and `etcdctl snapshot save`.
async fn with_unread_history(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    for number in 0..8 {
        client.call("Put", put(format!("h/{number}"), MIB)).await?;
    }
    let count = nodes.limit / MIB;
    let json_watch = r#"{"create_request":{"key":"aC8=","range_end":"aDA=","start_revision":1}}"#;
    let mut crowd = Crowd::default();
    for script in [
        Script::watch("h/", 1, 1),
        Script::json("/v3/watch", json_watch),
        Script::range("h/", 0, 1),
        Script::range_stream("h/"),
        Script::json("/v3/maintenance/snapshot", "{}"),
    ] {
        crowd.add(&nodes.address(), &script, Pace::Stalled, count / 4);
    }
    sleep(Duration::from_secs(2)).await;
    read(nodes, write(nodes).await?).await
}
