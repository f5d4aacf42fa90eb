//! The node's metrics, as scraped by Prometheus.

use std::collections::BTreeSet;
use std::time::Duration;

use etcd_client::Client;
use standby_testkit::{LoopbackCluster, NodeProcess, Polling, http};

use crate::support::{binary, client, create_all, start, take_over};
use crate::workload::Zeo;

/// The whole response, with its status line.
pub async fn http_get(address: &str, path: &str) -> String {
    http::get(address, path).await.expect("a response")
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
    assert_eq!(value("etcd_server_is_leader"), 1);
    assert_eq!(value("etcd_debugging_mvcc_current_revision"), 2);
    assert_eq!(
        value("etcd_server_proposals_applied_total"),
        value("standby_node_applied_index")
    );
}

#[tokio::test]
async fn probes_may_use_head_or_close_their_side_early() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let cluster = start::<Client>(2).await;
    let (client_port, probe_port) = (
        cluster.node(0).client_address(),
        cluster.node(0).probe_address(),
    );
    for (address, path) in [
        (&client_port, "/health"),
        (&client_port, "/metrics"),
        (&probe_port, "/livez"),
    ] {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: db\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = String::new();
        let read = tokio::time::timeout(
            Duration::from_secs(10),
            stream.read_to_string(&mut response),
        );
        read.await.expect("the node closes the connection").unwrap();
        let (headers, body) = response.split_once("\r\n\r\n").expect(path);
        assert!(headers.starts_with("HTTP/1.1 200"), "{headers}");
        assert!(
            headers.contains(&format!("content-length: {}", body.len())),
            "{headers}"
        );
    }
    for (path, status) in [("metrics", "200"), ("health", "405"), ("other", "404")] {
        let mut curl = tokio::process::Command::new("curl");
        curl.args([
            "--head",
            "--http2-prior-knowledge",
            "--noproxy",
            "*",
            "--max-time",
            "10",
        ]);
        let output = curl
            .arg(format!("http://{client_port}/{path}"))
            .output()
            .await
            .unwrap();
        assert!(
            output.status.success()
                && output
                    .stdout
                    .starts_with(format!("HTTP/2 {status}").as_bytes()),
            "{output:?}"
        );
    }
}

/// The series that the dashboards and alerts of etcd's mixin query, except `up`.
const ETCD_MIXIN: &str = "etcd_server_has_leader etcd_server_leader_changes_seen_total \
    etcd_server_proposals_failed_total etcd_server_quota_backend_bytes \
    grpc_server_started_total grpc_server_handled_total grpc_server_handling_seconds_bucket \
    etcd_disk_wal_fsync_duration_seconds_bucket etcd_disk_backend_commit_duration_seconds_bucket \
    etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes \
    etcd_network_peer_round_trip_time_seconds_bucket etcd_network_peer_sent_failures_total \
    etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total \
    etcd_network_client_grpc_sent_bytes_total etcd_network_client_grpc_received_bytes_total \
    process_resident_memory_bytes";

/// The names of the node metrics in `text`.
fn metric_names(text: &str) -> BTreeSet<&str> {
    let prefixes = [
        "standby_node_",
        "standby_zeo_",
        "etcd_",
        "grpc_server_",
        "process_",
    ];
    text.split(|c: char| !c.is_ascii_lowercase() && c != '_')
        .filter(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
        .collect()
}

/// The sum of the samples that start with `series`.
fn sum(scrape: &str, series: &str) -> u64 {
    let samples = scrape.lines().filter(|line| line.starts_with(series));
    let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    values.sum()
}

/// Scrapes a node until `series` is at least `minimum`.
async fn scrape_until(node: &NodeProcess, series: &str, minimum: u64) -> String {
    let mut scrape = String::new();
    let reached = Polling::new(Duration::from_secs(30), 20).until(series, async || {
        scrape = http_get(&node.probe_address(), "/metrics").await;
        sum(&scrape, series) >= minimum
    });
    assert!(reached.await.is_ok(), "{series} < {minimum}: {scrape}");
    scrape
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_moves_the_metrics_that_dashboards_and_alerts_use() {
    let mut cluster = start::<Client>(3).await;
    create_all(&mut client::<Client>(&cluster, 0).await, 0..5).await;
    let round_trips = "etcd_network_peer_round_trip_time_seconds_count{To=\"node-1\"}";
    let primary = scrape_until(cluster.node(0), round_trips, 1).await;
    let succeeded = "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Txn\"";
    assert_eq!(sum(&primary, succeeded), 5);
    assert_eq!(sum(&primary, "etcd_server_proposals_failed_total"), 0);
    for series in [
        "etcd_server_has_leader",
        "etcd_disk_wal_fsync_duration_seconds_count",
        "etcd_disk_backend_commit_duration_seconds_count",
        "etcd_network_peer_sent_bytes_total",
        "etcd_network_peer_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        "etcd_network_client_grpc_received_bytes_total",
    ] {
        assert!(sum(&primary, series) > 0, "{series}: {primary}");
    }

    cluster.kill(0).expect("the primary is running");
    let failed_dials = "etcd_network_peer_sent_failures_total{To=\"node-0\"}";
    scrape_until(cluster.node(2), failed_dials, 1).await;
    take_over(&mut cluster, 1, 2).await;
    let changes = "etcd_server_leader_changes_seen_total";
    let follower = scrape_until(cluster.node(2), changes, 2).await;
    assert_eq!(sum(&follower, changes), 2, "epochs were counted");

    let zeo = start::<Zeo>(1).await;
    let zeo = scrape_until(zeo.node(0), "standby_node_primary", 1).await;
    let scrapes = [primary, follower, zeo].concat();
    let exported = metric_names(&scrapes);
    for queries in [
        ETCD_MIXIN,
        include_str!("../../../charts/standby/files/alerts.yaml"),
        include_str!("../../../charts/standby/files/dashboard.json"),
    ] {
        let used = metric_names(queries);
        let missing: Vec<_> = used.difference(&exported).collect();
        assert!(!used.is_empty() && missing.is_empty(), "{missing:?}");
    }
    let documented = metric_names(include_str!("../../../docs/monitoring.md"));
    for line in scrapes.lines().filter(|line| line.starts_with("# TYPE")) {
        let is_known = |name: &&str| documented.contains(name) || name.starts_with("process_");
        let known = metric_names(line).iter().all(is_known);
        assert!(known, "docs/monitoring.md lacks {line}");
    }
}
