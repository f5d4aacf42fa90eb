//! Authentication on the peer and control ports. Pod IPs are reused, so only the names in
//! certificates identify a peer.

mod chains;
mod client_ports;
mod tls_mismatch;

use std::path::Path;
use std::time::Duration;

use standby_core::log_index::LogOutline;
use standby_core::message::{Hello, Message};
use standby_core::{Index, NodeId};
use standby_node::peers::wire;
use standby_node::replication::Capabilities;
use standby_node::tls::{Tls, TlsError};
use standby_testkit::{Certificates, ClusterSpec, LoopbackCluster};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A generous timeout for any reply.
const TIMEOUT: Duration = Duration::from_secs(20);

async fn pair() -> LoopbackCluster {
    let binary = Path::new(env!("CARGO_BIN_EXE_standby-node"));
    let spec = ClusterSpec {
        nodes: 2,
        client_tls: &["mutual"; 2],
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary, spec).await;
    started.expect("start the cluster")
}

fn cluster_ca(cluster: &LoopbackCluster) -> &Certificates {
    cluster.certificates().expect("the cluster uses TLS")
}

fn node_of(certificates: &Certificates, name: &str) -> Tls {
    let dir = certificates.for_node(name).expect("issue a certificate");
    Tls::load(&dir).expect("load the certificate")
}

async fn dial(tls: &Tls, address: String, name: &str) -> Result<TlsStream<TcpStream>, TlsError> {
    let stream = TcpStream::connect(address).await.expect("connect");
    tls.connect(stream, name, TIMEOUT).await
}

async fn dial_as_operator(cluster: &LoopbackCluster, address: String) -> TlsStream<TcpStream> {
    let stream = TcpStream::connect(address).await.expect("connect");
    let connector =
        TlsConnector::from(cluster_ca(cluster).operator().expect("issue a certificate"));
    let name = "node-0".try_into().expect("a valid DNS name");
    connector
        .connect(name, stream)
        .await
        .expect("the cluster's CA is trusted")
}

/// Whether the peer sends anything before closing the connection.
async fn is_answered(mut stream: impl AsyncRead + Unpin) -> bool {
    let reply = tokio::time::timeout(TIMEOUT, stream.read_u8()).await;
    reply.expect("the peer replies or closes").is_ok()
}

/// Sends a `Hello` as the follower `name`, and returns whether the primary replies.
async fn is_followed(
    cluster: &LoopbackCluster,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    name: &str,
) -> bool {
    let view = cluster.view().expect("a view is recorded").clone();
    let hello = Message::Hello(Hello {
        cluster_id: view.cluster_id.clone(),
        node: NodeId::new(name, "1"),
        view: Some(view),
        log: LogOutline::EMPTY,
        commit: Index(0),
        damaged: false,
        attempt: 1,
    });
    let hello = wire::encode_extended(&hello, wire::Extension::Supports(Capabilities::own()));
    let length = u32::try_from(hello.len()).expect("fits a u32");
    let frame = [&length.to_be_bytes()[..], &hello].concat();
    stream.write_all(&frame).await.is_ok() && is_answered(stream).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_verifies_the_name_and_ca_of_its_primary() {
    let cluster = pair().await;
    let address = || cluster.node(0).peer_address();
    let follower = node_of(cluster_ca(&cluster), "node-7");
    assert!(dial(&follower, address(), "node-0").await.is_ok());
    assert!(dial(&follower, address(), "node-1").await.is_err());
    // The follower belongs to another cluster, whose primary had this address and name.
    let foreign = node_of(&Certificates::make().expect("generate a CA"), "node-7");
    assert!(dial(&foreign, address(), "node-0").await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_hello_must_match_its_certificate() {
    let cluster = pair().await;
    let follower = node_of(cluster_ca(&cluster), "node-7");
    for (name, followed) in [("node-7", true), ("node-8", false)] {
        let stream = dial(&follower, cluster.node(0).peer_address(), "node-0").await;
        let stream = stream.expect("a node certificate is accepted");
        assert_eq!(is_followed(&cluster, stream, name).await, followed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_port_requires_a_node_certificate() {
    let cluster = pair().await;
    let stream = dial_as_operator(&cluster, cluster.node(0).peer_address()).await;
    let name = standby_core::identity::OPERATOR;
    assert!(!is_followed(&cluster, stream, name).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_operator_gets_a_control_session() {
    let cluster = pair().await;
    let address = || cluster.node(0).control_address();
    assert!(is_answered(dial_as_operator(&cluster, address()).await).await);
    let node = dial(
        &node_of(cluster_ca(&cluster), "node-7"),
        address(),
        "node-0",
    )
    .await;
    assert!(!is_answered(node.expect("the cluster's CA is trusted")).await);
}
