//! From the checked specification to what the planner needs of it.

use standby_api::{Deletion, Durability, FailoverMode, StandbyCluster};

use crate::detect::Thresholds;
use crate::observe::{ClusterFacts, DesiredResources};
use crate::orders::Requests;
use crate::resources::{meta, pod};
use crate::spec::validate::ValidatedCluster;

/// The names of the pods there should be, in order of their serials.
#[must_use]
pub fn wanted(cluster: &ValidatedCluster) -> Vec<String> {
    (1_u32..)
        .take(cluster.instances)
        .map(|serial| meta::pod_name(&cluster.name, serial))
        .collect()
}

/// What the planner needs of a cluster: the specification in force, and what its resource says now.
#[must_use]
pub fn cluster_facts(cluster: &ValidatedCluster, object: &StandbyCluster) -> ClusterFacts {
    let orders = object.metadata.annotations.as_ref().map(Requests::read);
    // Volumes are kept even if that was asked for in an edit that is wrong elsewhere, and so not in
    // force: its author counts on it, and what is deleted does not come back.
    let retain = object.spec.storage.deletion_policy == Deletion::Retain;
    ClusterFacts {
        name: cluster.name.clone(),
        namespace: cluster.namespace.clone(),
        id: cluster.id.clone(),
        // Also of a specification that is not valid: it was looked at.
        generation: object.metadata.generation.unwrap_or_default(),
        wanted: wanted(cluster),
        deleting: object.metadata.deletion_timestamp.is_some(),
        retain_volumes: cluster.storage.retain || retain,
        may_go_alone: cluster.durability == Durability::Available,
        automatic: cluster.failover_mode == FailoverMode::Automatic,
        thresholds: Thresholds {
            phi: f64::from(cluster.detection.phi),
            silence_min: cluster.detection.silence_min,
            silence_max: cluster.detection.silence_max,
        },
        replace_after: cluster.replace_after,
        stuck_write_timeout: cluster.detection.stuck_writes,
        requests: orders.unwrap_or_default(),
        policy: cluster.policy.clone(),
        hibernated: cluster.hibernated,
        // The status keeps the epoch of a view that was lost.
        had_view: object
            .status
            .as_ref()
            .is_none_or(|status| status.epoch.is_some()),
        desired: DesiredResources {
            built_from: pod::built_from(cluster),
            storage_bytes: cluster.storage.size_bytes,
        },
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use standby_api::{StandbyClusterSpec, StandbyClusterStatus};

    use super::*;
    use crate::spec::validate::{Settings, validate};

    /// A cluster with this policy and as many nodes.
    fn object(policy: &str, instances: i32) -> StandbyCluster {
        serde_json::from_value(json!({
            "apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
            "metadata": {"name": "db", "namespace": "shop", "uid": "u"},
            "spec": {"instances": instances, "storage": {"size": "1Gi", "deletionPolicy": policy}}
        }))
        .expect("a cluster")
    }

    fn valid(object: &StandbyCluster) -> Option<ValidatedCluster> {
        let settings = Settings {
            node_image: "node:1".into(),
            operator_namespace: "operators".into(),
            version: "0.1.0".into(),
        };
        validate(object, &settings, None).ok()
    }

    #[test]
    fn volumes_are_kept_if_the_specification_in_force_or_the_one_that_stands_there_says_so() {
        let in_force = valid(&object("Delete", 3)).expect("it is valid");
        assert!(!cluster_facts(&in_force, &object("Delete", 3)).retain_volumes);
        let wrong = object("Retain", 99);
        assert!(valid(&wrong).is_none(), "it does not come into force");
        assert!(cluster_facts(&in_force, &wrong).retain_volumes);
        let unread = StandbyCluster::new("db", StandbyClusterSpec::for_unread());
        assert!(cluster_facts(&in_force, &unread).retain_volumes);
        let kept = valid(&object("Retain", 3)).expect("it is valid");
        assert!(cluster_facts(&kept, &object("Delete", 99)).retain_volumes);
    }

    #[test]
    fn only_a_status_without_an_epoch_says_that_no_view_was_ever_recorded() {
        let mut looked_at = object("Delete", 3);
        let cluster = valid(&looked_at).expect("it is valid");
        assert!(cluster_facts(&cluster, &looked_at).had_view);
        for epoch in [None, Some(1)] {
            looked_at.status = Some(StandbyClusterStatus {
                epoch,
                ..StandbyClusterStatus::default()
            });
            let facts = cluster_facts(&cluster, &looked_at);
            assert_eq!(facts.had_view, epoch.is_some());
        }
    }
}
