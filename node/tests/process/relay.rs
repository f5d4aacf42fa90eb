//! The relay in front of real nodes.

mod member_ports;
mod mock;
mod process;
mod quiet_watches;
mod transport;

use standby_testkit::{LoopbackCluster, Relay, free_port};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::{binary, catch_up, create_all, start, take_over, value};
use crate::workload::Workload;
use crate::zeo::client::{TIMEOUT, Zeo};

for_each_interface!(
    a_connection_is_held_until_a_killed_primary_is_replaced,
    a_stopped_primary_keeps_its_clients_until_it_is_replaced,
    a_connection_is_held_through_a_switchover,
);

/// A cluster with the keys 0 to 9, which the client wrote through the relay.
async fn start_with_relay<W: Workload>() -> (LoopbackCluster, Relay, W) {
    let cluster = start::<W>(3).await;
    let relay = cluster.start_relay(&[]).await.expect("start the relay");
    let mut client = W::connect_to(relay.address()).await.expect("connect");
    create_all(&mut client, 0..10).await;
    (cluster, relay, client)
}

/// Starts a client that reads key 9 and writes key 10 without retries, and waits until it is held.
async fn held_client<W: Workload>(relay: &Relay) -> JoinHandle<anyhow::Result<()>> {
    let address = relay.address().to_owned();
    let client = tokio::spawn(async move {
        let mut client = W::connect_to(&address).await?;
        assert_eq!(client.read(9).await?, Some(value(9)));
        client.create(10, value(10)).await
    });
    relay.wait_for("held_connections", 1).await.expect("held");
    client
}

async fn finish<T>(task: JoinHandle<T>) -> T {
    let finished = timeout(TIMEOUT, task).await.expect("finishes");
    finished.expect("no panic")
}

async fn a_connection_is_held_until_a_killed_primary_is_replaced<W: Workload>() {
    let (mut cluster, relay, _client) = start_with_relay::<W>().await;
    cluster.kill(0).expect("the node is running");
    let held = held_client::<W>(&relay).await;
    take_over(&mut cluster, 1, 2).await;
    finish(held).await.expect("served by the new primary");
}

async fn a_stopped_primary_keeps_its_clients_until_it_is_replaced<W: Workload>() {
    let (mut cluster, relay, mut client) = start_with_relay::<W>().await;
    cluster.pause(0).expect("the node is running");
    let waiting = tokio::spawn(async move { client.read(0).await });
    // Its kernel would accept this connection.
    let held = held_client::<W>(&relay).await;
    // This takes twice as long as it takes to detect a silent host.
    relay.wait_for("has_primary", 0).await.expect("no reply");
    assert_eq!(relay.metric("resets_total").await.expect("scraped"), 0);
    assert!(!waiting.is_finished());

    take_over(&mut cluster, 1, 2).await;
    finish(waiting).await.expect_err("the connection is reset");
    finish(held).await.expect("served by the new primary");
    let replaced = relay.metric(r#"resets_total{reason="replaced"}"#).await;
    assert_eq!(replaced.expect("scraped"), 1, "{}", relay.log());
}

async fn a_connection_is_held_through_a_switchover<W: Workload>() {
    let (mut cluster, relay, _client) = start_with_relay::<W>().await;
    cluster.step_down(0).await.expect("step down");
    relay.wait_for("has_primary", 0).await.expect("reported");
    let held = held_client::<W>(&relay).await;
    take_over(&mut cluster, 1, 0).await;
    finish(held).await.expect("served by the new primary");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_tls_passes_through() {
    let cluster = LoopbackCluster::start_with_tls(binary(), &["mutual"]).await;
    let cluster = cluster.expect("start the cluster");
    let relay = cluster.start_relay(&["--cluster-id=loopback"]).await;
    let relay = relay.expect("start the relay");
    let certificates = cluster.certificates().expect("the cluster uses TLS");
    let tls = certificates.mutual_client_config(cluster.node(0).name());
    let options = etcd_client::ConnectOptions::new().with_tls(tls);
    let url = format!("https://{}", relay.address());
    let client = etcd_client::Client::connect([url], Some(options)).await;
    create_all(&mut client.expect("connect"), 0..1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_uses_the_replica_and_then_the_primary_but_never_the_standby() {
    let (mut cluster, _, _client) = start_with_relay::<Zeo>().await;
    catch_up(&cluster, 2).await;
    let address = format!("127.0.0.1:{}", free_port().expect("a free port"));
    let relay = cluster.start_relay(&["--read-listen", &address]).await;
    let _relay = relay.expect("start the relay");

    let mut reader = Zeo::open(&address, true).await.expect("connect");
    assert_eq!(reader.read(9).await.expect("read"), Some(value(9)));
    cluster.kill(2).expect("the node is running");
    reader.read(9).await.expect_err("it was on the replica");

    let mut reader = Zeo::open(&address, true).await.expect("connect");
    assert_eq!(reader.read(9).await.expect("read"), Some(value(9)));
    reader.create(10, value(10)).await.expect_err("read-only");
    cluster.kill(0).expect("the node is running");
    reader.read(9).await.expect_err("it was on the primary");
}
