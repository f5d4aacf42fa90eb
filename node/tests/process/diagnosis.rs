//! The request log, `usage` and `top`, for etcd.

mod zeo;

use std::collections::BTreeMap;
use std::time::Duration;

use etcd_client::{
    Client, Compare, CompareOp, ConnectOptions, DeleteOptions, GetOptions, Permission, Txn, TxnOp,
    WatchOptions,
};
use rand::RngExt as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use standby_diagnosis::client::{Error, Login, fetch};
use standby_diagnosis::endpoint::{Query, TOP, USAGE};
use standby_diagnosis::limits::{TOP_MAX, TOP_RUNS_MAX};
use standby_diagnosis::top::Report;
use standby_diagnosis::usage::{Size, Usage};
use standby_testkit::{LoopbackCluster, Polling};
use tempfile::NamedTempFile;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::{SMALL_SEGMENTS, catch_up, start_with};

const TIMEOUT: Duration = Duration::from_secs(30);
const JSON_LOG: &str = "--log-format=json";

async fn ask<T: DeserializeOwned>(
    (cluster, at): (&LoopbackCluster, usize),
    request: (&str, &Query),
    login: Option<(&str, &str)>,
) -> Result<T, Error> {
    let socket = TcpStream::connect(cluster.node(at).client_address()).await;
    let login = login.map(|(user, password)| Login {
        user: user.to_owned(),
        password: password.to_owned(),
    });
    let (path, query) = request;
    fetch(socket.expect("connect"), path, query, login.as_ref(), drop).await
}

fn lasting(duration: Duration) -> Query {
    Query {
        duration,
        ..Query::default()
    }
}

/// Waits for a line of a node's request log that has all `fields`.
async fn logged(cluster: &LoopbackCluster, at: usize, fields: Value) -> Value {
    let fields = fields.as_object().expect("an object");
    let matches = |line: &Value| fields.iter().all(|(name, value)| line[name] == *value);
    let found = Polling::new(TIMEOUT, 10).find("a request in the log", async || {
        let log = cluster.node(at).log();
        let mut lines = log.lines().flat_map(serde_json::from_str::<Value>);
        Ok(lines.find(|line| line["target"] == "standby::requests" && matches(line)))
    });
    let missing = |_| panic!("no line has {fields:?}: {}", cluster.node(at).log_tail());
    found.await.unwrap_or_else(missing)
}

/// Sums up by first segment what ranges and a watch return from the revision `compacted` on.
async fn listing(client: &mut Client, compacted: i64) -> BTreeMap<String, Size> {
    let all = GetOptions::new().with_all_keys();
    let current = client.get("", Some(all.clone())).await.expect("list");
    let oldest = client.get("", Some(all.with_revision(compacted))).await;
    let mut stored = oldest.expect("list").take_kvs();
    let from = WatchOptions::new().with_start_revision(compacted + 1);
    let events = client.watch("", Some(from.with_all_keys())).await;
    let mut events = events.expect("watch");
    let last = current.header().map(etcd_client::ResponseHeader::revision);
    while stored.last().map(etcd_client::KeyValue::mod_revision) != last {
        let response = events.message().await.expect("no error").expect("open");
        stored.extend(
            response
                .events()
                .iter()
                .filter_map(|event| event.kv().cloned()),
        );
    }
    let live = current.kvs().iter().map(|kv| (kv.key(), kv.mod_revision()));
    let live = live.collect::<BTreeMap<_, _>>();
    let mut sizes = BTreeMap::new();
    for kv in stored {
        let name = kv.key().split_inclusive(|byte| *byte == b'/').next();
        let name = name.expect("a key").escape_ascii().to_string();
        let size: &mut Size = sizes.entry(name).or_default();
        let bytes = (kv.key().len() + kv.value().len()) as u64;
        if live.get(kv.key()) == Some(&kv.mod_revision()) {
            size.keys += 1;
            size.live_bytes += bytes;
        } else {
            size.history_versions += 1;
            size.history_bytes += bytes;
        }
    }
    sizes
}

