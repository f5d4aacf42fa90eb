//! A healthy node logs no warning.

use standby_testkit::{ClusterSpec, LoopbackCluster};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{SMALL_SEGMENTS, binary, shut_down};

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
