//! Connections that send nothing keep neither the kubelet, the operator, a follower nor a client out.

use std::time::Duration;

use standby_testkit::{ClusterSpec, Interface, LoopbackCluster, http};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::support::{SMALL_SEGMENTS, binary};
use crate::workload::Workload;

/// More than any port has slots for at 128 MiB. Only memory limits etcd's client port.
const IDLE_CONNECTIONS: usize = 1_100;
const REFUSALS: &str = r#"standby_node_refusals_total{limit="connections"}"#;
const TIMEOUT: Duration = Duration::from_mins(1);

for_each_interface!(every_port_evicts_idle_connections_for_a_newcomer);

async fn every_port_evicts_idle_connections_for_a_newcomer<W: Workload>() {
    let mut limit = rustix::process::getrlimit(rustix::process::Resource::Nofile);
    limit.current = limit.maximum;
    rustix::process::setrlimit(rustix::process::Resource::Nofile, limit).expect("raise the limit");
    let spec = ClusterSpec {
        nodes: 2,
        interface: W::INTERFACE,
        client_tls: &["mutual"; 2],
        flags: &[SMALL_SEGMENTS, "--memory-limit=128Mi"],
        ..ClusterSpec::default()
    };
    let mut cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    cluster.enable_backups().await.expect("open the feed port");
    let node = cluster.node(0);
    for address in [
        node.probe_address(),
        node.control_address(),
        node.peer_address(),
        node.feed_address(),
        node.client_address(),
    ] {
        let mut idle = Vec::new();
        for _ in 0..IDLE_CONNECTIONS {
            idle.push(TcpStream::connect(&address).await.expect("connect"));
        }
        let refusals = async || {
            http::metric(&node.probe_address(), REFUSALS)
                .await
                .expect("scraped")
        };
        while address == node.client_address() && refusals().await == 0 {
            assert!(idle.len() < 12_000, "nothing limits the connections");
            for _ in 0..200 {
                idle.push(TcpStream::connect(&address).await.expect("connect"));
            }
        }
        let socket = TcpSocket::new_v4().expect("a socket");
        if W::INTERFACE == Interface::Etcd && address == node.client_address() {
            // When memory is short, this port admits only a few more from the flood's own address.
            socket.bind(([127, 0, 0, 2], 0).into()).expect("bind");
        }
        let newcomer = socket.connect(address.parse().expect("an address")).await;
        let mut newcomer = newcomer.expect("connect");
        // Every port answers this, if only with a TLS alert.
        newcomer
            .write_all(b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n")
            .await
            .expect("send");
        let answer = timeout(TIMEOUT, newcomer.read_u8()).await.expect("in time");
        assert!(answer.is_ok(), "{address} did not answer: {answer:?}");
        let oldest = timeout(TIMEOUT, idle[0].read(&mut [0]))
            .await
            .expect("in time");
        assert_eq!(
            oldest.unwrap_or(0),
            0,
            "{address} kept the oldest connection"
        );
    }
    assert!(node.log().contains("too many client connections"));
}
