//! The HA port: every node serves the whole etcd API, and its clients do not notice a failover.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use etcd_client::{
    Client, ConnectOptions, EventType, GetOptions, LockOptions, PutOptions, WatchStream,
};
use standby_testkit::{LoopbackCluster, Polling, http};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::{start, take_over};

const TIMEOUT: Duration = Duration::from_secs(30);

async fn client(cluster: &LoopbackCluster, at: usize) -> Client {
    cluster.ha_client(at).await.expect("the HA port opens")
}

async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) {
    Polling::new(TIMEOUT, 5)
        .until(what, holds)
        .await
        .expect("it holds in time");
}

async fn watch(client: &mut Client, key: &str) -> WatchStream {
    let mut stream = client.watch(key, None).await.expect("open a stream");
    let created = stream.message().await.expect("a response");
    assert!(created.expect("a response").created());
    stream
}

async fn next_events(stream: &mut WatchStream) -> Vec<etcd_client::Event> {
    let next = timeout(TIMEOUT, stream.message()).await.expect("in time");
    let response = next.expect("no error").expect("the watch goes on");
    response.events().to_vec()
}

async fn version(client: &mut Client, key: &str) -> Result<i64, etcd_client::Error> {
    let found = client.get(key, None).await?;
    Ok(found
        .kvs()
        .first()
        .map_or(0, etcd_client::KeyValue::version))
}

/// Increments a key's version with unconditional puts, which would show if one were applied twice.
struct Counter {
    acknowledged: Arc<AtomicI64>,
    stop: Arc<AtomicBool>,
    task: JoinHandle<Result<(), etcd_client::Error>>,
}

impl Counter {
    fn start(mut client: Client, key: String) -> Self {
        let acknowledged = Arc::<AtomicI64>::default();
        let stop = Arc::<AtomicBool>::default();
        let count = Arc::clone(&acknowledged);
        let stopped = Arc::clone(&stop);
        let task = tokio::spawn(async move {
            while !stopped.load(Ordering::SeqCst) {
                client.put(key.as_str(), "", None).await?;
                let expected = count.fetch_add(1, Ordering::SeqCst) + 1;
                if expected % 4 == 0 {
                    assert_eq!(version(&mut client, &key).await?, expected);
                }
            }
            Ok(())
        });
        Self {
            acknowledged,
            stop,
            task,
        }
    }

    /// Waits for a few more increments, or for the counter to fail.
    async fn advance(&self) {
        let count = || self.acknowledged.load(Ordering::SeqCst);
        let goal = count() + 5;
        let is_done = async || count() >= goal || self.task.is_finished();
        eventually("more increments", is_done).await;
    }

