//! The member ports in front of real nodes.

use etcd_client::Client;
use standby_testkit::{LoopbackCluster, Relay};

use super::finish;
use crate::support::{create_all, start, take_over};
use crate::workload::Workload as _;

async fn member_id(client: &mut Client) -> u64 {
    let response = client.get("any", None).await.expect("read");
    response.header().expect("a header").member_id()
}

/// A cluster and its relay, with a client of each port in the order of their nodes.
async fn connect() -> (LoopbackCluster, Relay, Vec<Client>) {
    let cluster = start::<Client>(3).await;
    let mut ids = Vec::new();
    for at in 0..3 {
        ids.push(member_id(&mut cluster.ha_client(at).await.expect("connect")).await);
    }
    let (relay, addresses) = cluster
        .start_member_relay(&[])
        .await
        .expect("start the relay");
    let mut by_id = std::collections::BTreeMap::new();
    for address in addresses {
        let mut client = Client::connect_to(&address).await.expect("connect");
        by_id.insert(member_id(&mut client).await, client);
    }
    let clients = ids
        .iter()
        .map(|id| by_id.remove(id).expect("a port for each node"));
    (cluster, relay, clients.collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_needs_no_new_connection() {
    let (mut cluster, relay, mut clients) = connect().await;
    create_all(&mut clients[0], 0..3).await;
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    create_all(&mut clients[1], 3..6).await;
    create_all(&mut clients[2], 6..9).await;
    relay
        .wait_for("bound_member_ports", 2)
        .await
        .expect("one is free");
    let accepted = relay.metric("accepted_connections_total").await;
    assert_eq!(accepted.expect("scraped"), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_replica_loses_its_clients() {
    let (mut cluster, relay, clients) = connect().await;
    cluster.pause(2).expect("the node is running");
    let mut client = clients[2].clone();
    let waiting = tokio::spawn(async move { client.read(0).await });
    finish(waiting).await.expect_err("the connection is reset");
    let resets = relay.metric(r#"resets_total{reason="stalled"}"#).await;
    assert_eq!(resets.expect("scraped"), 1, "{}", relay.log());
}
