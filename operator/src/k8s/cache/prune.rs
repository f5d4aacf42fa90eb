//! What of an object is kept in a cache: with thousands of pods, what nobody asks for is most of the
//! memory. Whoever needs another field adds it here.

use std::fmt::Debug;

use k8s_openapi::api::core::v1::{
    Node, NodeSpec, NodeStatus, PersistentVolumeClaim, Pod, PodSpec, PodStatus, Service,
    ServicePort, ServiceSpec, Toleration,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;
use kube::core::DeserializeGuard;
use serde::de::DeserializeOwned;
use standby_api::{StandbyCluster, StandbyView};

/// What can be kept in a cache.
pub(super) trait Kept:
    Resource<DynamicType = ()> + DeserializeOwned + Clone + Debug + Send + Sync + 'static
{
    /// Takes off what nobody asks for.
    fn slim(&mut self) {}
}

impl Kept for DeserializeGuard<StandbyCluster> {}

impl Kept for DeserializeGuard<StandbyView> {}

impl Kept for PersistentVolumeClaim {}

/// Where it runs and may run, and how it fares; what it shall run is told by an annotation (`built-from`).
impl Kept for Pod {
    fn slim(&mut self) {
        // Of `NoExecute` they say nothing about where it may be put.
        let placing = |all: Vec<Toleration>| -> Vec<Toleration> {
            let all = all.into_iter();
            all.filter(|it| it.effect.as_deref() != Some("NoExecute"))
                .collect()
        };
        self.spec = self.spec.take().map(|spec| PodSpec {
            node_name: spec.node_name,
            tolerations: spec.tolerations.map(placing).map(tight),
            ..PodSpec::default()
        });
        self.status = self.status.take().map(|status| PodStatus {
            phase: status.phase,
            pod_ip: status.pod_ip,
            conditions: status.conditions.map(tight),
            container_statuses: status.container_statuses.map(tight),
            ..PodStatus::default()
        });
    }
}

/// A list that was read has room for four at least.
fn tight<T>(mut list: Vec<T>) -> Vec<T> {
    list.shrink_to_fit();
    list
}

/// Which version of it stands there.
impl Kept for EndpointSlice {
    fn slim(&mut self) {
        self.endpoints = Vec::new();
        self.ports = None;
        self.metadata.owner_references = None;
    }
}

/// Its name, and of what the operator sets only that which clients depend on.
impl Kept for Service {
    fn slim(&mut self) {
        self.metadata = ObjectMeta {
            name: self.metadata.name.take(),
            namespace: self.metadata.namespace.take(),
            ..ObjectMeta::default()
        };
        self.spec = self.spec.take().map(|spec| ServiceSpec {
            type_: spec.type_,
            ports: spec
                .ports
                .map(|ports| ports.into_iter().map(as_set).collect()),
            ..ServiceSpec::default()
        });
        self.status = None;
    }
}

/// What the operator sets of a port.
fn as_set(port: ServicePort) -> ServicePort {
    ServicePort {
        node_port: None,
        app_protocol: None,
        ..port
    }
}

/// Whether it takes pods; not which images it holds, which is most of it.
impl Kept for Node {
    fn slim(&mut self) {
        self.spec = self.spec.take().map(|spec| NodeSpec {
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
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn of_a_pod_it_is_kept_which_hosts_it_may_be_put_on() {
        let everywhere = json!({"operator": "Exists"});
        let stays = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoExecute"});
        let pod = json!({"spec": {"nodeName": "h1", "containers": [], "tolerations": [everywhere, stays]}});
        let mut pod: Pod = serde_json::from_value(pod).expect("a pod");
        pod.slim();
        let spec = pod.spec.expect("it has one");
        assert_eq!(spec.node_name.as_deref(), Some("h1"));
        assert_eq!(json!(spec.tolerations), json!([everywhere]));
    }
}
