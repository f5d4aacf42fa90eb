//! A client without TLS at a port with it, and the reverse.

use std::time::Duration;

use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, Polling};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::support::{SMALL_SEGMENTS, binary};

/// The beginning of a TLS handshake record.
const CLIENT_HELLO: &[u8] = b"\x16\x03\x01\x02\x00\x01";

/// Connects to the primary's client port, and to the standby's other one, with `first_bytes`.
async fn assert_logged(interface: Interface, has_tls: bool, first_bytes: &[u8], cause: &str) {
    let spec = ClusterSpec {
        interface,
        nodes: 2,
        flags: &[SMALL_SEGMENTS],
        client_tls: if has_tls { &["mutual"; 2] } else { &[] },
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary(), spec).await;
    let cluster = started.expect("start the cluster");
    let other = match interface {
        Interface::Etcd => cluster.node(1).ha_address(),
        Interface::Zeo => cluster.node(1).read_only_address(),
    };
    let polling = || Polling::new(Duration::from_mins(1), 20);
    let check = async |at: usize, address: String| {
        let connect = async || Ok(TcpStream::connect(&address).await.ok());
        let connected = polling().find("an open port", connect).await;
        let mut stream = connected.expect("the port opens");
        stream.write_all(first_bytes).await.expect("write");
        let port = stream.local_addr().expect("an address").port();
        let client = format!("127.0.0.1:{port}");
        let node = cluster.node(at);
        let names_both = |line: &str| line.contains(cause) && line.contains(&client);
        let is_logged = async || node.log().lines().any(names_both);
        let logged = polling().until("the warning", is_logged).await;
        assert!(logged.is_ok(), "node-{at}: {}", node.log_tail());
    };
    tokio::join!(check(0, cluster.node(0).client_address()), check(1, other));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_without_tls_is_named() {
    let cause = "a client does not use TLS";
    tokio::join!(
        assert_logged(Interface::Etcd, true, b"PRI * HTTP/2.0\r\n", cause),
        // A ZEO client waits for the server's greeting.
        assert_logged(Interface::Zeo, true, b"", cause),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_with_tls_is_named() {
    let cause = "a client uses TLS";
    tokio::join!(
        assert_logged(Interface::Etcd, false, CLIENT_HELLO, cause),
        assert_logged(Interface::Zeo, false, CLIENT_HELLO, cause),
    );
}
