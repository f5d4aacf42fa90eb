//! The node's metrics, as scraped by Prometheus.

use standby_testkit::LoopbackCluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::binary;

/// The whole response, with its status line.
pub async fn http_get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("connect");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("taken");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.expect("answered");
    answer
}

#[tokio::test]
async fn client_port_serves_current_metrics() {
    let cluster = LoopbackCluster::start(binary(), 1, None).await;
    let cluster = cluster.expect("start the cluster");
    let mut client = cluster.client(0).await;
    client
        .put("key", "value", None)
        .await
        .expect("acknowledged");
    let metrics = http_get(&cluster.node(0).client_address(), "/metrics").await;
    let value = |name: &str| {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name));
        let value = line.and_then(|value| value.trim().parse::<u64>().ok());
        value.unwrap_or_else(|| panic!("{name} is missing in {metrics}"))
    };
    assert_eq!(value("standby_node_primary"), 1);
    let epoch = cluster.view().expect("a view is recorded").epoch.0;
    assert_eq!(value("standby_node_epoch"), epoch);
    assert!(value("standby_node_commit_index") > 0);
    assert!(value("standby_node_disk_free_bytes") > 0);
}
