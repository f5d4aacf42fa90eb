//! The state of each cluster's replica groups, backups and mirror.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use parking_lot::Mutex;
use prometheus::{GaugeVec, Opts, Registry};
use standby_api::GroupStatus;
use standby_api::backup::BackupStatus;
use standby_api::migration::MirrorStatus;

use crate::key::Key;

/// The name and help text of a metric, and its value if that is known.
type Definition<S> = (&'static str, &'static str, fn(&S) -> Option<f64>);

#[allow(clippy::cast_precision_loss, reason = "Prometheus values are floats")]
pub(super) const GROUPS: &[Definition<GroupStatus>] = &[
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

/// One series: the index of its gauge, its replica group if it has one, and its value.
type Sample = (usize, Option<String>, f64);

/// Gauges by cluster, for a part `S` of the status.
pub struct StatusMetrics<S: 'static> {
    definitions: &'static [Definition<S>],
    /// Names the replica group, if a cluster has such a part for each.
    group_of: Option<fn(&S) -> String>,
    gauges: Vec<GaugeVec>,
    samples: Mutex<BTreeMap<Key, Vec<Sample>>>,
}

impl<S> StatusMetrics<S> {
    pub(super) fn new(
        registry: &Registry,
        definitions: &'static [Definition<S>],
        group_of: Option<fn(&S) -> String>,
    ) -> Result<Self, prometheus::Error> {
        let mut labels = vec!["cluster_namespace", "cluster_name"];
        labels.extend(group_of.map(|_| "group"));
        let mut gauges = Vec::new();
        for &(name, help, _) in definitions {
            let gauge = GaugeVec::new(Opts::new(name, help), &labels)?;
            registry.register(Box::new(gauge.clone()))?;
            gauges.push(gauge);
        }
        Ok(Self {
            definitions,
            group_of,
            gauges,
            samples: Mutex::default(),
        })
    }

    /// Replaces the values of a cluster. Unknown values have no series.
    pub fn record<'a>(&self, key: &Key, parts: impl IntoIterator<Item = &'a S>) {
        let mut samples = Vec::new();
        for part in parts {
            for (gauge, (_, _, value_of)) in self.definitions.iter().enumerate() {
                let group = self.group_of.map(|group_of| group_of(part));
                samples.extend(value_of(part).map(|value| (gauge, group, value)));
            }
        }
        let mut all = self.samples.lock();
        if samples.is_empty() {
            all.remove(key);
        } else {
            all.insert(key.clone(), samples);
        }
    }

    /// Sets the gauges before a scrape.
    pub(super) fn refresh(&self) {
        let all = self.samples.lock();
        self.gauges.iter().for_each(GaugeVec::reset);
        for (key, samples) in all.iter() {
            for (gauge, group, value) in samples {
                let labels = Vec::from_iter([&key.namespace, &key.name].into_iter().chain(group));
                self.gauges[*gauge].with_label_values(&labels).set(*value);
            }
        }
    }
}
