//! Metrics of requests, client traffic and the database's size, under etcd's names.

mod grpc;
mod messages;
mod tenants;

use std::sync::LazyLock;

use prometheus::{IntCounter, IntGauge, Opts, PullingGauge, Registry, Result};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{InspectReader, InspectWriter};

pub(crate) use self::grpc::Measured;
use crate::http::{ETCD_CLUSTER_VERSION, ETCD_VERSION};
use crate::services::node::Node;
use crate::state::counters;

// The traffic of all client connections of this process.
static SENT: LazyLock<IntCounter> = LazyLock::new(|| {
    counters::counter(
        "etcd_network_client_grpc_sent_bytes_total",
        "Bytes sent to clients.",
    )
});
static RECEIVED: LazyLock<IntCounter> = LazyLock::new(|| {
    counters::counter(
        "etcd_network_client_grpc_received_bytes_total",
        "Bytes received from clients.",
    )
});

/// Counts the traffic of a client connection.
pub(crate) fn count_traffic(
    io: impl AsyncRead + AsyncWrite + Unpin,
) -> impl AsyncRead + AsyncWrite + Unpin {
    let add_to = |bytes: &'static IntCounter| move |data: &[u8]| bytes.inc_by(data.len() as u64);
    let io = InspectReader::new(io, add_to(&RECEIVED));
    InspectWriter::new(io, add_to(&SENT))
}

/// Registers the counters, and the versions and sizes that `Status` reports.
#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
pub(crate) fn register(node: &Node, registry: &Registry) -> Result<()> {
    for counter in counters::ALL.into_iter().chain([&SENT, &RECEIVED]) {
        registry.register(Box::new(IntCounter::clone(counter)))?;
    }
    register_progress(node, registry)?;
    tenants::register(node, registry)?;
    let minor = ETCD_CLUSTER_VERSION.trim_end_matches(".0");
    for (name, label, version) in [
        ("etcd_server_version", "server_version", ETCD_VERSION),
        ("etcd_cluster_version", "cluster_version", minor),
    ] {
        let options = Opts::new(name, "1, labeled with the version of etcd's API.");
        let gauge = IntGauge::with_opts(options.const_label(label, version))?;
        gauge.set(1);
        registry.register(Box::new(gauge))?;
    }
    let gauge =
        |name, help, value: fn(&Node) -> u64| register_gauge(node, registry, name, help, value);
    gauge("etcd_debugging_mvcc_keys_total", "Existing keys.", |node| {
        node.view().key_count()
    })?;
    gauge(
        "etcd_mvcc_db_total_size_in_bytes",
        "Size of the database's files.",
        |node| node.view().disk_bytes(),
    )?;
    gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Size of the data that is not compacted, which the quota limits.",
        |node| node.view().retained_bytes(),
    )?;
    gauge(
        "standby_etcd_client_memory_bytes",
        "Memory that is charged for connections, calls, watchers, requests and unwritten frames.",
        |node| node.view().memory().client_bytes(),
    )?;
    gauge(
        "standby_etcd_memory_used_bytes",
        "Memory that counts toward the limit; 0 without a limit.",
        |node| node.view().memory().used_bytes(),
    )?;
    gauge(
        "standby_etcd_memory_threshold_bytes",
        "Used memory at which the node begins to limit clients; 0 without a limit.",
        |node| node.view().memory().threshold_bytes(),
    )?;
    gauge(
        "standby_etcd_memory_pressure",
        "The level of memory pressure, from 0 (none) to 4 (critical).",
        |node| node.view().memory().pressure() as u64,
    )?;
    // etcd's alerts divide by the quota, so 0 cannot stand for none.
    let node = node.clone();
    let quota = move || {
        node.quota_bytes()
            .map_or(f64::INFINITY, |bytes| bytes as f64)
    };
    registry.register(Box::new(PullingGauge::new(
        "etcd_server_quota_backend_bytes",
        "The quota, which is infinite if there is none.",
        Box::new(quota),
    )?))
}

/// Registers the node's role, and its positions in the log and in the history.
fn register_progress(node: &Node, registry: &Registry) -> Result<()> {
    let gauge =
        |name, help, value: fn(&Node) -> u64| register_gauge(node, registry, name, help, value);
    gauge("etcd_server_is_leader", "1 on the primary.", |node| {
        node.role().role.is_primary().into()
    })?;
    gauge(
        "etcd_server_proposals_committed_total",
        "The commit index.",
        |node| node.replication().status().commit.index.0,
    )?;
    gauge(
        "etcd_server_proposals_applied_total",
        "The applied index.",
        |node| node.view().applied().index.0,
    )?;
    gauge(
        "etcd_server_proposals_pending",
        "Log entries that are not known to be committed.",
        |node| {
            let status = node.replication().status();
            status.last.index.0.saturating_sub(status.commit.index.0)
        },
    )?;
    gauge(
        "etcd_debugging_mvcc_current_revision",
        "The current revision.",
        |node| node.view().current_revision().unsigned_abs(),
    )?;
    gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The compacted revision, or 0.",
        |node| node.view().compacted_revision().max(0).unsigned_abs(),
    )
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
fn register_gauge(
    node: &Node,
    registry: &Registry,
    name: &str,
    help: &str,
    value: fn(&Node) -> u64,
) -> Result<()> {
    let node = node.clone();
    let sample = Box::new(move || value(&node) as f64);
    registry.register(Box::new(PullingGauge::new(name, help, sample)?))
}
