//! Metrics of each cluster. Their series are built at scrape time, so none outlives its subject.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, IntCounterVec, IntGaugeVec, Opts, Result};
use standby_api::names::LABEL_CLUSTER;
use standby_api::reasons::Fault;
use standby_api::{FailoverStatus, NodeRole, StandbyClusterStatus};
use standby_operator_core::resources::expiry::{Expiry, Supplied};
use standby_operator_core::resources::secret::KEY_CERTIFICATE;

use crate::key::Key;

/// The latest values of all tracked clusters. Cheap to clone.
#[derive(Clone)]
pub struct Clusters {
    tracked: Arc<Mutex<BTreeMap<Key, Cluster>>>,
    /// Always empty. It only describes the metrics to the registry.
    described: Series,
}

#[derive(Default)]
struct Cluster {
    /// The type, status and reason of each condition.
    conditions: Vec<[String; 3]>,
    nodes: Vec<Node>,
    /// The Unix time of the last damage on each node. A rebuild can be over between two scrapes.
    damaged: Vec<(String, i64)>,
    hosts_without_relay: Vec<String>,
    /// The epoch up to which changes of the primary are counted. `None` before the first status.
    counted_epoch: Option<i64>,
    failovers: u64,
    switchovers: u64,
    /// The Unix time of the last failover, and its duration in milliseconds once it is complete.
    last_failover: Option<(i64, Option<i64>)>,
    /// By the name of their Secret.
    certificates: BTreeMap<String, Certificate>,
    /// The certificates that only the user can renew.
    supplied: Vec<(Supplied, Expiry)>,
}

struct Node {
    name: String,
    role: NodeRole,
    healthy: bool,
    lag: Option<i64>,
    /// While the node is slow, its latency and that of its fastest peer.
    latency_micros: [Option<i64>; 2],
}

struct Certificate {
    expiry: Expiry,
    /// It was recorded since the last sweep.
    seen: bool,
}

impl Clusters {
    pub(super) fn new() -> Result<Self> {
        Ok(Self {
            tracked: Arc::default(),
            described: Series::new()?,
        })
    }

    /// Starts tracking a cluster. Records for other clusters are ignored, because background work
    /// can finish after its cluster was forgotten.
    pub fn track(&self, key: &Key) {
        self.tracked.lock().entry(key.clone()).or_default();
    }

    pub(super) fn forget(&self, key: &Key) {
        self.tracked.lock().remove(key);
    }

    /// Records a cluster's current status.
    pub fn record_status(&self, key: &Key, status: &StandbyClusterStatus) {
        self.update(key, |cluster| cluster.record_status(status));
    }

    /// Records when the certificate in a Secret expires, for the cluster that its label names.
    pub fn record_certificate(&self, secret: &Secret) {
        let expiry = Expiry::first(secret, KEY_CERTIFICATE);
        let (Some(name), Some(expiry)) = (secret.labels().get(LABEL_CLUSTER), expiry) else {
            return;
        };
        let key = Key {
            namespace: secret.namespace().unwrap_or_default(),
            name: name.clone(),
        };
        self.update(&key, |cluster| {
            let certificate = Certificate { expiry, seen: true };
            cluster.certificates.insert(secret.name_any(), certificate);
        });
    }

    /// Replaces what is known about the user's certificates.
    pub fn record_supplied(&self, key: &Key, read: &[(Supplied, Expiry)]) {
        self.update(key, |cluster| cluster.supplied = read.to_vec());
    }

    /// Forgets the certificates that were not recorded since the last call, such as a removed
    /// node's. Call it once all of the cluster's certificates have been checked.
    pub fn sweep_certificates(&self, key: &Key) {
        self.update(key, |cluster| {
            let certificates = &mut cluster.certificates;
            certificates.retain(|_, certificate| std::mem::take(&mut certificate.seen));
        });
    }

    /// Adds each cluster's conditions to `counts`, by type and status.
    pub(super) fn count_conditions(&self, counts: &IntGaugeVec) {
        for cluster in self.tracked.lock().values() {
            for [condition, status, _] in &cluster.conditions {
                counts.with_label_values(&[condition, status]).inc();
            }
        }
    }

    fn update(&self, key: &Key, change: impl FnOnce(&mut Cluster)) {
        if let Some(cluster) = self.tracked.lock().get_mut(key) {
            change(cluster);
        }
    }
}

