//! Validates a `StandbyCluster` and converts it to a [`ValidatedCluster`].
//!
//! The rest of the operator reads the validated form, not the raw spec (except for one field, in
//! [`cluster_facts`](crate::model::cluster_facts)). The API server has already checked most of the
//! spec. This module also catches what it cannot check and what an older schema accepted.

pub use super::invalid::{Invalid, InvalidCluster};
pub use super::quantity::whole as bytes;
pub use super::validated::{
    PodHistory, Settings, TrialState, ValidatedCluster, ValidatedDetection, ValidatedStorage,
};

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use standby_api::{
    Deletion, Durability, Promotion, StandbyCluster, StandbyClusterSpec, Storage, names,
};
use standby_core::detect::Thresholds;
use standby_core::{ClusterId, Micros};

use super::certificates::{self, Certificates};
use super::invalid::{check_range, or_error, unusable_name};
use super::pod_settings::PodSettings;
use super::sites::{self, Sites};
use super::{backup, groups, metadata, quantity, relay, scrub, services, users};
use crate::spec::policy::{Limit, Policy, Window};

/// Minimum volume size. The log needs an active file and two preallocated ones of 64 MiB each, and
/// retains up to a quarter of the volume for nodes that reconnect. The engine's journals take up to
/// 128 MiB. A smaller volume would run out of space almost immediately.
const STORAGE_BYTES_MIN: u64 = 1 << 30;

/// Validates a resource. `adopted` is the cluster ID on PVCs that an earlier cluster of the same
/// name left behind (`standby.dev/cluster-id`), if any.
pub fn validate(
    cluster: &StandbyCluster,
    settings: &Settings,
    adopted: Option<ClusterId>,
) -> Result<ValidatedCluster, InvalidCluster> {
    let mut validator = Validator::default();
    let mut validated = validator.check(cluster, settings, adopted);
    validated.groups = validator.groups(cluster, settings, &validated.id);
    if !validator.0.is_empty() {
        return Err(InvalidCluster(validator.0));
    }
    Ok(validated)
}

/// Keeps enough of an invalid resource to keep failover working, for an operator that has seen
/// no valid version of it.
///
/// Invalid fields fall back to their defaults. `existing` is the highest serial number among the
/// pods and PVCs, and keeps the cluster from scaling down. Use the result to build missing pods and
/// nothing else. Returns `None` if the name, namespace or UID is missing.
#[must_use]
pub fn validate_for_failover(
    cluster: &StandbyCluster,
    settings: &Settings,
    adopted: Option<ClusterId>,
    existing: u32,
) -> Option<ValidatedCluster> {
    let mut validator = Validator::default();
    let mut partial = validator.check(cluster, settings, adopted);
    if partial.name.is_empty() || partial.namespace.is_empty() || partial.uid.is_empty() {
        return None;
    }
    let existing = usize::try_from(existing).unwrap_or_default();
    let max_instances = usize::try_from(names::INSTANCES_MAX).unwrap_or_default();
    partial.instances = partial.instances.min(max_instances).max(existing).max(1);
    let default = standby_api::Failover::default();
    let is_invalid = |prefix: &str| {
        validator
            .0
            .iter()
            .any(|error| error.field.starts_with(prefix))
    };
    let bad_detection = is_invalid("spec.failover.detection");
    let bad_replace_after = is_invalid("spec.failover.replaceAfterMs");
    if bad_detection {
        partial.detection = Validator::default().detection(&default.detection);
    }
    if bad_replace_after {
        let default = u64::try_from(default.replace_after_ms).unwrap_or_default();
        partial.replace_after = Micros::from_millis(default);
    }
    // The default policy requests no optional switchovers.
    partial.policy = Policy::default();
    partial.groups = validator.groups(cluster, settings, &partial.id);
    Some(partial)
}

/// Collects validation errors, so that the user sees all of them at once.
#[derive(Default)]
struct Validator(Vec<Invalid>);

