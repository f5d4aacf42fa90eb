//! The size and lag of each replica group.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::{GaugeVec, Opts, Registry};
use standby_api::GroupStatus;

use crate::key::Key;

/// The name and help text of a metric, and its value for a group if that is known.
type Definition = (&'static str, &'static str, fn(&GroupStatus) -> Option<f64>);

#[allow(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
const DEFINITIONS: [Definition; 5] = [
    (
        "standby_operator_group_lag_seconds",
        "Age of the oldest data that a replica group serves",
        |group| Some(group.lag_ms? as f64 / 1_000.0),
    ),
    (
        "standby_operator_group_lag_bytes",
        "Size of the committed writes that a replica group lacks",
        |group| Some(group.lag_bytes? as f64),
    ),
    (
        "standby_operator_group_instances",
        "Desired number of nodes in a replica group",
        |group| Some(group.instances.into()),
    ),
    (
        "standby_operator_group_ready_instances",
        "Number of nodes in a replica group's Service",
        |group| Some(group.ready_instances.into()),
    ),
    (
        "standby_operator_group_in_sync",
        "1 while every node of a replica group is reachable and caught up",
        |group| Some(u8::from(group.in_sync).into()),
    ),
];

/// Gauges by cluster and group.
pub struct GroupMetrics {
    gauges: Vec<GaugeVec>,
    groups: Mutex<BTreeMap<Key, Vec<GroupStatus>>>,
}

impl GroupMetrics {
    pub(super) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let mut gauges = Vec::new();
        for (name, help, _) in DEFINITIONS {
            let labels = ["cluster_namespace", "cluster_name", "group"];
            let gauge = GaugeVec::new(Opts::new(name, help), &labels)?;
            registry.register(Box::new(gauge.clone()))?;
            gauges.push(gauge);
        }
        let groups = Mutex::default();
        Ok(Self { gauges, groups })
    }

    /// Replaces the groups of a cluster.
    pub fn record(&self, key: &Key, groups: &[GroupStatus]) {
        let mut all = self.groups.lock();
        if groups.is_empty() {
            all.remove(key);
        } else {
            all.insert(key.clone(), groups.to_vec());
        }
    }

    /// Sets the gauges before a scrape. Removed groups lose their series.
    pub(super) fn refresh(&self) {
        let all = self.groups.lock();
        for (gauge, (_, _, value_of)) in self.gauges.iter().zip(DEFINITIONS) {
            gauge.reset();
            for (key, groups) in all.iter() {
                for (group, value) in groups
                    .iter()
                    .filter_map(|group| Some((group, value_of(group)?)))
                {
                    let labels = [&key.namespace, &key.name, &group.name];
                    gauge.with_label_values(&labels).set(value);
                }
            }
        }
    }
}
