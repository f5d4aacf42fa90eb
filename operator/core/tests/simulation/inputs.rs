//! The user actions and faults that tests apply to the simulated cluster.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};
use standby_api::{Durability, StandbyClusterSpec, StandbyClusterStatus};
use standby_core::Micros;
use standby_operator_core::reconciler::Reconciler;

use super::{Host, Sim};

impl Sim {
    /// The spec, in a new generation of the resource.
    pub fn edit(&mut self) -> &mut StandbyClusterSpec {
        *self.resource.metadata.generation.get_or_insert_default() += 1;
        &mut self.resource.spec
    }

    /// Replaces a top-level field of the spec.
    pub fn set_field(&mut self, field: &str, value: Value) {
        let mut spec = json!(self.resource.spec);
        spec[field] = value;
        *self.edit() = serde_json::from_value(spec).expect("a spec");
    }

    /// Applies a JSON merge patch to the spec.
    pub fn patch(&mut self, patch: &Value) {
        self.note(&format!("the spec is patched with {patch}"));
        let mut spec = json!(self.resource.spec);
        json_patch::merge(&mut spec, patch);
        *self.edit() = serde_json::from_value(spec).expect("a spec");
    }

    pub fn set_image(&mut self, image: &str) {
        self.edit().image = Some(image.to_owned());
    }

    /// A single node needs `durability: Available`. Any other number gets the default.
    pub fn scale(&mut self, instances: i32) {
        let spec = self.edit();
        spec.instances = instances;
        spec.durability = match instances {
            1 => Durability::Available,
            _ => Durability::Strict,
        };
    }

    /// Adds, scales or removes the replica group `eu`, whose nodes never take over.
    pub fn set_group(&mut self, instances: i32) {
        self.note(&format!("group eu is set to {instances} instances"));
        let groups = &mut self.edit().replica_groups;
        if instances == 0 {
            groups.clear();
        } else if let Some(group) = groups.first_mut() {
            group.instances = instances;
        } else {
            let groups = json!([{"name": "eu", "instances": instances}]);
            self.set_field("replicaGroups", groups);
        }
    }

    /// Every class exists, except for `missing`.
    pub fn set_class(&mut self, class: Option<&str>) {
        self.note(&format!("the storage class is set to {class:?}"));
        self.edit().storage.storage_class_name = class.map(str::to_owned);
    }

    /// Opens or closes the maintenance window.
    pub fn set_window(&mut self, open: bool) {
        let leap_day = json!({"schedule": "0 0 29 2 *", "durationMinutes": 1});
        let windows = if open { vec![] } else { vec![leap_day] };
        self.set_field("maintenance", json!({"windows": windows}));
    }

    /// Sets the annotation `standby.dev/NAME`.
    pub fn request(&mut self, name: &str, value: &str) {
        let annotations = self.resource.metadata.annotations.get_or_insert_default();
        annotations.insert(format!("standby.dev/{name}"), value.to_owned());
    }

    /// Sets a request of the form `TARGET@EPOCH`, for the recorded epoch.
    pub fn request_in_epoch(&mut self, name: &str, target: &str) {
        let epoch = self.view.as_ref().map_or(0, |view| view.spec.epoch);
        self.request(name, &format!("{target}@{epoch}"));
    }

    pub fn request_restart(&mut self, names: &[&str]) {
        let with_uid = |name: &&str| format!("{name}@{}", self.pods[*name].uid);
        let pods: Vec<String> = names.iter().map(with_uid).collect();
        self.request("restart", &pods.join(","));
    }

    /// Starts the deletion of the resource.
    pub fn delete_cluster(&mut self) {
        self.resource.metadata.deletion_timestamp = Some(Time(self.operator.moment().wall));
    }

    /// Garbage-collects what the resource owns, and creates it again with the same spec.
    pub fn recreate_cluster(&mut self) {
        self.pods.clear();
        self.backups.pods.clear();
        self.task_pods.clear();
        self.started.clear();
        self.pvcs.retain(|_, pvc| !pvc.owned);
        self.view = None;
        self.published = None;
        self.resource.metadata.uid = Some(format!("cluster-{}", self.next_number()));
        self.resource.metadata.deletion_timestamp = None;
        self.resource.status = Some(StandbyClusterStatus::default());
        self.restart_operator();
    }

