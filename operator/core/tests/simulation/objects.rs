//! Presents the simulated pods, PVCs and hosts as Kubernetes objects, for the operator's own observation.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ContainerState, ContainerStateRunning, ContainerStateTerminated, ContainerStatus, Node,
    PersistentVolumeClaim, PersistentVolumeClaimSpec, Pod as PodObject, PodCondition, PodSpec,
    PodStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use standby_api::names;
use standby_core::ClusterId;
use standby_operator_core::model::NodeFacts;
use standby_operator_core::observe::{self, Hosts, Objects, Volumes};
use standby_operator_core::resources::pod;

use super::{Host, Pod, Pvc, Sim};

impl Hosts for Sim {
    fn host(&self, name: &str) -> Option<Arc<Node>> {
        let state = self.hosts.get(name)?;
        assert_eq!(*state, Host::Ready, "only ready hosts have objects");
        Some(Arc::default())
    }

    fn host_by_name_or_label(&self, name: &str) -> Option<Arc<Node>> {
        self.host(name)
    }
}

impl Sim {
    pub fn uid(&self) -> &str {
        self.resource.metadata.uid.as_deref().expect("a UID")
    }

    /// The cluster ID that the operator finds on the view or the PVCs.
    pub(super) fn adopted_id(&self) -> Option<ClusterId> {
        observe::adopted_id(self.view.as_deref(), &self.pvc_objects(), "db", self.uid())
    }

    /// Derives the facts about the nodes, without their streams, and updates those about the backup pods.
    pub(super) fn read_objects(&mut self) -> Option<BTreeMap<String, NodeFacts>> {
        let mut first_seen = self.first_seen.take()?;
        let nodes = (self.pods.iter()).map(|(name, pod)| self.pod_object(name, pod));
        let pods = nodes.chain(self.task_pods.values().cloned());
        let objects = Objects {
            name: "db",
            uid: self.uid(),
            pods: pods.map(Arc::new).collect(),
            pvcs: self.pvc_objects(),
            hosts: self,
        };
        let nodes = observe::nodes(&objects, &Volumes::default(), &mut first_seen, self.now());
        self.backups.pods = observe::task_pods(&objects);
        self.first_seen = Some(first_seen);
        Some(nodes)
    }

    fn owner(&self) -> Vec<OwnerReference> {
        vec![OwnerReference {
            kind: "StandbyCluster".to_owned(),
            uid: self.uid().to_owned(),
            ..OwnerReference::default()
        }]
    }

    fn pvc_objects(&self) -> Vec<Arc<PersistentVolumeClaim>> {
        let object = |pvc: &Pvc| PersistentVolumeClaim {
            metadata: ObjectMeta {
                uid: Some(pvc.uid.clone()),
                owner_references: pvc.owned.then(|| self.owner()),
                deletion_timestamp: pvc.deleting.then(|| Time(self.operator.moment().wall)),
                ..pvc.metadata.clone()
            },
            spec: Some(PersistentVolumeClaimSpec {
                volume_name: pvc.volume.clone(),
                ..PersistentVolumeClaimSpec::default()
            }),
            status: None,
        };
        self.pvcs.values().map(object).map(Arc::new).collect()
    }

    fn pod_object(&self, name: &str, pod: &Pod) -> PodObject {
        let role = pod.role_label.clone();
        let component = pod.never_promoted.then_some(names::COMPONENT_REPLICA);
        let labels = [
            (names::LABEL_ROLE, role),
            ("app.kubernetes.io/component", component.map(String::from)),
        ];
        let labels = (labels.into_iter()).filter_map(|(key, value)| Some((key.into(), value?)));
        let built_from = (names::ANNOTATION_BUILT_FROM.into(), pod.built_from.clone());
        let ready = PodCondition {
            type_: "Ready".to_owned(),
            status: if self.follows_or_leads(name) {
                "True"
            } else {
                "False"
            }
            .to_owned(),
            ..PodCondition::default()
        };
        let container = pod.last_run.map(|run| {
            let exit = (pod.process.is_none()).then(|| (1, self.volume_refusal(name)));
            ContainerStatus {
                container_id: Some(format!("c-{run}")),
                image: pod.image.clone(),
                ..container_status(pod::CONTAINER, exit)
            }
        });
        PodObject {
            metadata: ObjectMeta {
                name: Some(name.to_owned()),
                uid: Some(pod.uid.clone()),
                labels: Some(labels.collect()),
                annotations: Some([built_from].into()),
                owner_references: Some(self.owner()),
                creation_timestamp: pod.created_at.map(Time),
                deletion_timestamp: (pod.deleting_since).map(|_| Time(self.operator.moment().wall)),
                ..ObjectMeta::default()
            },
            spec: Some(PodSpec {
                node_name: pod.host.clone(),
                ..PodSpec::default()
            }),
            status: Some(PodStatus {
                pod_ip: pod.host.as_ref().map(|_| pod.ip.clone()),
                conditions: Some(vec![ready]),
                container_statuses: Some(Vec::from_iter(container)),
                ..PodStatus::default()
            }),
        }
    }
}

/// The status of a container that runs, or that has exited with a code and a termination message.
pub fn container_status(name: &str, exit: Option<(i32, Option<String>)>) -> ContainerStatus {
    let running = exit.is_none().then(ContainerStateRunning::default);
    let terminated = exit.map(|(exit_code, message)| ContainerStateTerminated {
        exit_code,
        message,
        ..ContainerStateTerminated::default()
    });
    ContainerStatus {
        name: name.to_owned(),
        state: Some(ContainerState {
            running,
            terminated,
            waiting: None,
        }),
        ..ContainerStatus::default()
    }
}