impl Validator {
    fn check(
        &mut self,
        cluster: &StandbyCluster,
        settings: &Settings,
        adopted: Option<ClusterId>,
    ) -> ValidatedCluster {
        let meta = &cluster.metadata;
        let spec = &cluster.spec;
        let name = self.present("metadata.name", meta.name.clone());
        self.name(&name);
        let instances = self.range(
            "spec.instances",
            spec.instances.into(),
            1,
            names::INSTANCES_MAX.into(),
        );
        if spec.instances == 1 && spec.durability == Durability::Strict {
            self.0.push(Invalid::single_strict());
        }
        let wave = spec.maintenance.wave.unwrap_or_default();
        self.range("spec.maintenance.wave", wave.into(), 0, 1_000);
        sites::check(spec, &mut self.0);
        let size_bytes = self.size(&spec.storage.size);
        let storage = self.storage(&spec.storage, size_bytes);
        let uid = self.present("metadata.uid", meta.uid.clone());
        let shared_id = spec.replica_of.as_ref().map(|home| &home.cluster_id);
        let replace_after_ms = spec.failover.replace_after_ms;
        ValidatedCluster {
            pod: PodSettings::validate(spec, settings, &storage, &mut self.0),
            policy: self.policy(&spec.failover, &spec.maintenance),
            certificates: Certificates {
                extra_names: certificates::extra_names(&name, &spec.tls, &mut self.0),
                cluster_domain: settings.cluster_domain.clone(),
                revocation: None,
            },
            inherited: metadata::inherited(spec, &mut self.0),
            services: services::validate(spec, &mut self.0),
            relay: (spec.relay.as_ref()).map(|given| relay::validate(given, spec, &mut self.0)),
            backups: backup::validate(&name, spec, &mut self.0),
            users: users::validate(&name, spec, &mut self.0),
            declarations: None,
            name,
            namespace: self.present("metadata.namespace", meta.namespace.clone()),
            id: adopted.unwrap_or_else(|| ClusterId(shared_id.unwrap_or(&uid).clone())),
            uid,
            instances: usize::try_from(instances).unwrap_or_default(),
            synchronous_standbys: self.synchronous_standbys(spec),
            storage,
            scrub: scrub::validate(&spec.scrub, &mut self.0),
            detection: self.detection(&spec.failover.detection),
            replace_after: self.millis(
                "spec.failover.replaceAfterMs",
                replace_after_ms,
                1_000,
                86_400_000,
            ),
            generation: meta.generation.unwrap_or_default(),
            interface: spec.interface,
            group: None,
            never_promoted: false,
            groups: Vec::new(),
            sites: Sites {
                feed: spec.feed.clone(),
                replica_of: spec.replica_of.clone(),
                ..Sites::default()
            },
            replace_slow_nodes: spec.failover.replace_slow_nodes,
            durability: spec.durability,
            failover_mode: spec.failover.mode,
            default_requests: settings.default_requests.clone(),
            service_delay: settings.service_delay,
            network_policy: Some(spec.network_policy.clone()).filter(|policy| policy.enabled),
            history: PodHistory::default(),
            hibernated: spec.hibernated,
            protected: spec.deletion_protection,
            format_level: spec
                .format_level
                .map_or(0, |level| level.try_into().unwrap_or(0)),
            operator_namespace: settings.operator_namespace.clone(),
            version: settings.version.clone(),
        }
    }

    /// Checks the replica groups, after the cluster itself. The result is usable even with errors,
    /// to recreate pods.
    fn groups(
        &mut self,
        cluster: &StandbyCluster,
        settings: &Settings,
        id: &ClusterId,
    ) -> Vec<ValidatedCluster> {
        let max_instances = usize::try_from(names::INSTANCES_MAX).unwrap_or_default();
        let mut validated = Vec::new();
        for group in groups::check_list(&cluster.spec, &mut self.0) {
            let mut object = StandbyCluster::new("", groups::overlay(&cluster.spec, group));
            object.metadata.clone_from(&cluster.metadata);
            let mut own = Self::default();
            let mut spec = own.check(&object, settings, Some(id.clone()));
            spec.group = Some(group.name.clone());
            spec.never_promoted = group.promotion == Promotion::Never;
            spec.instances = spec.instances.min(max_instances);
            validated.push(spec);
            // Errors in inherited settings are reported once, for the cluster.
            own.0
                .retain(|error| *error != Invalid::single_strict() && !self.0.contains(error));
            self.0
                .extend(own.0.iter().map(|error| error.in_group(&group.name)));
        }
        validated
    }

