//! What each role serves on the read-write and the read-only port.

use std::io::ErrorKind;

use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, Polling};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::client::{TIMEOUT, Zeo};
use crate::support::{
    SMALL_SEGMENTS, binary, catch_up, client, create_all, start, take_over, value,
};
use crate::workload::Workload as _;

pub const GREETING: &[u8] = b"\0\0\0\x02Z5";

/// The server's first message, or what arrived before it closed the connection.
pub async fn greeting(stream: impl AsyncRead + Unpin) -> Vec<u8> {
    let mut stream = stream.take(GREETING.len() as u64);
    let mut received = Vec::new();
    let read = timeout(TIMEOUT, stream.read_to_end(&mut received)).await;
    // A reset also closes the connection.
    let _ = read.expect("the server greets or closes");
    received
}

async fn refuses_tcp(address: &str) -> bool {
    let connected = TcpStream::connect(address).await;
    connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_serve_only_the_read_only_port_and_keep_its_clients_through_a_promotion() {
    let mut cluster = start::<Zeo>(3).await;
    let mut writer = client::<Zeo>(&cluster, 0).await;
    let first = writer
        .commit(7, None, value(1))
        .await
        .expect("acknowledged");
    let mut readers = Vec::new();
    for at in [1, 2] {
        catch_up(&cluster, at).await;
        let node = cluster.node(at);
        assert!(refuses_tcp(&node.client_address()).await, "node-{at}");
        let refused = Zeo::connect_to(&node.read_only_address()).await.map(drop);
        let refused = refused.expect_err("the port is read-only").to_string();
        assert!(refused.contains("ReadOnlyError"), "{refused}");
        let mut reader = Zeo::read_only(node).await.expect("connect");
        assert_eq!(reader.read(7).await.expect("readable"), Some(value(1)));
        readers.push(reader);
    }
    let second = writer
        .commit(7, Some(first), value(2))
        .await
        .expect("acknowledged");
    for reader in &mut readers {
        assert_eq!(
            reader.invalidation().await.expect("invalidated"),
            (second, vec![7])
        );
        assert_eq!(reader.read(7).await.expect("readable"), Some(value(2)));
    }

    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 1, 2).await;
    let mut writer = client::<Zeo>(&cluster, 1).await;
    let third = writer
        .commit(7, Some(second), value(3))
        .await
        .expect("acknowledged");
    for reader in &mut readers {
        assert_eq!(
            reader.invalidation().await.expect("invalidated"),
            (third, vec![7])
        );
        assert_eq!(reader.read(7).await.expect("readable"), Some(value(3)));
    }
    cluster.start_node(0).await.expect("restart");
    catch_up(&cluster, 0).await;
    assert!(refuses_tcp(&cluster.node(0).client_address()).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn former_primary_closes_connections_before_the_greeting_and_then_refuses_them() {
    let mut cluster = start::<Zeo>(2).await;
    let address = cluster.node(0).client_address();
    let mut writer = client::<Zeo>(&cluster, 0).await;
    create_all(&mut writer, 0..1).await;
    let mut reader = Zeo::read_only(cluster.node(0)).await.expect("connect");
    cluster.step_down(0).await.expect("step down");
    let queued = TcpStream::connect(&address)
        .await
        .expect("the port is still open");
    take_over(&mut cluster, 1, 0).await;
    assert_eq!(greeting(queued).await, b"");
    assert!(
        writer.read(0).await.is_err(),
        "read-write clients are disconnected"
    );

    let mut writer = client::<Zeo>(&cluster, 1).await;
    let tid = writer
        .commit(1, None, value(1))
        .await
        .expect("acknowledged");
    assert_eq!(
        reader.invalidation().await.expect("invalidated"),
        (tid, vec![1])
    );
    let refused =
        Polling::new(TIMEOUT, 50).until("a refusal", async || refuses_tcp(&address).await);
    refused.await.expect("the port closes");

    cluster.step_down(1).await.expect("step down");
    take_over(&mut cluster, 0, 1).await;
    // The ZEO server learns of its role after the node has reported it, and only then opens the port.
    let opened = Polling::new(TIMEOUT, 50).until("the port", async || !refuses_tcp(&address).await);
    opened.await.expect("the port opens again");
    create_all(&mut client::<Zeo>(&cluster, 0).await, 2..3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn aborted_switchover_serves_clients_again() {
    let mut cluster = start::<Zeo>(2).await;
    create_all(&mut client::<Zeo>(&cluster, 0).await, 0..1).await;
    cluster.step_down(0).await.expect("step down");
    take_over(&mut cluster, 0, 1).await;
    create_all(&mut client::<Zeo>(&cluster, 0).await, 1..2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_ports_use_the_cluster_certificates_without_alpn() {
    let spec = ClusterSpec {
        interface: Interface::Zeo,
        nodes: 1,
        flags: &[SMALL_SEGMENTS],
        client_tls: &["mutual"],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    let certificates = cluster.certificates().expect("the cluster uses TLS");
    // It offers a protocol that the port does not know, which a server with ALPN would refuse.
    let mut with_certificate = (*certificates.user("a").expect("a client certificate")).clone();
    with_certificate.alpn_protocols = vec![b"unknown".to_vec()];
    let with_certificate = std::sync::Arc::new(with_certificate);
    let anonymous = certificates.anonymous().expect("a configuration");
    let node = cluster.node(0);
    for address in [node.client_address(), node.read_only_address()] {
        for (config, expected) in [(&with_certificate, GREETING), (&anonymous, b"")] {
            let stream = TcpStream::connect(&address).await.expect("connect");
            let name = node.name().to_owned().try_into().expect("a DNS name");
            let stream = TlsConnector::from(config.clone())
                .connect(name, stream)
                .await;
            assert_eq!(greeting(stream.expect("a trusted server")).await, expected);
        }
    }
}
