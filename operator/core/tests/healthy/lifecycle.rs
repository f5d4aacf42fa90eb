//! What users do to a healthy cluster now and then.

use serde_json::{Value, json};
use standby_api::OrderOutcome;
use standby_api::reasons::{EventReason, Phase};

use super::{Healthy, PRODUCTION_ETCD, PRODUCTION_ZEO};
use crate::simulation::Host;

const MINIMAL: &str = include_str!("../../../../docs/samples/minimal.yaml");
const AVAILABLE: &str = include_str!("../../../../docs/samples/available.yaml");
const SAMPLES: [&str; 4] = [MINIMAL, AVAILABLE, PRODUCTION_ETCD, PRODUCTION_ZEO];

impl Healthy {
    fn running(sample: &str) -> Self {
        let mut cluster = Self::new(sample);
        cluster.settle();
        cluster
    }

    fn change(&mut self, patch: &Value) {
        self.sim.patch(patch);
        self.step();
        self.settle();
    }
}

#[test]
fn creating_and_deleting_a_cluster_is_silent() {
    for sample in SAMPLES {
        let mut cluster = Healthy::running(sample);
        cluster.change(&json!({"deletionProtection": false}));
        cluster.sim.delete_cluster();
        cluster.run_until(|cluster| cluster.sim.phase() == Phase::Deleting);
    }
}

#[test]
fn restoring_a_cluster_is_silent() {
    for sample in [PRODUCTION_ETCD, PRODUCTION_ZEO] {
        let mut cluster = Healthy::new(sample);
        cluster.backup_pods.has_earlier_archive = true;
        cluster.settle();
        assert_eq!(cluster.count(EventReason::Restored), 1);
    }
}

#[test]
fn turning_on_backups_is_silent() {
    let mut cluster = Healthy::running(MINIMAL);
    let store = json!({"url": "s3://backups", "credentialsSecret": {"name": "s3"}});
    cluster.change(&json!({"backup": {"store": store}}));
    assert_eq!(cluster.count(EventReason::BackupCompleted), 1);
}

#[test]
fn upgrades_and_drains_are_silent() {
    for sample in [MINIMAL, PRODUCTION_ETCD] {
        let mut cluster = Healthy::running(sample);
        cluster.upgrade_operator("node:2");
        cluster.drain_hosts();
    }
}

#[test]
fn scaling_and_expanding_volumes_is_silent() {
    for sample in [MINIMAL, PRODUCTION_ETCD] {
        let mut cluster = Healthy::running(sample);
        cluster.change(&json!({"instances": 4, "storage": {"size": "30Gi"}}));
        assert_eq!(cluster.count(EventReason::PvcExpanded), 3);
        cluster.change(&json!({"instances": 3}));
        assert_eq!(cluster.sim.pods.len(), 3);
    }
}

#[test]
fn hibernating_and_resuming_is_silent() {
    for sample in SAMPLES {
        let mut cluster = Healthy::running(sample);
        cluster.sim.patch(&json!({"hibernated": true}));
        cluster.run_until(|cluster| cluster.sim.phase() == Phase::Hibernated);
        cluster.sim.restart_operator();
        cluster.change(&json!({"hibernated": false}));
        // Any other fault would raise the alert `StandbyClusterFailedOver`.
        assert_eq!(cluster.sim.status().failovers[0].fault, "Handover");
    }
}

#[test]
fn the_life_of_a_replica_group_is_silent() {
    let mut cluster = Healthy::running(MINIMAL);
    cluster.change(&json!({"replicaGroups": [{"name": "eu", "instances": 1}]}));
    assert_eq!(cluster.sim.condition("GroupsInSync"), "True/InSync");
    cluster.upgrade_operator("node:2");
    cluster.change(&json!({"replicaGroups": []}));
    cluster.run_until(|cluster| cluster.sim.pvcs.len() == 3);
}

#[test]
fn requests_are_silent() {
    let mut cluster = Healthy::running(PRODUCTION_ETCD);
    cluster.sim.request_in_epoch("switchover", "db-3");
    cluster.run_until(|cluster| cluster.sim.primary() == "db-3" && cluster.is_idle());
    cluster.sim.request_restart(&["db-3"]);
    cluster.sim.request("backup", "1");
    cluster.sim.request("verify-backup", "1");
    cluster.run_until(|cluster| {
        let rows = cluster.sim.status().orders.iter();
        rows.filter(|row| row.outcome == OrderOutcome::Done).count() == 4 && cluster.is_idle()
    });
}

#[test]
fn moving_intact_volumes_is_silent() {
    let mut cluster = Healthy::new(PRODUCTION_ETCD);
    cluster.sim.local_volumes = true;
    cluster.settle();
    cluster.change(&json!({"storage": {"storageClassName": "fast"}}));
    assert_eq!(cluster.sim.pvc_deletions.len(), 3);

    let host = cluster.sim.host_of(&cluster.sim.primary());
    cluster.sim.set_host(&host, |_| Host::Expiring);
    cluster.run_until(|cluster| cluster.sim.pvc_deletions.len() == 4 && cluster.is_idle());
}