    /// Starts a new leader, which knows only what the API server has stored.
    pub fn restart_operator(&mut self) {
        self.operator.reconciler = Reconciler::default();
        self.view_response = None;
        self.endpoint_responses.clear();
        self.last_reports.clear();
    }

    /// Removes the fields of the status that the CRD of an earlier release lacks.
    pub fn prune_status(&mut self) {
        let mut status = json!(self.status());
        status["committed"].take();
        if let Some(rollout) = status["rollout"].as_object_mut() {
            rollout.remove("previous");
        }
        self.resource.status = serde_json::from_value(status).expect("a status");
    }

    pub fn advance(&mut self, millis: u64) {
        self.operator.advance(millis);
    }

    pub fn delete_pod(&mut self, name: &str) {
        if let Some(pod) = self.pods.get_mut(name) {
            pod.deleting_since.get_or_insert(self.operator.now);
        }
    }

    pub fn delete_pvc(&mut self, name: &str) {
        if let Some(pvc) = self.pvcs.get_mut(name) {
            pvc.deleting = true;
        }
    }

    /// Marks a node's PVC as lost. A process that still uses the volume does not notice.
    pub fn lose_volume(&mut self, name: &str) {
        if let Some(pvc) = self.pvcs.get_mut(name) {
            pvc.lost = true;
        }
    }

    pub fn crash(&mut self, name: &str) {
        if let Some(pod) = self.pods.get_mut(name) {
            pod.process = None;
        }
    }

    pub fn set_exit_unreported(&mut self, name: &str, unreported: bool) {
        if let Some(pod) = self.pods.get_mut(name) {
            pod.exit_unreported = unreported;
        }
    }

    /// Crashes the node and rolls its volume back to before it stored any view.
    pub fn roll_back(&mut self, name: &str) {
        self.crash(name);
        self.volume_mut(name).adopted = None;
    }

    /// Damages the node's volume, if it has one. The node does not notice.
    pub fn damage(&mut self, name: &str) {
        let now = self.now();
        if self.volume(name).is_some() {
            self.volume_mut(name).damaged_at.get_or_insert(now);
        }
    }

    /// Drops everything that this node sends to the primary.
    pub fn mute(&mut self, name: &str) {
        self.muted.insert(name.to_owned(), self.now());
    }

    /// Cuts these nodes off from the operator and from all other nodes. Clients still reach them.
    pub fn isolate(&mut self, names: &[&str]) {
        self.isolated = names.iter().map(|name| (*name).to_owned()).collect();
        self.partitioned.extend(self.isolated.clone());
    }

    /// Lets the operator reach the node again, and all others if it was cut off with them.
    pub fn reconnect_node(&mut self, name: &str) {
        self.partitioned.remove(name);
        if self.isolated.contains(name) {
            self.partitioned = &self.partitioned - &self.isolated;
            self.isolated.clear();
        }
    }

    /// Ends all partitions.
    pub fn reconnect(&mut self) {
        self.partitioned.clear();
        self.isolated.clear();
    }

    /// Fills the disk of this node alone, at its present size.
    pub fn fill_disk(&mut self, name: &str) {
        let free = self.file_system_bytes(name).saturating_sub(self.store.disk);
        self.volume_mut(name).used_bytes = free;
    }

    /// Puts a host into the state that `state` returns for the current time.
    pub fn set_host(&mut self, name: &str, state: fn(Micros) -> Host) {
        let state = state(self.now());
        for pod in self.pods.values_mut() {
            if state.is_down() && pod.host.as_deref() == Some(name) {
                pod.process = None;
            }
        }
        let previous = self.hosts.insert(name.to_owned(), state);
        if previous.is_some_and(Host::is_down) && !state.is_down() {
            self.recovered_at.insert(name.to_owned(), self.now());
        }
    }
}
