//! etcd's rows.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use prost::Message;
use standby_etcd::limits::{
    AUTH_NAME_BYTES_MAX, AUTH_REQUEST_BYTES_MAX, GRPC_OVERHEAD_BYTES, MAX_REQUEST_BYTES,
    MAX_TXN_OPS, MEMORY_REQUEST_DIVISOR,
};
use standby_etcd::pb::authpb::{Permission, UserAddOptions, permission};
use standby_etcd::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use standby_etcd::pb::etcdserverpb::{self as pb, request_op, watch_request};
use standby_testkit::http;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::grpc::{self, Client};
use super::{KIB, MIB, Nodes, PRIMARY, Row, STANDBY};
use crate::TIMEOUT;

/// The methods whose memory depends only on their request, or on one key. The first row covers them.
pub const STATELESS: &str = "LeaseKeepAlive MemberAdd MemberRemove MemberUpdate MemberList MemberPromote \
    Alarm Status MoveLeader Downgrade AuthEnable AuthDisable AuthStatus Authenticate UserChangePassword \
    Lock Unlock Campaign Proclaim Leader Observe Resign";

const ALL_KEYS: &str = "Range RangeStream Put DeleteRange Txn Compact Watch LeaseRevoke LeaseTimeToLive \
    Defragment Hash HashKV Snapshot";

pub const ROWS: &[Row] = &[
    Row {
        name: "each field of each request",
        methods: "",
        flags: &[],
        is_quick: true,
        run: |nodes| Box::pin(largest_fields(nodes, false)),
    },
    Row {
        name: "each field of each request, with gzip",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_fields(nodes, true)),
    },
    Row {
        name: "JSON requests",
        methods: "",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_json(nodes)),
    },
    Row {
        name: "nested operations",
        methods: "Txn",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(most_nested_operations(nodes)),
    },
    Row {
        name: "the highest --max-txn-ops",
        methods: "Txn",
        flags: &["--max-txn-ops=1000000"],
        is_quick: false,
        run: |nodes| Box::pin(most_operations(nodes)),
    },
    Row {
        name: "the highest --max-request-bytes",
        methods: ALL_KEYS,
        flags: &["--max-request-bytes=16Mi"],
        is_quick: false,
        run: |nodes| Box::pin(largest_request(nodes)),
    },
    Row {
        name: "the largest values",
        methods: ALL_KEYS,
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(keys(nodes, 8, MAX_REQUEST_BYTES - KIB, 0)),
    },
    Row {
        name: "the longest keys",
        methods: ALL_KEYS,
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(keys(nodes, MAX_REQUEST_BYTES - KIB, 0, LEASE)),
    },
    Row {
        name: "the most keys",
        methods: ALL_KEYS,
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(keys(nodes, 8, 0, 0)),
    },
    Row {
        name: "the most keys of one lease",
        methods: ALL_KEYS,
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(keys(nodes, 8, 0, LEASE)),
    },
    Row {
        name: "the most leases",
        methods: "LeaseGrant LeaseLeases",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(most_leases(nodes)),
    },
    Row {
        name: "users who share the largest role",
        methods: "UserAdd UserGet UserList UserDelete UserGrantRole UserRevokeRole RoleAdd RoleGet \
            RoleList RoleDelete RoleGrantPermission RoleRevokePermission",
        flags: &[],
        is_quick: false,
        run: |nodes| Box::pin(largest_role(nodes)),
    },
];

const LEASE: i64 = 1;
/// As a key and as a range end, this selects all keys.
const ALL: Bytes = Bytes::from_static(&[0]);
const NO_SPACE: &str = "database space exceeded";
/// gRPC's own limit, which applies to the services without one.
const MESSAGE_BYTES_MAX: usize = 4 * MIB;