fn assert_equal(usage: &Usage, listing: &BTreeMap<String, Size>) {
    let groups = usage
        .groups
        .iter()
        .map(|group| (group.name.clone(), group.size));
    assert_eq!(&groups.collect::<BTreeMap<_, _>>(), listing);
    let sum = |field: fn(&Size) -> u64| listing.values().map(field).sum();
    let total = Size {
        keys: sum(|size| size.keys),
        live_bytes: sum(|size| size.live_bytes),
        history_versions: sum(|size| size.history_versions),
        history_bytes: sum(|size| size.history_bytes),
    };
    assert_eq!((usage.total, &usage.warnings[..]), (total, &[][..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn usage_equals_a_listing_and_works_at_the_quota() {
    let flags = [SMALL_SEGMENTS, "--quota-backend-bytes=8388608"];
    let cluster = start_with::<Client>(2, &flags).await;
    let mut client = cluster.client(0).await;
    let mut compacted = 0;
    for round in 0..60_usize {
        let put = |at: usize| {
            let number = (round * 77 + at) % 2_000;
            let prefix = [&b"a/"[..], b"b/", b"\x1b\xff/"][number % 3];
            let key = [prefix, number.to_string().as_bytes()].concat();
            TxnOp::put(key, vec![0; (round + at) % 50], None)
        };
        let puts: Vec<_> = (0..100).map(put).collect();
        client.txn(Txn::new().and_then(puts)).await.expect("put");
        let prefix = Some(DeleteOptions::new().with_prefix());
        let deleted = client.delete(format!("b/1{}", round % 10), prefix).await;
        deleted.expect("delete");
        let put = client.put("hot", "value", None).await.expect("put");
        if round == 20 {
            compacted = put.header().expect("a header").revision();
        }
    }
    client.put("a/large", [1; 999], None).await.expect("put");
    client.compact(compacted, None).await.expect("compact");
    catch_up(&cluster, 1).await;
    let query = Query::parse("depth=1").expect("valid");
    let usage: Usage = ask((&cluster, 1), (USAGE, &query), None).await.expect("ok");
    assert_equal(&usage, &listing(&mut client, compacted).await);
    let largest = &usage.largest[0];
    let hottest = &usage.most_rewritten[0];
    assert_eq!((&*largest.name, largest.bytes), ("a/large", 1_006));
    assert_eq!((&*hottest.name, hottest.versions), ("hot", 39));

    let mut value = vec![0_u8; 1 << 18];
    let mut count = 0;
    let refused = loop {
        rand::rng().fill(&mut value[..]);
        match client.put(format!("full/{count}"), &*value, None).await {
            Ok(_) => count += 1,
            Err(error) => break error.to_string(),
        }
    };
    assert!(refused.contains("database space exceeded"), "{refused}");
    let query = Query::parse("prefix=full/&limit=1&millis=1").expect("valid");
    let usage: Usage = ask((&cluster, 0), (USAGE, &query), None).await.expect("ok");
    assert_eq!((usage.total.keys, usage.rest.keys), (count, count - 1));
    assert_eq!(usage.quota_bytes, Some(8 << 20));
    let top = ask::<Report>((&cluster, 0), (TOP, &query), None);
    top.await.expect("top works too");
}

/// Two nodes, and clients of the follower's HA port for root and for a user `a` with the prefix `a/`.
async fn start_with_users() -> (LoopbackCluster, [Client; 2], NamedTempFile) {
    let file = NamedTempFile::new().expect("create a file");
    std::fs::write(file.path(), "secret").expect("write the password");
    let flag = format!("--root-password-file={}", file.path().display());
    let flags = [SMALL_SEGMENTS, JSON_LOG, "--bcrypt-cost=4", &flag];
    let cluster = start_with::<Client>(2, &flags).await;
    logged(&cluster, 0, json!({"change": "ManageRoot", "user": null})).await;
    cluster.ha_client(1).await.expect("the HA port opens");
    let url = cluster.node(1).ha_url();
    let log_in = async |user: &str| {
        let options = ConnectOptions::new().with_user(user, "secret");
        Client::connect([&url], Some(options))
            .await
            .expect("log in")
    };
    let mut root = log_in("root").await;
    root.user_add("a", "secret", None).await.expect("add");
    root.role_add("a").await.expect("add");
    let granted = root.role_grant_permission("a", Permission::read_write("a/").with_prefix());
    granted.await.expect("grant");
    root.user_grant_role("a", "a").await.expect("grant");
    let user = log_in("a").await;
    (cluster, [root, user], file)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_names_who_did_what_and_no_value() {
    let (mut cluster, [_, mut user], _file) = start_with_users().await;
    let grant = json!({"message": "auth change", "change": "RoleGrantPermission", "user": "root",
        "role": "a", "key": "a/", "range_end": "a0", "permission": "READWRITE", "outcome": "applied"});
    logged(&cluster, 1, grant).await;
    for key in ["a/\x1b1", "a/\x1b2", "a/x1", "a/y1", "a/z1"] {
        user.put(key, "secret", None).await.expect("put");
    }
    let prefix = || Some(DeleteOptions::new().with_prefix());
    user.delete("", prefix()).await.expect_err("denied");
    let delete = |key: &str| [TxnOp::delete(key, prefix())];
    let nested = Txn::new()
        .when([Compare::version("a/x1", CompareOp::Equal, 0)])
        .and_then(delete("a/x"))
        .or_else(delete("a/y"));
    let txn = Txn::new().and_then([TxnOp::get("a/", None), TxnOp::txn(nested)]);
    user.txn(txn).await.expect("delete");
    logged(
        &cluster,
        1,
        json!({"key": "a/y", "count": 1, "outcome": "applied"}),
    )
    .await;
    let deleted = user.delete("a/\x1b", prefix()).await.expect("delete");
    let revision = deleted.header().expect("a header").revision();
    let fields = json!({"message": "range deletion", "user": "a", "key": r"a/\x1b", "count": 2,
        "revision": revision});
    let line = logged(&cluster, 1, fields).await;
    assert!(
        line["address"]
            .as_str()
            .is_some_and(|address| address.starts_with("127."))
    );

    // A write waits for the paused primary, until its client gives up.
    cluster.pause(0).expect("the node is running");
    let abandoned = timeout(Duration::from_secs(1), user.delete("a/z", prefix())).await;
    abandoned.expect_err("no response");
    logged(&cluster, 1, json!({"key": "a/z", "outcome": "unknown"})).await;
    let slow =
        json!({"message": "slow request", "method": "DeleteRange", "key": "a/z", "user": "a"});
    assert_eq!(logged(&cluster, 1, slow).await["code"], "Cancelled");
    cluster.resume(0).expect("the node is running");
    let log = cluster.node(1).log();
    assert_eq!(log.matches("range deletion").count(), 3, "{log}");
    assert!(!log.contains("secret") && !log.contains("$2"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_root_may_run_top_and_a_noisy_client_of_a_follower_ranks_first() {
    let (cluster, [mut root, mut user], _file) = start_with_users().await;
    let query = lasting(Duration::from_secs(2));
    for path in [USAGE, TOP] {
        for login in [None, Some(("a", "secret")), Some(("root", "wrong"))] {
            let refused = ask::<Value>((&cluster, 1), (path, &query), login).await;
            assert!(matches!(refused, Err(Error::Denied(_))), "{refused:?}");
        }
    }
    let top = |at, query| ask::<Report>((&cluster, at), (TOP, query), Some(("root", "secret")));
    let _events = root.watch("a/b/c", None).await.expect("watch");
    let load = async {
        loop {
            user.put("a/b/c", [0; 1_000], None).await.expect("put");
            user.get("a/b/c", None).await.expect("get");
        }
    };
    let reports = tokio::select! {
        reports = futures::future::try_join_all([top(0, &query), top(1, &query)]) => reports,
        never = load => never,
    };
    let report = Report::merge(&reports.expect("both nodes answer"), 10);
    let noisy = &report.clients.rows[0];
    let group = &report.groups.rows[0];
    assert_eq!((noisy.user.as_deref(), &*group.name), (Some("a"), "a/b/"));
    assert_eq!(noisy.load.calls, group.load.calls);
    assert!(group.load.received_bytes >= 1_000 && group.load.sent_bytes >= 1_000);
    // The watch was opened before the run.
    let mut clients = report.clients.rows.iter();
    assert!(clients.any(|client| client.user.as_deref() == Some("root") && client.load.sent_bytes >= 1_000));

    // One run too many is refused. The others stop when their clients disconnect.
    let long = lasting(TOP_MAX);
    let short = lasting(Duration::from_millis(1));
    let runs = (0..=TOP_RUNS_MAX).map(|_| Box::pin(top(0, &long)));
    let refused = futures::future::select_all(runs).await.0.expect_err("busy");
    assert!(refused.to_string().contains("already running"), "{refused}");
    let freed = async { while top(0, &short).await.is_err() {} };
    timeout(TIMEOUT, freed).await.expect("a run can start");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_names_failed_logins_refusals_and_snapshots() {
    let (cluster, [mut root, mut user], _file) = start_with_users().await;
    let guess = ConnectOptions::new().with_user("a", "guess");
    assert!(
        Client::connect([cluster.node(1).ha_url()], Some(guess))
            .await
            .is_err()
    );
    user.user_grant_role("a", "root").await.expect_err("denied");
    root.snapshot().await.expect("a snapshot");
    for line in [
        json!({"message": "failed login", "user": "a"}),
        json!({"message": "access refused", "user": "a", "method": "UserGrantRole"}),
        json!({"message": "sending a snapshot", "user": "root"}),
    ] {
        logged(&cluster, 1, line).await;
    }
    assert!(!cluster.node(1).log().contains("guess"));
}
