//! The state of each cluster's backups and mirror.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use prometheus::{GaugeVec, Opts, Registry};
use standby_api::backup::BackupStatus;
use standby_api::migration::MirrorStatus;

use crate::key::Key;

/// The name and help text of a metric, and its value if that is known.
type Definition<S> = (&'static str, &'static str, fn(&S) -> Option<f64>);

#[allow(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
pub(super) const BACKUPS: &[Definition<BackupStatus>] = &[
    (
        "standby_operator_backup_lag_seconds",
        "Age of the oldest committed write that is not archived",
        |backup| Some(backup.lag_ms? as f64 / 1_000.0),
    ),
    (
        "standby_operator_backup_stored_bytes",
        "Size of the archive in the store",
        |backup| Some(backup.stored_bytes? as f64),
    ),
    (
        "standby_operator_backup_gaps",
        "Number of gaps in the archive",
        |backup| Some(backup.gaps() as f64),
    ),
    (
        "standby_operator_backup_last_base_timestamp_seconds",
        "Time of the newest base backup",
        |backup| backup.last_base.as_ref().map(seconds),
    ),
    (
        "standby_operator_backup_base_due_timestamp_seconds",
        "Since when a base backup has been due",
        |backup| backup.base_due_since.as_ref().map(seconds),
    ),
    (
        "standby_operator_backup_last_verified_timestamp_seconds",
        "When a verification last succeeded",
        |backup| backup.last_verified.as_ref().map(seconds),
    ),
    (
        "standby_operator_backup_verification_due_timestamp_seconds",
        "Since when a verification has been due",
        |backup| backup.verification_due_since.as_ref().map(seconds),
    ),
];

#[allow(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
pub(super) const MIRRORS: &[Definition<MirrorStatus>] = &[
    (
        "standby_operator_mirror_lag_seconds",
        "How far the cluster is behind the etcd that it follows",
        |mirror| Some(mirror.lag_ms? as f64 / 1_000.0),
    ),
    (
        "standby_operator_mirror_lag_revisions",
        "Number of revisions of the followed etcd that are not copied yet",
        |mirror| Some(mirror.lag_revisions()? as f64),
    ),
    (
        "standby_operator_mirror_cutting_over",
        "Whether a cutover is in progress, during which neither side accepts writes",
        |mirror| Some(mirror.phase.is_cutting_over().into()),
    ),
];

#[allow(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
fn seconds(time: &Time) -> f64 {
    time.0.as_second() as f64
}

/// Gauges by cluster, for a part `S` of the status.
pub struct StatusMetrics<S: 'static> {
    definitions: &'static [Definition<S>],
    gauges: Vec<GaugeVec>,
    values: Mutex<BTreeMap<Key, Vec<Option<f64>>>>,
}

impl<S> StatusMetrics<S> {
    pub(super) fn new(
        registry: &Registry,
        definitions: &'static [Definition<S>],
    ) -> Result<Self, prometheus::Error> {
        let mut gauges = Vec::new();
        for &(name, help, _) in definitions {
            let labels = ["cluster_namespace", "cluster_name"];
            let gauge = GaugeVec::new(Opts::new(name, help), &labels)?;
            registry.register(Box::new(gauge.clone()))?;
            gauges.push(gauge);
        }
        let values = Mutex::default();
        Ok(Self {
            definitions,
            gauges,
            values,
        })
    }

    /// Replaces the values of a cluster.
    pub fn record(&self, key: &Key, status: Option<&S>) {
        let values = |status| {
            self.definitions
                .iter()
                .map(|(_, _, value_of)| value_of(status))
                .collect()
        };
        let mut all = self.values.lock();
        match status {
            Some(status) => all.insert(key.clone(), values(status)),
            None => all.remove(key),
        };
    }

    /// Sets the gauges before a scrape. Unknown values have no series.
    pub(super) fn refresh(&self) {
        let all = self.values.lock();
        self.gauges.iter().for_each(GaugeVec::reset);
        for (key, values) in all.iter() {
            for (gauge, value) in self.gauges.iter().zip(values) {
                if let Some(value) = value {
                    let labels = [&key.namespace, &key.name];
                    gauge.with_label_values(&labels).set(*value);
                }
            }
        }
    }
}
