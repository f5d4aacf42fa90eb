//! etcd's users in a cluster: no path around the permissions, and tokens that survive a failover.

mod declared;
mod ha;

use std::fmt::Debug;
use std::time::Duration;

use etcd_client::{
    AlarmAction, AlarmType, Client, ConnectOptions, GetOptions, Permission, Txn, TxnOp,
    UserAddOptions, WatchOptions,
};
use serde_json::Value;
use standby_testkit::{ClusterSpec, LoopbackCluster, http};
use tempfile::NamedTempFile;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::support::{SMALL_SEGMENTS, binary, catch_up, take_over};

const DENIED: &str = "etcdserver: permission denied";
const ANONYMOUS: &str = "etcdserver: user name is empty";
const TIMEOUT: Duration = Duration::from_secs(30);
/// The common name in the certificates of the test nodes, which is rcgen's default.
const NODE_NAME: &str = "rcgen self signed cert";

#[track_caller]
fn assert_refused<T>(result: Result<T, impl Debug>, text: &str) {
    let seen = result.map_or_else(|error| format!("{error:?}"), |_| "success".to_owned());
    assert!(seen.contains(text), "{seen}");
}

/// A client of node `at` whose certificate has the common name `user`, if any.
async fn connect(
    cluster: &LoopbackCluster,
    at: usize,
    user: Option<&str>,
    options: ConnectOptions,
) -> Result<Client, etcd_client::Error> {
    connect_to(cluster, (at, cluster.client_url(at)), user, options).await
}

async fn connect_to(
    cluster: &LoopbackCluster,
    (at, url): (usize, String),
    user: Option<&str>,
    options: ConnectOptions,
) -> Result<Client, etcd_client::Error> {
    let certificates = cluster.certificates().expect("the cluster uses TLS");
    let tls = certificates.user_client_config(cluster.node(at).name(), user);
    let options = options.with_tls(tls.expect("issue a certificate"));
    Client::connect([url], Some(options.with_timeout(TIMEOUT))).await
}

async fn certified(cluster: &LoopbackCluster, at: usize, user: Option<&str>) -> Client {
    let connected = connect(cluster, at, user, ConnectOptions::new()).await;
    connected.expect("connect")
}

async fn logged_in(cluster: &LoopbackCluster, at: usize, user: &str) -> Client {
    let options = ConnectOptions::new().with_user(user, "secret");
    connect(cluster, at, None, options).await.expect("log in")
}

/// Three nodes with the key `b/secret`, and a user `a` who may use only the prefix `a/`.
async fn start() -> (LoopbackCluster, NamedTempFile) {
    let file = NamedTempFile::new().expect("create a file");
    std::fs::write(file.path(), "secret\n").expect("write the password");
    let flag = format!("--root-password-file={}", file.path().display());
    let spec = ClusterSpec {
        nodes: 3,
        flags: &[SMALL_SEGMENTS, "--bcrypt-cost=4", &flag],
        client_tls: &["mutual"; 3],
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary(), spec).await;
    let cluster = started.expect("start the cluster");
    // Each attempt waits for auth to be enabled.
    let options = ConnectOptions::new().with_user("root", "secret");
    let log_in = async {
        loop {
            match connect(&cluster, 0, None, options.clone()).await {
                Ok(client) => return client,
                refused => assert_refused(refused, "has not enabled it yet"),
            }
        }
    };
    let mut root = timeout(TIMEOUT, log_in).await.expect("auth is enabled");
    root.put("b/secret", "", None).await.expect("put");
    root.user_add("a", "secret", None).await.expect("add");
    root.role_add("a").await.expect("add");
    let prefix = Permission::read_write("a/").with_prefix();
    root.role_grant_permission("a", prefix)
        .await
        .expect("grant");
    root.user_grant_role("a", "a").await.expect("grant");
    (cluster, file)
}

