//! What the scheduler, the volume controller and a kubelet write to the API, for pods whose nodes
//! `standby-fleet` simulates.

use std::net::{Ipv4Addr, SocketAddr};

use k8s_openapi::api::core::v1::{
    Namespace, Node, PersistentVolumeClaim, Pod, Secret, ServiceAccount,
};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use serde_json::json;
use standby_fleet::command::{Member, Name};

use super::layout::{self, HostName};
use crate::database::NODE_CONTAINER;
use crate::error::{Error, Result};

/// The number of simulated hosts.
const HOSTS: usize = 12;
/// The port on which a node serves the operator.
const CONTROL_PORT: u16 = 2381;

fn host_name(number: usize) -> String {
    format!("host-{number}")
}

/// The zone of a simulated host.
pub fn zone(host: usize) -> HostName {
    layout::HOSTS[host % layout::HOSTS.len()]
}

/// The host of the pod `db-CLUSTER-SERIAL` or `db-SERIAL`. A cluster's pods get consecutive hosts,
/// and so different zones.
pub fn host_of(pod: &str) -> usize {
    let numbers = pod.split('-').filter_map(|part| part.parse::<usize>().ok());
    numbers.sum::<usize>() % HOSTS
}

/// Creates Ready Nodes in three zones.
pub async fn create_hosts(client: &Client) -> Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    for number in 0..HOSTS {
        let name = host_name(number);
        let object = serde_json::from_value(json!({"metadata": {
            "name": name,
            "labels": {
                "kubernetes.io/hostname": name,
                "topology.kubernetes.io/zone": zone(number).to_string(),
            },
        }}))?;
        nodes.create(&PostParams::default(), &object).await?;
        let ready = json!({"status": {"conditions": [{
            "type": "Ready", "status": "True", "reason": "KubeletReady", "message": "simulated",
        }]}});
        nodes
            .patch_status(&name, &PatchParams::default(), &Patch::Merge(&ready))
            .await?;
    }
    Ok(())
}

/// Creates a namespace, and the default service account that no controller is running to create.
pub async fn create_namespace(client: &Client, name: &str) -> Result<()> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let object = serde_json::from_value(json!({"metadata": {"name": name}}))?;
    namespaces.create(&PostParams::default(), &object).await?;
    let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), name);
    let account = serde_json::from_value(json!({"metadata": {"name": "default"}}))?;
    accounts.create(&PostParams::default(), &account).await?;
    Ok(())
}

/// Binds a pod to [its host](host_of), and its PVC to a volume.
pub async fn bind(client: &Client, namespace: &str, name: &str) -> kube::Result<()> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), namespace);
    let binding = json!({
        "apiVersion": "v1", "kind": "Binding",
        "metadata": {"name": name, "namespace": namespace},
        "target": {"apiVersion": "v1", "kind": "Node", "name": host_name(host_of(name))},
    });
    let _: serde_json::Value = pods
        .create_subresource("binding", name, &PostParams::default(), &binding)
        .await?;
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    let volume = json!({"spec": {"volumeName": format!("volume-{namespace}-{name}")}});
    let merge = PatchParams::default();
    pvcs.patch(name, &merge, &Patch::Merge(&volume)).await?;
    let bound = json!({"status": {
        "phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
    }});
    let bound = Patch::Merge(&bound);
    pvcs.patch_status(name, &merge, &bound).await.map(drop)
}

/// The configuration of the node in `pod`, with the certificates that its Secret has now.
pub async fn member(
    client: &Client,
    pod: &Pod,
    volume: String,
    address: Ipv4Addr,
) -> Result<Member> {
    let namespace = pod.namespace().unwrap_or_default();
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &namespace);
    let secret = secrets.get(&format!("{}-tls", pod.name_any())).await?;
    let containers = pod.spec.as_ref().map(|spec| spec.containers.as_slice());
    let arguments = containers.and_then(|all| all.first()?.args.clone());
    let cluster_id = arguments
        .unwrap_or_default()
        .iter()
        .find_map(|argument| argument.strip_prefix("--cluster-id=").map(String::from));
    let no_id = || Error::Unexpected(format!("the pod {} has no --cluster-id", pod.name_any()));
    Ok(Member {
        name: name_in_fleet(pod),
        cluster_id: cluster_id.ok_or_else(no_id)?,
        volume,
        address: SocketAddr::new(address.into(), CONTROL_PORT),
        certificate: secret_text(&secret, "tls.crt")?,
        key: secret_text(&secret, "tls.key")?,
        authority: secret_text(&secret, "ca.crt")?,
    })
}

/// The value of one key of a Secret.
pub fn secret_text(secret: &Secret, key: &str) -> Result<String> {
    let bytes = secret.data.as_ref().and_then(|data| data.get(key));
    let text = bytes.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
    text.ok_or_else(|| Error::Unexpected(format!("Secret {} has no {key}", secret.name_any())))
}

/// The name by which the fleet knows the node in `pod`.
pub fn name_in_fleet(pod: &Pod) -> Name {
    let cluster = pod.labels().get(standby_api::names::LABEL_CLUSTER);
    let namespace = pod.namespace().unwrap_or_default();
    Name {
        cluster: format!("{namespace}/{}", cluster.map_or("", String::as_str)),
        pod: pod.name_any(),
    }
}

/// Reports a pod's container as running after `restarts` restarts, and the previous one as killed.
pub async fn report_running(
    pods: &Api<Pod>,
    name: &str,
    address: Ipv4Addr,
    restarts: u32,
) -> kube::Result<()> {
    let container = |run: u32| format!("containerd://{:060x}{run:04x}", address.to_bits());
    let now = jiff::Timestamp::now().strftime("%FT%TZ").to_string();
    let last = restarts.checked_sub(1).map_or(json!({}), |before| {
        json!({"terminated": {
            "exitCode": 137, "reason": "Error", "finishedAt": now,
            "containerID": container(before),
        }})
    });
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"]
        .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now}));
    let status = json!({"status": {
        "phase": "Running",
        "hostIP": "10.0.0.1",
        "podIP": address,
        "podIPs": [{"ip": address}],
        "startTime": now,
        "conditions": conditions,
        "containerStatuses": [{
            "name": NODE_CONTAINER, "image": "simulated", "imageID": "simulated",
            "ready": true, "started": true, "restartCount": restarts,
            "containerID": container(restarts),
            "state": {"running": {"startedAt": now}},
            "lastState": last,
        }],
    }});
    pods.patch_status(name, &PatchParams::default(), &Patch::Merge(&status))
        .await
        .map(drop)
}
