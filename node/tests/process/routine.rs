//! A healthy node logs no warning.

use etcd_client::Client;
use standby_testkit::{ClusterSpec, LoopbackCluster};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{SMALL_SEGMENTS, binary, shut_down, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_closes_before_its_handshake_causes_no_warning() {
    let spec = ClusterSpec {
        nodes: 2,
        flags: &[SMALL_SEGMENTS],
        client_tls: &["mutual"; 2],
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary(), spec).await;
    let mut cluster = started.expect("start the cluster");
    for address in [
        cluster.node(1).control_address(),
        cluster.node(1).peer_address(),
    ] {
        let mut stream = TcpStream::connect(address).await.expect("connect");
        stream.shutdown().await.expect("close");
        let closed = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
        closed.expect("the node closes it too");
    }
    shut_down(&mut cluster, 1);
    let log = cluster.node(1).log();
    assert!(!log.contains("rejected a"), "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_warns_of_a_missed_switchover_only_if_another_node_runs() {
    let (mut deleted, mut running) = tokio::join!(start::<Client>(2), start::<Client>(2));
    shut_down(&mut deleted, 1);
    for cluster in [&mut deleted, &mut running] {
        cluster.terminate(0).expect("the node is running");
    }
    for (mut cluster, warns) in [(deleted, false), (running, true)] {
        assert!(cluster.wait_for_exit(0).expect("it exits").success());
        let log = cluster.node(0).log();
        assert_eq!(
            log.contains("timed out waiting for a switchover"),
            warns,
            "{log}"
        );
    }
}
