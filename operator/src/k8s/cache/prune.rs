//! Removes unused fields from cached objects. With thousands of pods they would take most of the
//! memory. Code that needs another field must add it here.

use std::fmt::Debug;

use k8s_openapi::api::apps::v1::DaemonSet;
use k8s_openapi::api::core::v1::{
    Container, ContainerStatus, Node, NodeSpec, NodeStatus, PersistentVolumeClaim,
    PersistentVolumeClaimStatus, Pod, PodSpec, PodStatus, Service, ServicePort, ServiceSpec,
    Toleration,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::core::{DeserializeGuard, PartialObjectMeta};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use standby_api::{StandbyCluster, StandbyView, names};
use standby_operator_core::resources::backup;
use standby_operator_core::resources::endpoint_slice::{self, Family};
use standby_operator_core::resources::pod::CONTAINER;
use standby_operator_core::resources::service::Access;
use standby_operator_core::spec::relay;

/// The containers whose status the operator reads. A pod can have thousands of others.
const OWN_CONTAINERS: [&str; 3] = [CONTAINER, backup::CONTAINER, relay::CONTAINER];

/// An object that can be cached.
pub(super) trait Prune:
    Resource<DynamicType = ()> + DeserializeOwned + Clone + Debug + Send + Sync + 'static
{
    /// Removes the fields that the operator does not read.
    fn prune(&mut self) {}
}

impl Prune for DeserializeGuard<StandbyCluster> {}

impl Prune for DeserializeGuard<StandbyView> {}

/// Keeps the name, the cluster's label and the `resourceVersion`.
impl<K> Prune for PartialObjectMeta<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + Send + Sync + 'static,
{
    fn prune(&mut self) {
        let labels = self.metadata.labels.take();
        let cluster = labels.and_then(|mut all| all.remove_entry(names::LABEL_CLUSTER));
        self.types = None;
        self.metadata = ObjectMeta {
            labels: cluster.map(|label| [label].into()),
            name: self.metadata.name.take(),
            namespace: self.metadata.namespace.take(),
            resource_version: self.metadata.resource_version.take(),
            ..ObjectMeta::default()
        };
    }
}

impl Prune for PersistentVolumeClaim {
    fn prune(&mut self) {
        self.status = self
            .status
            .take()
            .map(|status| PersistentVolumeClaimStatus {
                phase: status.phase,
                capacity: status.capacity,
                conditions: status.conditions,
                ..PersistentVolumeClaimStatus::default()
            });
    }
}

/// Keeps placement and status. The `built-from` annotation stands in for the rest of the spec.
impl Prune for Pod {
    fn prune(&mut self) {
        // `NoExecute` tolerations do not affect scheduling.
        let for_scheduling = |all: Vec<Toleration>| -> Vec<Toleration> {
            let all = all.into_iter();
            all.filter(|toleration| toleration.effect.as_deref() != Some("NoExecute"))
                .collect()
        };
        let mut containers = self.spec.iter_mut().flat_map(|spec| &mut spec.containers);
        let node = containers.find(|container| container.name == CONTAINER);
        let image = node.and_then(|container| container.image.take());
        let is_relay = self.labels().contains_key(names::LABEL_RELAY);
        self.spec = self.spec.take().map(|spec| PodSpec {
            // It names the host for which a relay waits.
            affinity: spec
                .affinity
                .filter(|_| is_relay && spec.node_name.is_none()),
            containers: shrink(
                spec.containers
                    .into_iter()
                    .filter_map(limited_relay)
                    .collect(),
            ),
            node_name: spec.node_name,
            tolerations: spec.tolerations.map(for_scheduling).map(shrink),
            ..PodSpec::default()
        });
        self.status = self.status.take().map(|status| PodStatus {
            phase: status.phase,
            pod_ip: status.pod_ip,
            pod_ips: status.pod_ips.filter(|all| all.len() > 1).map(shrink),
            conditions: status.conditions.map(shrink),
            container_statuses: (status.container_statuses).map(|all| {
                let own = all
                    .into_iter()
                    .filter(|status| OWN_CONTAINERS.contains(&status.name.as_str()));
                shrink(own.map(container_state).collect())
            }),
            ..PodStatus::default()
        });
        // The spec's image is kept in the container's status, because keeping a `Container` in the
        // spec just for that would take a kilobyte.
        let statuses = self
            .status
            .iter_mut()
            .flat_map(|status| &mut status.container_statuses);
        if let Some(node) = statuses
            .flatten()
            .find(|container| container.name == CONTAINER)
        {
            node.image = image.unwrap_or_default();
        }
    }
}

/// Keeps the resources of a relay that has a CPU limit. Only the pod shows one that a `LimitRange` added.
fn limited_relay(container: Container) -> Option<Container> {
    let limits = container.resources.as_ref()?.limits.as_ref()?;
    (container.name == relay::CONTAINER && limits.contains_key("cpu")).then(|| Container {
        name: container.name,
        resources: container.resources,
        ..Container::default()
    })
}

/// Drops the image, resources and mounts that the kubelet repeats in a container's status.
fn container_state(status: ContainerStatus) -> ContainerStatus {
    ContainerStatus {
        name: status.name,
        container_id: status.container_id,
        ready: status.ready,
        restart_count: status.restart_count,
        state: status.state,
        last_state: status.last_state,
        ..ContainerStatus::default()
    }
}

/// Frees spare capacity. A deserialized list has space for at least four elements.
fn shrink<T>(mut list: Vec<T>) -> Vec<T> {
    list.shrink_to_fit();
    list
}

/// Keeps the status, and what selects the hosts.
impl Prune for DaemonSet {
    fn prune(&mut self) {
        let pod = std::mem::take(&mut self.spec).template.spec;
        self.spec.template.spec = pod.map(|pod| PodSpec {
            affinity: pod.affinity,
            node_selector: pod.node_selector,
            tolerations: pod.tolerations,
            ..PodSpec::default()
        });
    }
}

/// Keeps the name and `resourceVersion`. Only a read-write slice keeps its cluster's label, because
/// changes to the others do not matter.
impl Prune for EndpointSlice {
    fn prune(&mut self) {
        let labels = self.metadata.labels.take();
        let cluster = labels.and_then(|mut all| all.remove_entry(names::LABEL_CLUSTER));
        let cluster = cluster.filter(|(_, cluster)| is_read_write(cluster, &self.name_any()));
        self.metadata = ObjectMeta {
            labels: cluster.map(|label| [label].into()),
            name: self.metadata.name.take(),
            namespace: self.metadata.namespace.take(),
            resource_version: self.metadata.resource_version.take(),
            ..ObjectMeta::default()
        };
        self.endpoints = None;
        self.ports = None;
    }
}

fn is_read_write(cluster: &str, slice: &str) -> bool {
    [Family::V4, Family::V6]
        .into_iter()
        .any(|family| endpoint_slice::name(cluster, Access::ReadWrite, family) == slice)
}

/// Keeps the name, and the operator-managed fields that clients depend on. A group's Service also
/// keeps the labels that name its cluster and group, which its own name leaves ambiguous.
impl Prune for Service {
    fn prune(&mut self) {
        let mut labels = self.metadata.labels.take().unwrap_or_default();
        labels.retain(|key, _| key == names::LABEL_CLUSTER || key == names::LABEL_GROUP);
        self.metadata = ObjectMeta {
            labels: labels.contains_key(names::LABEL_GROUP).then_some(labels),
            name: self.metadata.name.take(),
            namespace: self.metadata.namespace.take(),
            // The watch continues from it, and would otherwise list all Services again.
            resource_version: self.metadata.resource_version.take(),
            ..ObjectMeta::default()
        };
        self.spec = self.spec.take().map(|spec| ServiceSpec {
            type_: spec.type_,
            ports: spec
                .ports
                .map(|ports| ports.into_iter().map(managed_port_fields).collect()),
            ..ServiceSpec::default()
        });
        self.status = None;
    }
}

/// Keeps only the port fields that the operator always sets.
pub(super) fn managed_port_fields(port: ServicePort) -> ServicePort {
    ServicePort {
        node_port: None,
        app_protocol: None,
        ..port
    }
}

/// Keeps what affects scheduling. The image list, which is most of the object, is dropped.
impl Prune for Node {
    fn prune(&mut self) {
        self.spec = self.spec.take().map(|spec| NodeSpec {
            provider_id: spec.provider_id,
            taints: spec.taints,
            unschedulable: spec.unschedulable,
            ..NodeSpec::default()
        });
        self.status = self.status.take().map(|status| NodeStatus {
            conditions: status.conditions,
            ..NodeStatus::default()
        });
    }
}

#[cfg(test)]
mod tests;