    fn policy(
        &mut self,
        failover: &standby_api::Failover,
        maintenance: &standby_api::Maintenance,
    ) -> Policy {
        let limit = &failover.limit;
        let count = self.range("spec.failover.limit.count", limit.count.into(), 1, 10);
        let within = self.millis(
            "spec.failover.limit.withinMs",
            limit.within_ms,
            1_000,
            86_400_000,
        );
        let mut windows = Vec::new();
        for (at, given) in maintenance.windows.iter().enumerate() {
            let minutes = given.duration_minutes.into();
            match Window::new(&given.schedule, &given.time_zone, minutes) {
                Ok(window) => windows.push(window),
                Err(error) => {
                    let window = format!("spec.maintenance.windows[{at}]");
                    self.0.push(Invalid::window(&window, &error));
                }
            }
        }
        Policy {
            zones: failover.preference.zones.clone(),
            nodes: failover.preference.nodes.clone(),
            limit: Limit {
                count: usize::try_from(count).unwrap_or_default().max(1),
                within,
            },
            windows,
        }
    }

    fn present(&mut self, field: &'static str, value: Option<String>) -> String {
        value.unwrap_or_else(|| {
            let problem = "is missing: the resource did not come from an API server";
            self.0.push(Invalid::field(field, problem));
            String::new()
        })
    }

    fn name(&mut self, name: &str) {
        let max = names::CLUSTER_NAME_LENGTH_MAX;
        if !name.is_empty() && !names::is_valid(name, max) {
            self.0
                .push(Invalid::field("metadata.name", unusable_name(max, name)));
        }
    }

    fn range(&mut self, field: &'static str, given: i64, min: i64, max: i64) -> u64 {
        check_range(&mut self.0, field, given, min, max)
    }

    fn millis(&mut self, field: &'static str, given: i64, min: i64, max: i64) -> Micros {
        Micros::from_millis(self.range(field, given, min, max).min(max.unsigned_abs()))
    }

    fn size(&mut self, size: &Quantity) -> u64 {
        let bytes = quantity::whole(size).filter(|bytes| *bytes >= STORAGE_BYTES_MIN);
        let expected = "a quantity of at least 1Gi, such as 10Gi";
        or_error(bytes, "spec.storage.size", expected, &size.0, &mut self.0).unwrap_or(0)
    }

    fn storage(&mut self, storage: &Storage, size_bytes: u64) -> ValidatedStorage {
        let max_bytes = storage.max_size.as_ref().and_then(|given| {
            let bytes = quantity::whole(given).filter(|bytes| *bytes >= size_bytes);
            let field = "spec.storage.maxSize";
            let expected = "a quantity of at least storage.size";
            or_error(bytes, field, expected, &given.0, &mut self.0)
        });
        ValidatedStorage {
            size: storage.size.clone(),
            size_bytes,
            max_bytes,
            storage_class_name: storage.storage_class_name.clone(),
            retain: storage.deletion_policy == Deletion::Retain,
            hibernate_on_local_disks: storage.hibernate_on_local_disks,
        }
    }

    fn synchronous_standbys(&mut self, spec: &StandbyClusterSpec) -> usize {
        let field = "spec.synchronousStandbys";
        let given = spec.synchronous_standbys;
        self.range(field, given.into(), 1, 2);
        match (given, groups::candidates(spec)) {
            (2, 3..) => 2,
            (2, nodes) => {
                let problem =
                    format!("of 2 needs at least 3 nodes that may take over, was {nodes}");
                self.0.push(Invalid::field(field, problem));
                1
            }
            _ => 1,
        }
    }

    fn detection(&mut self, detection: &standby_api::Detection) -> ValidatedDetection {
        let given = detection.silence_min_ms;
        let min = detection.heartbeat_interval_ms.saturating_mul(2);
        let max = detection.silence_max_ms;
        if given < min || given > max {
            let field = "spec.failover.detection.silenceMinMs";
            let problem = format!("must be at least {min} and at most {max}, was {given}");
            self.0.push(Invalid::field(field, problem));
        }
        self.range("spec.failover.detection.phi", detection.phi.into(), 1, 16);
        ValidatedDetection {
            heartbeat_interval: self.millis(
                "spec.failover.detection.heartbeatIntervalMs",
                detection.heartbeat_interval_ms,
                20,
                5_000,
            ),
            thresholds: Thresholds {
                phi: detection.phi.into(),
                silence_min: self.millis(
                    "spec.failover.detection.silenceMinMs",
                    detection.silence_min_ms,
                    100,
                    60_000,
                ),
                silence_max: self.millis(
                    "spec.failover.detection.silenceMaxMs",
                    detection.silence_max_ms,
                    200,
                    600_000,
                ),
            },
            stuck_writes: self.millis(
                "spec.failover.detection.stuckWritesMs",
                detection.stuck_writes_ms,
                500,
                600_000,
            ),
        }
    }
}
