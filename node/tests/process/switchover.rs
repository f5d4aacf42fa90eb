//! Switchover (V8), as seen by the old primary's etcd clients: their requests are held briefly,
//! then answered by the new primary over the existing connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use etcd_client::{Client, GetOptions, LeaseGrantOptions};
use standby_testkit::LoopbackCluster;

use crate::support::{binary, start, take_over};

async fn three() -> LoopbackCluster {
    start::<Client>(3).await
}

/// Switches over from node 0 to node 1, with node 2 as the new synchronous standby.
async fn switch_over(cluster: &mut LoopbackCluster) {
    cluster.step_down(0).await.expect("step down");
    take_over(cluster, 1, 2).await;
}

/// Writes sequentially until `end` is set. Returns the acknowledged keys and the errors.
async fn keep_writing(
    mut client: Client,
    name: usize,
    end: Arc<AtomicBool>,
) -> (Vec<String>, Vec<String>) {
    let mut acknowledged = Vec::new();
    let mut errors = Vec::new();
    while !end.load(Ordering::Relaxed) {
        let key = format!("{name}/{}", acknowledged.len() + errors.len());
        match client.put(key.as_str(), "value", None).await {
            Ok(_) => acknowledged.push(key),
            Err(error) => errors.push(error.to_string()),
        }
    }
    (acknowledged, errors)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_keep_writing_over_existing_connections() {
    const WRITERS: usize = 4;
    let mut cluster = three().await;
    let end = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    for name in 0..WRITERS {
        let writes = keep_writing(cluster.client(0).await, name, Arc::clone(&end));
        tasks.push(tokio::spawn(writes));
    }
    let mut first = cluster.client(0).await;
    first.put("begun", "", None).await.expect("acknowledged");
    switch_over(&mut cluster).await;
    // The old primary is now a follower, and an existing connection can still write.
    let after = first.put("moved", "", None).await.expect("acknowledged");
    let primary = cluster
        .client(1)
        .await
        .status()
        .await
        .expect("the node is running");
    let answered_by = after.header().expect("a response header").member_id();
    assert_eq!(
        answered_by,
        primary.header().expect("a response header").member_id()
    );
    let read = first.get("begun", None).await.expect("readable");
    assert_eq!(read.kvs().len(), 1);
    let lease = first.lease_grant(60, Some(LeaseGrantOptions::new())).await;
    lease.expect("granted");
    end.store(true, Ordering::Relaxed);
    for task in tasks {
        let (acknowledged, errors) = task.await.expect("no panic");
        // A write that races with the step-down may be refused, and is then not written.
        assert!(errors.len() <= 1, "{errors:?}");
        let mut client = cluster.client(1).await;
        for key in acknowledged {
            let found = client.get(key.as_str(), None).await.expect("readable");
            assert_eq!(found.kvs().len(), 1, "{key} was acknowledged");
        }
    }
}

/// With several readers, some are waiting for the standby's confirmation when the primary steps down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_linearizable_read_fails_in_a_switchover() {
    let mut cluster = three().await;
    let end = Arc::new(AtomicBool::new(false));
    let mut tasks = Vec::new();
    for _ in 0..16 {
        let (mut client, end) = (cluster.client(0).await, Arc::clone(&end));
        client.get("key", None).await.expect("readable");
        tasks.push(tokio::spawn(async move {
            while !end.load(Ordering::Relaxed) {
                client.get("key", None).await.expect("readable");
            }
        }));
    }
    switch_over(&mut cluster).await;
    end.store(true, Ordering::Relaxed);
    for task in tasks {
        task.await.expect("every read succeeds");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_requests_are_served_locally_if_the_switchover_is_aborted() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    cluster.step_down(0).await.expect("step down");
    let held = tokio::spawn(async move { client.put("held", "", None).await });
    // No other node takes over: the old primary continues in a new epoch.
    cluster.promote(0, true).await.expect("promote");
    cluster.pair_with(1).await.expect("the standby catches up");
    held.await.expect("no panic").expect("acknowledged");
    let all = GetOptions::new().with_all_keys();
    let found = cluster.client(0).await.get("", Some(all)).await;
    assert_eq!(found.expect("readable").kvs().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn terminating_primary_forwards_requests_until_it_exits() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    cluster.terminate(0).expect("the node is running");
    let wants_switchover = |report: &standby_control::v1::Report| report.wants_handover;
    cluster
        .wait(0, "a switchover request", wants_switchover)
        .await
        .expect("the node requests a switchover");
    switch_over(&mut cluster).await;
    client.put("after", "", None).await.expect("acknowledged");
    let exit = cluster.wait_for_exit(0).expect("the node exits");
    assert!(exit.success(), "{exit}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sigterm_just_after_a_switchover_keeps_forwarding_briefly() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    switch_over(&mut cluster).await;
    cluster.terminate(0).expect("the node is running");
    client.put("after", "", None).await.expect("acknowledged");
    let exit = cluster.wait_for_exit(0).expect("the node exits");
    assert!(exit.success(), "{exit}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarding_stops_when_the_new_primary_dies() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    switch_over(&mut cluster).await;
    client.put("moved", "", None).await.expect("acknowledged");
    cluster.kill(1).expect("the node is running");
    // With no primary to forward to, the node answers as a follower.
    let mut message = String::new();
    for _ in 0..200 {
        // The client can lose a request that it sends while its connection closes.
        let put = client.put("none", "", None);
        let Ok(refused) = tokio::time::timeout(std::time::Duration::from_secs(1), put).await else {
            continue;
        };
        message = refused.expect_err("there is no primary").to_string();
        if message.contains("not supported for learner") {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
    assert!(message.contains("not supported for learner"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn immediate_switchback_serves_requests_locally() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    switch_over(&mut cluster).await;
    client.put("there", "", None).await.expect("acknowledged");
    cluster
        .pair_with(0)
        .await
        .expect("the old primary catches up");
    cluster.wait_serving(1).await.expect("the primary serves");
    cluster.step_down(1).await.expect("step down");
    cluster.promote(0, true).await.expect("promote");
    cluster.pair_with(2).await.expect("the replica catches up");
    cluster.wait_serving(0).await.expect("the primary serves");
    let here = cluster
        .client(0)
        .await
        .status()
        .await
        .expect("the node is running");
    let here = here.header().expect("a response header").member_id();
    // Both the original connection and one to the other node reach this primary.
    let mut other = cluster.client(1).await;
    for through in [&mut client, &mut other] {
        let put = through.put("back", "", None).await.expect("acknowledged");
        assert_eq!(put.header().expect("a response header").member_id(), here);
    }
}

/// Asserts that a put to the old primary is not forwarded, but refused as on any follower.
async fn refused_here(client: &mut Client) {
    // A held request is always answered eventually. This exceeds every timeout of the node.
    let put = tokio::time::timeout(
        std::time::Duration::from_secs(20),
        client.put("put", "", None),
    );
    let refused = put
        .await
        .expect("the request is answered")
        .expect_err("the request is not forwarded");
    let message = refused.to_string();
    assert!(message.contains("not supported for learner"), "{message}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_refused_when_the_new_primary_is_unreachable() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    let closed = std::net::TcpListener::bind("127.0.0.1:0").expect("bind a port");
    let address = closed.local_addr().expect("local address");
    drop(closed);
    let url = format!("http://{address}");
    cluster.advertise_client_url(1, &url).await.expect("push");
    cluster.step_down(0).await.expect("step down");
    let held = tokio::spawn(async move { refused_here(&mut client).await });
    cluster.promote(1, true).await.expect("promote");
    cluster.pair_with(2).await.expect("the replica catches up");
    held.await.expect("the request is refused");
    let log = cluster.node(0).log();
    assert!(log.contains("cannot forward requests"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarding_uses_the_scheme_of_the_advertised_url() {
    let mut cluster = three().await;
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    // The URL requires TLS and the node has no certificates. It must not fall back to plaintext.
    let address = cluster.node(1).client_address();
    let url = format!("https://{address}");
    cluster.advertise_client_url(1, &url).await.expect("push");
    switch_over(&mut cluster).await;
    refused_here(&mut client).await;
}

/// Switches over between nodes with the given `--client-tls` values, and asserts that a client of
/// the old primary can keep writing.
async fn assert_writes_continue(modes: [&'static str; 3]) {
    let started = LoopbackCluster::start_with_tls(binary(), &modes).await;
    let mut cluster = started.expect("start the cluster");
    let mut client = cluster.client(0).await;
    client.put("before", "", None).await.expect("acknowledged");
    switch_over(&mut cluster).await;
    let after = client.put("after", "", None).await.expect("acknowledged");
    let primary = cluster
        .client(1)
        .await
        .status()
        .await
        .expect("the node is running");
    let primary = primary.header().expect("a response header").member_id();
    let answered_by = after.header().expect("a response header").member_id();
    assert_eq!(answered_by, primary, "{modes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_with_mutual_tls() {
    Box::pin(assert_writes_continue(["mutual"; 3])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_with_server_only_tls() {
    Box::pin(assert_writes_continue(["server-only"; 3])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_when_the_new_primary_enables_tls() {
    Box::pin(assert_writes_continue(["disabled", "mutual", "mutual"])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_when_the_new_primary_disables_tls() {
    Box::pin(assert_writes_continue(["mutual", "disabled", "disabled"])).await;
}