    /// Returns the number of increments. No request may have failed.
    async fn finish(self) -> i64 {
        self.stop.store(true, Ordering::SeqCst);
        let result = self.task.await.expect("no panic");
        result.expect("no request fails");
        self.acknowledged.load(Ordering::SeqCst)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn increments_apply_once_and_watches_go_on_through_every_change_of_primary() {
    let mut cluster = start::<Client>(3).await;
    let mut reader = client(&cluster, 2).await;
    let mut events = watch(&mut reader, "0").await;
    let start = |key: usize| Counter::start(reader.clone(), key.to_string());
    let counters: Vec<_> = (0..8).map(start).collect();
    let advance = async || futures::future::join_all(counters.iter().map(Counter::advance)).await;
    advance().await;

    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    cluster.start_node(0).await.expect("restart");
    cluster.pair_with(0).await.expect("the node catches up");
    advance().await;

    // A stopped primary closes no connection, like one that is cut off.
    cluster.pause(1).expect("the node is running");
    cluster.promote(0, false).await.expect("promote");
    cluster.pair_with(2).await.expect("the node catches up");
    advance().await;
    cluster.resume(1).expect("the node is running");

    // The clients' own node is promoted, and then steps down.
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 2, 1).await;
    advance().await;
    cluster.step_down(2).await.expect("step down");
    take_over(&mut cluster, 1, 2).await;
    advance().await;

    let mut counts = Vec::new();
    for counter in counters {
        counts.push(counter.finish().await);
    }
    let mut primary = cluster.client(1).await;
    for (key, count) in counts.iter().enumerate() {
        let stored = version(&mut primary, &key.to_string()).await;
        assert_eq!(stored.expect("readable"), *count);
    }
    let mut seen = 0;
    while seen < counts[0] {
        for event in next_events(&mut events).await {
            seen += 1;
            assert_eq!(event.kv().expect("a key").version(), seen);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_and_lock_waiters_of_a_follower_survive_a_failover() {
    const TTL_S: i64 = 600;
    let mut cluster = start::<Client>(3).await;
    let mut client = client(&cluster, 2).await;
    let lease = client.lease_grant(TTL_S, None).await.expect("grant").id();
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await.expect("a stream");
    let mut renew = async || {
        keeper.keep_alive().await.expect("send");
        let renewed = renewals.message().await.expect("no error");
        assert_eq!(renewed.expect("the stream goes on").ttl(), TTL_S);
    };
    let options = Some(LockOptions::new().with_lease(lease));
    let held = client.lock("lock", options).await.expect("lock");
    let mut waiter = client.clone();
    let waiting = tokio::spawn(async move { waiter.lock("lock", None).await });
    eventually("the waiter's key", async || {
        let queue = client.get("lock/", Some(GetOptions::new().with_prefix()));
        queue.await.expect("readable").count() == 2
    })
    .await;

    cluster.pause(0).expect("the node is running");
    let failover = async {
        cluster.promote(1, false).await.expect("promote");
        cluster.pair_with(2).await.expect("the node catches up");
    };
    tokio::join!(renew(), failover);
    client.unlock(held.key()).await.expect("unlock");
    let locked = timeout(TIMEOUT, waiting).await.expect("in time");
    locked.expect("no panic").expect("the waiter gets the lock");
    assert_eq!(client.leases().await.expect("list").leases().len(), 2);

    // The primary expires a lease that a follower granted.
    let short = client.lease_grant(2, None).await.expect("grant").id();
    let mut remaining = async |lease| {
        let found = client.lease_time_to_live(lease, None).await;
        found.expect("the primary answers").ttl()
    };
    eventually("the expiry", async || remaining(short).await == -1).await;
    eventually("a renewal that extends the lease", async || {
        let before = remaining(lease).await;
        if before >= TTL_S - 1 {
            return false;
        }
        renew().await;
        remaining(lease).await > before
    })
    .await;
}

async fn send(address: &str, method_and_path: &str, body: &str) -> String {
    let stream = TcpStream::connect(address).await.expect("connect");
    let request = http::request(method_and_path, "", body);
    http::send(stream, &request).await.expect("a response")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_adopts_the_member_list_keeps_its_route() {
    let cluster = start::<Client>(3).await;
    client(&cluster, 1).await;
    let ports = [
        (cluster.node(0).client_address(), 1),
        (cluster.node(1).ha_address(), 3),
    ];
    for (address, voters) in ports {
        // The nodes know themselves as 127.0.0.1, so this name stands for a load balancer.
        let dialed = address.replace("127.0.0.1", "localhost");
        let url = format!("http://{dialed}");
        let mut client = Client::connect([&url], None).await.expect("connect");
        let listed = client.member_list().await.expect("list");
        let adopted = listed
            .members()
            .iter()
            .filter(|member| !member.is_learner());
        let adopted: Vec<_> = adopted
            .flat_map(|member| member.client_urls().to_vec())
            .collect();
        assert_eq!(adopted, vec![url.clone(); voters]);

        let request = http::request("POST /v3/cluster/member/list", "", "{}");
        let stream = TcpStream::connect(&address).await.expect("connect");
        let listed = http::send(stream, &request.replace("localhost", &dialed)).await;
        assert_eq!(listed.expect("a response").matches(&url).count(), voters);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_is_a_full_member_only_on_the_ha_port() {
    let cluster = start::<Client>(3).await;
    let mut client = client(&cluster, 2).await;
    let members = client.member_list().await.expect("list");
    for (at, member) in members.members().iter().enumerate() {
        assert!(!member.is_learner());
        assert_eq!(member.client_urls(), [cluster.node(at).ha_url()]);
    }
    assert!(!client.status().await.expect("status").is_learner());
    let error = client.move_leader(members.members()[1].id()).await;
    let error = error.expect_err("as in etcd, only the leader moves");
    assert!(error.to_string().contains("not leader"), "{error}");

    let node = cluster.node(2);
    // The key "k".
    for (request, body) in [
        ("POST /v3/kv/put", r#"{"key":"aw=="}"#),
        ("GET /readyz", ""),
    ] {
        let response = send(&node.ha_address(), request, body).await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        let response = send(&node.client_address(), request, body).await;
        assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    }

    let mut events = watch(&mut client, "k").await;
    let value = vec![1; 4_096];
    let mut primary = cluster.client(0).await;
    primary.put("k", value.clone(), None).await.expect("put");
    let kept = Some(PutOptions::new().with_ignore_value().with_prev_key());
    let put = client.put("k", "", kept).await.expect("put");
    assert_eq!(put.prev_key().expect("the key existed").value(), value);
    let header = put.header().expect("a header");
    assert_eq!(header.member_id(), members.members()[2].id());
    assert_eq!(
        next_events(&mut events).await[0].event_type(),
        EventType::Put
    );
    let compacted = client.compact(header.revision(), None).await;
    compacted.expect("compact");
    let old = Some(GetOptions::new().with_revision(header.revision() - 1));
    let error = primary.get("k", old).await.expect_err("compacted");
    assert!(error.to_string().contains("compacted"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_primary_hasleader_fails_after_three_seconds_and_no_ha_port_opens() {
    let mut cluster = start::<Client>(3).await;
    client(&cluster, 2).await;
    let options = ConnectOptions::new().with_require_leader(true);
    let connected = Client::connect([cluster.node(2).ha_url()], Some(options)).await;
    let mut client = connected.expect("connect");
    client.put("k", "", None).await.expect("put");
    cluster.kill(1).expect("the node is running");
    let killed = Instant::now();
    cluster.kill(0).expect("the node is running");
    cluster.start_node(1).await.expect("restart");

    let ended = async {
        let mut stream = client.watch("k", None).await?;
        while stream.message().await?.is_some() {}
        Ok::<_, etcd_client::Error>(())
    };
    let error = timeout(TIMEOUT, ended).await.expect("in time");
    let error = error.expect_err("the stream fails").to_string();
    assert!(error.contains("etcdserver: no leader"), "{error}");
    assert!(killed.elapsed() >= Duration::from_millis(2_500));
    eventually("a refusal without waiting", async || {
        let error = client.put("k", "", None).await.expect_err("no primary");
        error.to_string().contains("etcdserver: no leader")
    })
    .await;
    let refused = TcpStream::connect(cluster.node(1).ha_address()).await;
    refused.expect_err("the restarted node has not caught up");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminating_node_answers_every_request_that_it_takes() {
    let mut cluster = start::<Client>(3).await;
    let counter = Counter::start(client(&cluster, 2).await, "k".to_owned());
    counter.advance().await;
    let terminated = Instant::now();
    cluster.terminate(2).expect("the node is running");
    let result = timeout(TIMEOUT, counter.task).await.expect("in time");
    let result = result.expect("no panic");
    result.expect_err("the client has no other endpoint");
    // Hosts get this long to take the node out of the Service.
    let served = terminated.elapsed();
    assert!(served >= Duration::from_millis(1_500));
    assert!(cluster.wait_for_exit(2).expect("the node exits").success());
    let stored = version(&mut cluster.client(0).await, "k").await;
    let acknowledged = counter.acknowledged.load(Ordering::SeqCst);
    // Only a request that outlasts the grace period of another second is cut off.
    let in_doubt = i64::from(served >= Duration::from_millis(2_500));
    let unanswered = stored.expect("readable") - acknowledged;
    assert!((0..=in_doubt).contains(&unanswered), "{unanswered}");
}

/// Opens an HTTP/2 connection with one request for `authority`, and waits for a GOAWAY.
async fn await_goaway(address: String, authority: &str) -> std::io::Result<()> {
    const GOAWAY: u8 = 7;
    let mut stream = TcpStream::connect(address).await?;
    let length = u8::try_from(authority.len()).expect("a short name");
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    // HEADERS of stream 1, with GET, http and / from HPACK's static table (RFC 7541).
    let headers = [
        0,
        0,
        5 + length,
        1,
        5,
        0,
        0,
        0,
        1,
        0x82,
        0x86,
        0x84,
        1,
        length,
    ];
    let request = [&preface[..], &headers, authority.as_bytes()].concat();
    stream.write_all(&request).await?;
    let mut frame = [0; 9];
    while frame[3] != GOAWAY {
        stream.read_exact(&mut frame).await?;
        let length = u16::from_be_bytes([frame[1], frame[2]]);
        stream.read_exact(&mut vec![0; length.into()]).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_node_asks_only_the_clients_of_the_service_to_reconnect() {
    let mut cluster = start::<Client>(3).await;
    client(&cluster, 1).await;
    let address = cluster.node(1).ha_address();
    let named = tokio::spawn(await_goaway(address.clone(), "node-1.db-nodes:2384"));
    let member = tokio::spawn(await_goaway(
        cluster.node(1).member_address(),
        "db-relay:2385",
    ));
    let shared = tokio::spawn(await_goaway(address, "db-ha:2379"));
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    let asked = timeout(TIMEOUT, shared).await.expect("in time");
    asked.expect("no panic").expect("a GOAWAY");
    let put = client(&cluster, 1).await.put("k", "", None).await;
    put.expect("the port stays open");
    assert!(!named.is_finished());
    assert!(!member.is_finished());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn move_leader_answers_once_the_new_primary_serves() {
    let mut cluster = start::<Client>(2).await;
    let mut old = client(&cluster, 0).await;
    let members = old.member_list().await.expect("list");
    let target = members.members()[1].id();
    let mut moved = tokio::spawn(async move { old.move_leader(target).await });
    let requested = cluster.wait(0, "a switchover request", |report| {
        report.wants_switchover_to == "node-1"
    });
    requested.await.expect("the node requests a switchover");
    cluster.step_down(0).await.expect("step down");
    cluster.promote(1, true).await.expect("promote");
    let cleared = cluster.wait(0, "no switchover request", |report| {
        report.wants_switchover_to.is_empty()
    });
    cleared.await.expect("the node learns of the promotion");

    // The new primary cannot serve until it has a standby.
    let early = timeout(Duration::from_millis(200), &mut moved).await;
    assert!(early.is_err(), "answered too early: {early:?}");
    cluster.pair_with(0).await.expect("pair");
    let moved = timeout(TIMEOUT, moved).await.expect("in time");
    moved.expect("no panic").expect("MoveLeader succeeds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn on_its_client_port_a_follower_forwards_only_for_clients_that_may_mean_the_relay() {
    let mut cluster = start::<Client>(3).await;
    let mut reader = client(&cluster, 2).await;
    let mut writes = 0;
    for (host, replaces_relay, is_forwarded) in [
        ("db-ro:2379", false, false),
        ("db-relay:2379", false, true),
        ("db-relay.shop.svc", false, true),
        ("db-r.my-relay", false, false),
        ("10.96.0.7:2379", true, true),
        ("[fd00::7]:2379", true, true),
        ("etcd.example.org", true, true),
        ("db-ro:2379", true, false),
        ("db-3.db-nodes.shop.svc", true, false),
        ("10.96.0.7:2379", false, false),
    ] {
        cluster
            .set_followers_replace_relays(replaces_relay)
            .await
            .expect("push");
        cluster.fresh_report(2).await.expect("the push has arrived");
        writes += i64::from(is_forwarded);
        let body = r#"{"key": "aw=="}"#;
        let request = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: {host}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(cluster.node(2).client_address())
            .await
            .expect("connect");
        stream.write_all(request.as_bytes()).await.expect("send");
        let mut response = String::new();
        timeout(TIMEOUT, stream.read_to_string(&mut response))
            .await
            .expect("in time")
            .expect("a response");
        assert_eq!(
            version(&mut reader, "k").await.expect("get"),
            writes,
            "{host}: {response}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_follower_moves_only_the_clients_that_lack_their_relay() -> anyhow::Result<()> {
    let mut cluster = start::<Client>(3).await;
    client(&cluster, 2).await;
    cluster.set_followers_replace_relays(true).await?;
    let ask = async |stream: &mut TcpStream, host: &str| {
        let request = format!("GET /version HTTP/1.1\r\nHost: {host}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        while timeout(TIMEOUT, stream.read_u8()).await?? != b'}' {}
        anyhow::Ok(())
    };
    let address = cluster.node(2).client_address();
    let mut bypassing = TcpStream::connect(&address).await?;
    let mut reader = TcpStream::connect(&address).await?;
    ask(&mut bypassing, "db-relay").await?;
    ask(&mut reader, "db-ro").await?;
    // To the follower, this is the same as a partition.
    cluster.pause(0)?;
    timeout(TIMEOUT, bypassing.read_to_end(&mut Vec::new())).await??;
    ask(&mut reader, "db-ro").await
}