impl Cluster {
    fn record_status(&mut self, status: &StandbyClusterStatus) {
        let conditions = status.conditions.iter();
        self.conditions = conditions
            .map(|condition| {
                [
                    condition.type_.clone(),
                    condition.status.clone(),
                    condition.reason.clone(),
                ]
            })
            .collect();
        let nodes = status.nodes.iter().map(|node| Node {
            name: node.name.clone(),
            role: node.role,
            healthy: node.healthy,
            lag: node.lag,
            latency_micros: [node.slow_latency_micros, node.peer_latency_micros],
        });
        self.nodes = nodes.collect();
        let damaged = status.scrubs.iter().filter_map(|row| {
            Some((
                row.name.clone(),
                row.last_damage_time.as_ref()?.0.as_second(),
            ))
        });
        self.damaged = damaged.collect();
        self.hosts_without_relay
            .clone_from(&status.hosts_without_relay);

        let is_failover = |change: &&FailoverStatus| change.fault != Fault::Switchover.as_str();
        let changes = &status.failovers;
        if let Some(last) = changes.iter().find(is_failover) {
            self.last_failover = Some((last.time.0.as_second(), last.total_ms));
        }
        // The changes in the first status belong to an earlier leader's counters.
        let newest = changes.first().map_or(0, |change| change.epoch);
        let counted = self.counted_epoch.unwrap_or(newest);
        for change in changes.iter().filter(|change| change.epoch > counted) {
            if is_failover(&change) {
                self.failovers += 1;
            } else {
                self.switchovers += 1;
            }
        }
        self.counted_epoch = Some(counted.max(newest));
    }
}

/// The series of one scrape. Prometheus' own target labels have the names `namespace` and `pod`,
/// and often `cluster` and `node`.
#[derive(Clone)]
struct Series {
    conditions: IntGaugeVec,
    node_healthy: IntGaugeVec,
    node_lag: IntGaugeVec,
    node_damaged: IntGaugeVec,
    relay_missing: IntGaugeVec,
    slow_latency: GaugeVec,
    failovers: IntCounterVec,
    failover_time: IntGaugeVec,
    failover_duration: GaugeVec,
    certificate_expiry: IntGaugeVec,
    certificate_overdue: IntGaugeVec,
}

impl Series {
    fn new() -> Result<Self> {
        let gauge = |name, help, labels: &[&str]| IntGaugeVec::new(Opts::new(name, help), labels);
        Ok(Self {
            conditions: gauge(
                "standby_operator_cluster_condition",
                "1 for the current status and reason of each condition",
                &[
                    "cluster_namespace",
                    "cluster_name",
                    "condition",
                    "status",
                    "reason",
                ],
            )?,
            node_healthy: gauge(
                "standby_operator_cluster_node_healthy",
                "1 if the node is reachable and working",
                &["cluster_namespace", "cluster_name", "cluster_node", "role"],
            )?,
            node_lag: gauge(
                "standby_operator_cluster_node_lag_entries",
                "Log entries by which the node is behind the primary",
                &["cluster_namespace", "cluster_name", "cluster_node"],
            )?,
            node_damaged: gauge(
                "standby_operator_cluster_node_last_damage_timestamp_seconds",
                "When a scrub last found new damage on the node",
                &["cluster_namespace", "cluster_name", "cluster_node"],
            )?,
            relay_missing: gauge(
                "standby_operator_cluster_relay_missing",
                "1 for each ready host that should run a relay, but has no ready one",
                &["cluster_namespace", "cluster_name", "host"],
            )?,
            slow_latency: GaugeVec::new(
                Opts::new(
                    "standby_operator_cluster_slow_node_latency_seconds",
                    "Time that a slow node, and its fastest peer, take to make a write durable",
                ),
                &["cluster_namespace", "cluster_name", "cluster_node", "of"],
            )?,
            failovers: IntCounterVec::new(
                Opts::new(
                    "standby_operator_cluster_failovers_total",
                    "Changes of the primary under this leader",
                ),
                &["cluster_namespace", "cluster_name", "kind"],
            )?,
            failover_time: gauge(
                "standby_operator_cluster_last_failover_timestamp_seconds",
                "When the last failover began",
                &["cluster_namespace", "cluster_name"],
            )?,
            failover_duration: GaugeVec::new(
                Opts::new(
                    "standby_operator_cluster_last_failover_duration_seconds",
                    "Time from the first sign of the last failure until writes resumed",
                ),
                &["cluster_namespace", "cluster_name"],
            )?,
            certificate_expiry: gauge(
                "standby_operator_cluster_certificate_expiry_timestamp_seconds",
                "When the first of the cluster's certificates expires",
                &["cluster_namespace", "cluster_name", "secret"],
            )?,
            certificate_overdue: gauge(
                "standby_operator_cluster_certificate_overdue_timestamp_seconds",
                "When the first of the cluster's certificates is overdue for renewal",
                &["cluster_namespace", "cluster_name", "secret"],
            )?,
        })
    }