async fn largest_fields(nodes: &mut Nodes, uses_gzip: bool) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let client = if uses_gzip {
        client.with_gzip()
    } else {
        client
    };
    let mut serial = 0;
    for method in grpc::methods() {
        for limit in [
            AUTH_REQUEST_BYTES_MAX,
            MAX_REQUEST_BYTES,
            MAX_REQUEST_BYTES + GRPC_OVERHEAD_BYTES,
            MESSAGE_BYTES_MAX,
        ] {
            for largest in grpc::largest(&method.input(), limit - 100, &mut serial) {
                // Each thread of the node may decode a list at the same time.
                let copies = if largest.is_list { 4 } else { 1 };
                let calls =
                    (0..copies).map(|_| client.attempt(method.name(), largest.request.clone()));
                let answered = try_join_all(calls).await;
                answered.with_context(|| format!("{limit} bytes in {}", largest.field))?;
            }
        }
    }
    Ok(())
}

/// Sends a request to the JSON gateway, which must succeed or say why not.
async fn post(nodes: &Nodes, path: &str, body: &str) -> Result<()> {
    let request = http::request(&format!("POST /v3/{path}"), "", body);
    let response = http::send(TcpStream::connect(nodes.address()).await?, &request).await;
    let response = response.with_context(|| path.to_owned())?;
    let is_answered = response.starts_with("HTTP/1.1 200") || response.contains(r#""message":"#);
    ensure!(is_answered, "{path}: {response:.200}");
    Ok(())
}

async fn largest_json(nodes: &mut Nodes) -> Result<()> {
    let bytes = 2 * (MAX_REQUEST_BYTES + GRPC_OVERHEAD_BYTES) - KIB;
    let list = |name, element: &str| {
        let elements = format!("{element},").repeat(bytes / (element.len() + 1));
        format!(r#"{{"{name}":[{elements}{element}]}}"#)
    };
    let value = "AAAA".repeat((MAX_REQUEST_BYTES - KIB) / 3);
    let nested = format!(r#"{{"x":{}{}}}"#, "[".repeat(9_999), "]".repeat(9_999));
    for (path, body) in [
        ("kv/put", format!(r#"{{"key":"AAAA","value":"{value}"}}"#)),
        ("kv/put", nested),
        ("kv/put", list("unknown", "0")),
        ("kv/txn", list("compare", "{}")),
        ("kv/txn", list("success", r#"{"request_txn":{}}"#)),
        ("cluster/member/add", list("peerURLs", r#""""#)),
    ] {
        try_join_all((0..4).map(|_| post(nodes, path, &body))).await?;
    }
    Ok(())
}

pub fn txn(requests: impl IntoIterator<Item = request_op::Request>) -> pb::TxnRequest {
    let op = |request| pb::RequestOp {
        request: Some(request),
    };
    pb::TxnRequest {
        success: requests.into_iter().map(op).collect(),
        ..pb::TxnRequest::default()
    }
}

fn put(number: usize, key_bytes: usize, value_bytes: usize, lease: i64) -> request_op::Request {
    let mut key = vec![b'k'; key_bytes];
    key[..8].copy_from_slice(&(number as u64).to_be_bytes());
    request_op::Request::RequestPut(pb::PutRequest {
        key: key.into(),
        value: vec![7; value_bytes].into(),
        lease,
        ..pb::PutRequest::default()
    })
}

/// The standby applies many of these small entries at once.
async fn most_nested_operations(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let nest = |inner: request_op::Request, count| {
        request_op::Request::RequestTxn(txn(vec![inner; count]))
    };
    // Each level may have the operations that the levels around it leave.
    let empty = request_op::Request::RequestTxn(txn([]));
    let block = nest(nest(empty, 30), 32);
    let mut requests = vec![block; nodes.limit / (8 * KIB) / KIB];
    requests.push(put(0, 8, 0, 0));
    nodes.cluster.kill(STANDBY)?;
    nodes.cluster.go_alone(PRIMARY).await?;
    nodes.cluster.wait_serving(PRIMARY).await?;
    for _ in 0..100 {
        client.call("Txn", txn(requests.clone())).await?;
    }
    nodes.launch(STANDBY).await?;
    nodes.cluster.pair_with(STANDBY).await?;
    nodes.cluster.wait_serving(PRIMARY).await?;
    try_join_all((0..100).map(|_| client.attempt("Txn", txn(requests.clone())))).await?;
    Ok(())
}

async fn most_operations(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let allowed = nodes.limit / (2 * KIB);
    let puts = (0..allowed.min(MAX_REQUEST_BYTES / 16)).map(|number| put(number, 8, 0, 0));
    client.call("Txn", txn(puts)).await?;
    for count in [allowed, MAX_REQUEST_BYTES / 4 - KIB] {
        let empty = request_op::Request::RequestTxn(txn([]));
        let requests = std::iter::repeat_n(empty, count - 1).chain([put(0, 8, 0, 0)]);
        client.attempt("Txn", txn(requests)).await?;
    }
    Ok(())
}

async fn largest_request(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    for _ in 0..4 {
        let request = txn([put(0, 8, 16 * MIB - KIB, 0)]);
        client.attempt("Txn", request).await?;
    }
    let fitting = nodes.limit / usize::try_from(MEMORY_REQUEST_DIVISOR)?;
    keys(nodes, 8, fitting.min(16 * MIB) - KIB, 0).await
}

/// Sends `requests`, some at once, until they end or one is refused with `refusal`.
async fn fill<M: Message + 'static>(
    client: &Client,
    (method, refusal): (&str, &str),
    together: usize,
    requests: impl Iterator<Item = M>,
) -> Result<()> {
    let calls = stream::iter(requests).map(|request| client.attempt(method, request));
    let mut calls = calls.buffer_unordered(together);
    while let Some(answer) = calls.next().await {
        if let Some(reason) = answer? {
            ensure!(reason.contains(refusal), "{method}: {reason}");
            break;
        }
    }
    Ok(())
}

/// Writes keys until they fill their share of the memory or exceed the limit, and then uses all at once.
async fn keys(nodes: &mut Nodes, key_bytes: usize, value_bytes: usize, lease: i64) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let grant = pb::LeaseGrantRequest {
        ttl: 3_600,
        id: LEASE,
    };
    client.call("LeaseGrant", grant).await?;
    let bytes = key_bytes + value_bytes;
    let each = (MAX_REQUEST_BYTES / bytes).clamp(1, MAX_TXN_OPS);
    let batches = (0..nodes.limit / bytes).step_by(each).map(|first| {
        txn((first..first + each).map(|number| put(number, key_bytes, value_bytes, lease)))
    });
    fill(&client, ("Txn", NO_SPACE), each.min(8), batches).await?;
    read_all_keys(nodes, &client).await?;
    nodes.run_jobs().await?;
    delete_all_keys(nodes, &client).await
}

async fn read_all_keys(nodes: &Nodes, client: &Client) -> Result<()> {
    let all = pb::RangeRequest {
        key: ALL,
        range_end: ALL,
        ..pb::RangeRequest::default()
    };
    client.call("Range", all.clone()).await?;
    client.call("RangeStream", all.clone()).await?;
    // Some of these sizes are just below what the memory allows.
    for limit in (0..20).map(|power| 1 << power) {
        let sorted = pb::RangeRequest {
            limit,
            sort_order: SortOrder::Descend.into(),
            sort_target: SortTarget::Mod.into(),
            ..all.clone()
        };
        if client.with_gzip().attempt("Range", sorted).await?.is_some() {
            break;
        }
    }
    let first = request_op::Request::RequestRange(pb::RangeRequest { limit: 1, ..all });
    let reads = vec![first; MAX_TXN_OPS - 1];
    let writing = reads.iter().cloned().chain([put(usize::MAX, 8, 0, 0)]);
    client.attempt("Txn", txn(writing)).await?;
    let ttl = pb::LeaseTimeToLiveRequest {
        id: LEASE,
        keys: true,
    };
    client.attempt("LeaseTimeToLive", ttl).await?;
    post(nodes, "lease/timetolive", r#"{"ID":1,"keys":true}"#).await?;
    let sorted = r#"{"key":"AA==","range_end":"AA==","sort_target":"VALUE"}"#;
    post(nodes, "kv/range", sorted).await?;
    for method in ["Hash", "HashKV", "Snapshot", "Defragment"] {
        client.call(method, ()).await?;
    }
    let usage = http::get(&nodes.address(), "/standby/usage").await?;
    ensure!(usage.contains(r#""result""#), "{usage:.200}");
    Ok(())
}

async fn delete_all_keys(nodes: &Nodes, client: &Client) -> Result<()> {
    let create = pb::WatchCreateRequest {
        key: ALL,
        range_end: ALL,
        start_revision: 1,
        prev_kv: true,
        ..pb::WatchCreateRequest::default()
    };
    let watch = pb::WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create)),
    };
    let mut events = client.open::<pb::WatchResponse>("Watch", watch).await?;
    let delete = |prev_kv| pb::DeleteRangeRequest {
        key: ALL,
        range_end: ALL,
        prev_kv,
    };
    let returning = r#"{"key":"AA==","range_end":"AA==","prev_kv":true}"#;
    post(nodes, "kv/deleterange", returning).await?;
    client.attempt("DeleteRange", delete(true)).await?;
    client
        .call("LeaseRevoke", pb::LeaseRevokeRequest { id: LEASE })
        .await?;
    let mut deleted = client
        .open::<pb::DeleteRangeResponse>("DeleteRange", delete(false))
        .await?;
    let header = deleted
        .message()
        .await?
        .and_then(|response| response.header);
    let revision = header.context("no header")?.revision;
    loop {
        let response = timeout(TIMEOUT, events.message())
            .await??
            .context("the watch ended")?;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        if response.canceled || last.is_some_and(|kv| kv.mod_revision == revision) {
            break;
        }
    }
    let compact = pb::CompactionRequest {
        revision,
        physical: true,
    };
    client.attempt("Compact", compact).await.map(drop)
}

async fn most_leases(nodes: &mut Nodes) -> Result<()> {
    let client = Client::connect(nodes).await?;
    let grants = (1..).map(|id| pb::LeaseGrantRequest { ttl: 3_600, id });
    fill(&client, ("LeaseGrant", NO_SPACE), 64, grants).await?;
    client.call("LeaseLeases", ()).await?;
    post(nodes, "lease/leases", "{}").await?;
    client.call("Snapshot", ()).await?;
    nodes.run_jobs().await
}

async fn largest_role(nodes: &mut Nodes) -> Result<()> {
    const USERS: usize = 100;
    let client = Client::connect(nodes).await?;
    let role = || "shared".to_owned();
    let user = |number: usize| format!("{number:0AUTH_NAME_BYTES_MAX$}");
    let key = |number: usize| Bytes::from(format!("{number:x<0$}", AUTH_REQUEST_BYTES_MAX - 100));
    client
        .call("RoleAdd", pb::AuthRoleAddRequest { name: role() })
        .await?;
    for number in 0..USERS {
        let add = pb::AuthUserAddRequest {
            name: user(number),
            options: Some(UserAddOptions { no_password: true }),
            ..pb::AuthUserAddRequest::default()
        };
        client.call("UserAdd", add).await?;
        let grant = pb::AuthUserGrantRoleRequest {
            user: user(number),
            role: role(),
        };
        client.call("UserGrantRole", grant).await?;
    }
    let grants = (0..).map(|number| pb::AuthRoleGrantPermissionRequest {
        name: role(),
        perm: Some(Permission {
            perm_type: permission::Type::Readwrite.into(),
            key: key(number),
            range_end: Bytes::new(),
        }),
    });
    fill(
        &client,
        ("RoleGrantPermission", "share of the memory limit"),
        4,
        grants,
    )
    .await?;
    client
        .call("RoleGet", pb::AuthRoleGetRequest { role: role() })
        .await?;
    client
        .call("UserGet", pb::AuthUserGetRequest { name: user(0) })
        .await?;
    for method in ["UserList", "RoleList", "Snapshot"] {
        client.call(method, ()).await?;
    }
    nodes.run_jobs().await?;
    let revoke = pb::AuthRoleRevokePermissionRequest {
        role: role(),
        key: key(0),
        range_end: Bytes::new(),
    };
    client.call("RoleRevokePermission", revoke).await?;
    let revoke = pb::AuthUserRevokeRoleRequest {
        name: user(0),
        role: role(),
    };
    client.call("UserRevokeRole", revoke).await?;
    client
        .call("UserDelete", pb::AuthUserDeleteRequest { name: user(1) })
        .await?;
    client
        .call("RoleDelete", pb::AuthRoleDeleteRequest { role: role() })
        .await
}