/// Posts `body` to the primary's JSON gateway with root's certificate, and returns the response.
async fn post(cluster: &LoopbackCluster, path: &str, token: Option<&str>, body: &str) -> String {
    let token = token.map_or_else(String::new, |token| format!("Authorization: {token}\r\n"));
    post_as(cluster, "root", path, &token, body).await
}

async fn post_as(
    cluster: &LoopbackCluster,
    user: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> String {
    let certificates = cluster.certificates().expect("the cluster uses TLS");
    let tls = TlsConnector::from(certificates.user(user).expect("issue a certificate"));
    let stream = TcpStream::connect(cluster.node(0).client_address()).await;
    let name = "node-0".try_into().expect("a valid DNS name");
    let stream = tls.connect(name, stream.expect("connect")).await;
    let stream = stream.expect("the handshake succeeds");
    let request = http::request(&format!("POST /v3/{path}"), headers, body);
    http::send(stream, &request).await.expect("a response")
}

async fn assert_gateway_enforces(cluster: &LoopbackCluster) {
    let login = r#"{"name":"a","password":"secret"}"#;
    let login = post(cluster, "auth/authenticate", None, login).await;
    let body = login.lines().find(|line| line.starts_with('{'));
    let body: Value = serde_json::from_str(body.expect("a body")).expect("JSON");
    let token = Some(body["token"].as_str().expect("a token"));
    // "a/1" and "b/secret".
    let own = r#"{"key":"YS8x"}"#;
    let foreign = r#"{"key":"Yi9zZWNyZXQ="}"#;
    for (path, token, body, expected) in [
        ("kv/put", token, own, "200 OK"),
        ("kv/put", None, own, ANONYMOUS),
        ("kv/put", Some("wrong"), own, "invalid auth token"),
        ("kv/range", token, foreign, DENIED),
        ("lock/lock", token, r#"{"name":"Yg=="}"#, DENIED),
        ("maintenance/snapshot", token, "{}", DENIED),
    ] {
        let response = post(cluster, path, token, body).await;
        assert!(response.contains(expected), "{path}: {response}");
    }
}

/// Every call that would read or change more than the prefix `a/`.
async fn assert_confined(client: &mut Client, refusal: &str) {
    assert_refused(client.get("b/secret", None).await, refusal);
    assert_refused(client.put("b/secret", "", None).await, refusal);
    assert_refused(client.delete("b/secret", None).await, refusal);
    let txn = Txn::new().or_else([TxnOp::get("b/secret", None)]);
    assert_refused(client.txn(txn).await, refusal);
    assert_refused(client.compact(1, None).await, refusal);
    assert_refused(client.lock("b", None).await, refusal);
    assert_refused(client.unlock("b/secret").await, refusal);
    assert_refused(client.campaign("b", "", 0).await, refusal);
    assert_refused(client.leader("b").await, refusal);
    assert_refused(client.observe("b").await, refusal);
    assert_refused(client.snapshot().await, refusal);
    assert_refused(client.hash().await, refusal);
    assert_refused(client.hash_kv(0).await, refusal);
    assert_refused(client.defragment().await, refusal);
    assert_refused(client.move_leader(1).await, refusal);
    assert_refused(client.member_remove(1).await, refusal);
    let alarm = client.alarm(AlarmAction::Activate, AlarmType::Nospace, None);
    assert_refused(alarm.await, refusal);
    assert_refused(client.user_grant_role("a", "root").await, refusal);
    assert_refused(client.auth_disable().await, refusal);
    let watch = client.watch("a/", Some(WatchOptions::new().with_from_key()));
    let created = watch.await.expect("open a stream").message().await;
    let created = created.expect("a response").expect("a response");
    assert!(created.cancel_reason().contains(refusal), "{created:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_path_bypasses_the_permissions() {
    let (mut cluster, _password) = start().await;
    let mut root = certified(&cluster, 0, Some("root")).await;
    // If a forwarded request got the identity of the node, it could do anything.
    let options = Some(UserAddOptions::new().with_no_pwd());
    root.user_add(NODE_NAME, "", options).await.expect("add");
    root.user_grant_role(NODE_NAME, "root")
        .await
        .expect("grant");
    assert_gateway_enforces(&cluster).await;
    let mut clients = [
        (certified(&cluster, 0, Some("a")).await, DENIED),
        (logged_in(&cluster, 0, "a").await, DENIED),
        (certified(&cluster, 0, None).await, ANONYMOUS),
    ];
    for (client, refusal) in &mut clients {
        assert_confined(client, refusal).await;
    }
    let lock = clients[0].0.lock("a/lock", None).await.expect("lock");
    clients[0].0.unlock(lock.key()).await.expect("unlock");

    cluster.step_down(0).await.expect("step down");
    take_over(&mut cluster, 1, 2).await;
    // Node 0 is a follower now, so it can only have forwarded these.
    for (client, refusal) in &mut clients {
        assert_refused(client.put("b/secret", "", None).await, refusal);
    }
    for (client, _) in &mut clients[..2] {
        client.put("a/forwarded", "", None).await.expect("put");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_enforces_a_revocation_on_an_open_watch_after_a_failover() {
    let (mut cluster, _password) = start().await;
    catch_up(&cluster, 2).await;
    let mut reader = logged_in(&cluster, 2, "a").await;
    let mut promoted = logged_in(&cluster, 1, "root").await;
    let local = || Some(GetOptions::new().with_serializable());
    assert_refused(reader.get("b/secret", local()).await, DENIED);
    let mut watch = reader.watch("a/1", None).await.expect("open a stream");
    let mut next = async || timeout(TIMEOUT, watch.message()).await.expect("in time");
    assert!(!next().await.expect("created").expect("created").canceled());

    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    promoted.put("a/1", "visible", None).await.expect("put");
    let event = next().await.expect("an event").expect("an event");
    assert_eq!(event.events().len(), 1);
    promoted.user_revoke_role("a", "a").await.expect("revoke");
    promoted.put("a/1", "hidden", None).await.expect("put");
    assert_refused(next().await, "may no longer read a watched key");
    assert_refused(reader.get("a/1", local()).await, DENIED);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_with_the_password_that_opened_it() {
    let (cluster, _password) = start().await;
    let mut root = certified(&cluster, 0, Some("root")).await;
    let login = ConnectOptions::new().with_user("a", "secret");
    let mut by_token = connect(&cluster, 0, None, login).await.expect("log in");
    let mut by_certificate = certified(&cluster, 0, Some("a")).await;
    let mut stolen = by_token.watch("a/k", None).await.expect("watch");
    let mut kept = by_certificate.watch("a/k", None).await.expect("watch");
    for stream in [&mut stolen, &mut kept] {
        assert!(
            stream
                .message()
                .await
                .expect("open")
                .expect("a response")
                .created()
        );
    }
    root.user_change_password("a", "other")
        .await
        .expect("change");
    root.put("a/k", "later", None).await.expect("put");
    assert!(stolen.message().await.is_err());
    assert_eq!(
        kept.message()
            .await
            .expect("open")
            .expect("a response")
            .events()
            .len(),
        1
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_without_a_user_gets_only_the_health_checks() {
    let (cluster, _password) = start().await;
    let mut root = certified(&cluster, 0, Some("root")).await;
    let lease = root.lease_grant(600, None).await.expect("grant").id();
    let mut deleted = certified(&cluster, 0, Some("a")).await;
    root.user_delete("a").await.expect("delete");
    assert_refused(deleted.lease_grant(600, None).await, DENIED);
    assert_refused(deleted.lease_keep_alive(lease).await, DENIED);
    assert_refused(deleted.lease_time_to_live(lease, None).await, DENIED);
    assert_refused(deleted.lease_revoke(lease).await, DENIED);
    deleted.status().await.expect("status");
    deleted.member_list().await.expect("members");
}