    fn add(&self, key: &Key, cluster: &Cluster) {
        let of_cluster = [key.namespace.as_str(), key.name.as_str()];
        let set = |gauge: &IntGaugeVec, labels: &[&str], value| {
            let labels = [&of_cluster[..], labels].concat();
            gauge.with_label_values(&labels).set(value);
        };
        for [condition, status, reason] in &cluster.conditions {
            set(&self.conditions, &[condition, status, reason], 1);
        }
        for node in &cluster.nodes {
            let labels = [node.name.as_str(), node.role.as_str()];
            set(&self.node_healthy, &labels, node.healthy.into());
            if let Some(lag) = node.lag {
                set(&self.node_lag, &[&node.name], lag);
            }
            for (of, micros) in ["node", "peer"].into_iter().zip(node.latency_micros) {
                let Some(micros) = micros else { continue };
                let labels = [of_cluster[0], of_cluster[1], &node.name, of];
                let seconds = Duration::from_micros(micros.unsigned_abs()).as_secs_f64();
                self.slow_latency.with_label_values(&labels).set(seconds);
            }
        }
        for (node, time) in &cluster.damaged {
            set(&self.node_damaged, &[node], *time);
        }
        for host in &cluster.hosts_without_relay {
            set(&self.relay_missing, &[host], 1);
        }
        for (kind, count) in [
            ("failover", cluster.failovers),
            ("switchover", cluster.switchovers),
        ] {
            let labels = [of_cluster[0], of_cluster[1], kind];
            self.failovers.with_label_values(&labels).inc_by(count);
        }
        if let Some((began, total_ms)) = cluster.last_failover {
            set(&self.failover_time, &[], began);
            if let Some(ms) = total_ms.and_then(|ms| i32::try_from(ms).ok()) {
                let duration = self.failover_duration.with_label_values(&of_cluster);
                duration.set(f64::from(ms) / 1_000.0);
            }
        }
        let own = cluster.certificates.iter();
        let own = own.map(|(secret, certificate)| (secret, certificate.expiry));
        let supplied = cluster.supplied.iter();
        let all = own.chain(supplied.map(|(supplied, expiry)| (&supplied.secret, *expiry)));
        if let Some((secret, first)) = all.clone().min_by_key(|(_, expiry)| expiry.expires) {
            set(
                &self.certificate_expiry,
                &[secret],
                first.expires.as_second(),
            );
        }
        if let Some((secret, first)) = all.min_by_key(|(_, expiry)| expiry.overdue) {
            set(
                &self.certificate_overdue,
                &[secret],
                first.overdue.as_second(),
            );
        }
    }

    fn all(&self) -> [&dyn Collector; 11] {
        [
            &self.conditions,
            &self.node_healthy,
            &self.node_lag,
            &self.node_damaged,
            &self.relay_missing,
            &self.slow_latency,
            &self.failovers,
            &self.failover_time,
            &self.failover_duration,
            &self.certificate_expiry,
            &self.certificate_overdue,
        ]
    }
}

impl Collector for Clusters {
    fn desc(&self) -> Vec<&Desc> {
        let all = self.described.all().into_iter();
        all.flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let series = Series::new().expect("the same definitions were valid at startup");
        for (key, cluster) in self.tracked.lock().iter() {
            series.add(key, cluster);
        }
        series
            .all()
            .into_iter()
            .flat_map(Collector::collect)
            .collect()
    }
}

#[cfg(test)]
pub(super) mod tests;
