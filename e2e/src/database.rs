//! A `StandbyCluster` under test. Observes and changes it only through interfaces that users have.

mod monitoring;
mod rolling_update;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};

use standby_api::reasons::ConditionReason;
use standby_api::site::SiteRole;
use standby_api::{FailoverStatus, NodeStatus, StandbyCluster, StandbyClusterStatus, names};

use crate::cluster::Cluster;
use crate::command::poll_until;
use crate::error::{Error, Result};
use crate::interface::Interface;
use crate::kubernetes::{is_ready, pod_address};
use crate::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POD_REPLACED_TIMEOUT};
use standby_workload::{Target, Tls};

/// The container name in a node's pod.
pub const NODE_CONTAINER: &str = "node";

/// Appended to a [`manifest`], runs a relay on every host, as the README does.
pub const RELAY: &str = "  relay: {}\n";

/// Like [`RELAY`], with member ports.
pub const MEMBER_RELAY: &str = "  relay: {memberPorts: true}\n";

/// Appended to a [`manifest`], turns TLS off, and admits the harness's clients, which are no pods.
pub const PLAINTEXT: &str =
    "  tls: {client: Disabled}\n  networkPolicy: {clientsFrom: [{cidr: 10.0.0.0/8}]}\n";

/// Appended to a [`manifest`], keeps slow nodes in their roles.
pub const KEEP_SLOW_NODES: &str = "  failover: {replaceSlowNodes: false}\n";

/// A `StandbyCluster` on the local Kubernetes.
#[derive(Clone)]
pub struct Database<'a> {
    /// The local Kubernetes.
    pub cluster: &'a Cluster,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The protocol that it serves.
    pub interface: Interface,
}

impl<'a> Database<'a> {
    /// Creates a three-node etcd `StandbyCluster` and waits until it is Ready.
    pub async fn create(cluster: &'a Cluster, namespace: &str, name: &str) -> Result<Self> {
        Self::apply(cluster, namespace, &manifest(name)).await
    }

    /// Applies a `StandbyCluster` manifest and waits until it is Ready.
    pub async fn apply(cluster: &'a Cluster, namespace: &str, text: &str) -> Result<Self> {
        let db = Self::submit(cluster, namespace, text).await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        Ok(db)
    }

    /// Applies a `StandbyCluster` manifest without waiting.
    pub async fn submit(cluster: &'a Cluster, namespace: &str, text: &str) -> Result<Self> {
        let object: serde_yaml::Value = serde_yaml::from_str(text)?;
        let name = object["metadata"]["name"].as_str();
        let name = name.ok_or_else(|| Error::Unexpected("metadata.name is missing".to_owned()))?;
        let interface = object["spec"].get("interface").cloned();
        let interface = interface.map(serde_yaml::from_value).transpose()?;
        let db = Self {
            interface: interface.unwrap_or_default(),
            cluster,
            namespace: namespace.to_owned(),
            name: name.to_owned(),
        };
        let namespaced = text.replacen(
            "metadata:",
            &format!("metadata:\n  namespace: {namespace}"),
            1,
        );
        cluster.api.apply_text(&namespaced).await?;
        Ok(db)
    }

    fn client(&self) -> Client {
        self.cluster.api.client.clone()
    }

    /// The `StandbyCluster` API in this namespace.
    pub fn resource(&self) -> Api<StandbyCluster> {
        Api::namespaced(self.client(), &self.namespace)
    }

    /// Fetches the status.
    pub async fn status(&self) -> Result<StandbyClusterStatus> {
        Ok(self
            .resource()
            .get(&self.name)
            .await?
            .status
            .unwrap_or_default())
    }

    /// Polls the status until `check` returns `Ok`. Its `Err` describes the observed state.
    pub async fn wait_for_status<T>(
        &self,
        what: &str,
        limit: Duration,
        check: impl Fn(&StandbyClusterStatus) -> std::result::Result<T, String>,
    ) -> Result<T> {
        poll_until(
            &format!("{}/{}: {what}", self.namespace, self.name),
            limit,
            async || check(&self.status().await.map_err(|error| error.to_string())?),
        )
        .await
    }

    /// Waits until the cluster is Ready and can fail over, for the current generation of its spec.
    pub async fn wait_until_ready(&self, limit: Duration) -> Result<()> {
        let resource = self.resource();
        poll_until(&format!("{} to be Ready", self.name), limit, async || {
            let object = resource
                .get(&self.name)
                .await
                .map_err(|error| error.to_string())?;
            let status = object.status.unwrap_or_default();
            if status.observed_generation != object.metadata.generation {
                return Err("the operator has not observed this generation yet".to_owned());
            }
            condition(&status, "Ready")?;
            // A single node is never Safe, and neither is a replica of another site.
            let is_home = status.site.iter().all(|site| site.role == SiteRole::Home);
            // With more nodes than hosts, the standby may share the primary's.
            let single_host = ConditionReason::SingleHost.as_str();
            let shares_host = status
                .conditions
                .iter()
                .any(|condition| condition.reason == single_host);
            if object.spec.instances == 1 || !is_home || shares_host {
                return Ok(());
            }
            condition(&status, "Safe")
        })
        .await
    }

    /// Waits until the relay is ready on every host.
    pub async fn wait_for_relays(&self) -> Result<()> {
        let ready = |status: &StandbyClusterStatus| condition(status, "RelayReady");
        self.wait_for_status("the relays", CLUSTER_READY_TIMEOUT, ready)
            .await
    }

    /// Waits until the condition of type `kind` has the given reason.
    pub async fn wait_for_condition(
        &self,
        kind: &str,
        reason: impl Into<ConditionReason>,
    ) -> Result<()> {
        self.wait_for_reason(kind, reason.into().as_str()).await
    }

    /// Like [`Database::wait_for_condition`], for the reasons of any condition.
    pub async fn wait_for_reason(&self, kind: &str, reason: &str) -> Result<()> {
        self.wait_for_status(
            &format!("{kind}: {reason}"),
            FAILOVER_TIMEOUT,
            |status| match status.conditions.iter().find(|one| one.type_ == kind) {
                Some(one) if one.reason == reason => Ok(()),
                other => Err(format!("{other:?}")),
            },
        )
        .await
    }

    /// Waits until none of `nodes` is the primary or a synchronous standby.
    pub async fn wait_for_demotion(&self, nodes: &[String]) -> Result<()> {
        self.wait_for_status(
            "other nodes to take over the roles",
            FAILOVER_TIMEOUT,
            |now| {
                let mut pair = now.primary.iter().chain(&now.synchronous);
                let others = !now.synchronous.is_empty() && !pair.any(|one| nodes.contains(one));
                others
                    .then_some(())
                    .ok_or_else(|| format!("{:?} and {:?}", now.primary, now.synchronous))
            },
        )
        .await
    }

    /// Cordons a host and evicts this cluster's pods from it within `limit`. Cluster DNS and the
    /// operators stay.
    pub async fn drain(&self, host: &str, limit: Duration) -> Result<()> {
        let ours = format!("--pod-selector={}={}", names::LABEL_CLUSTER, self.name);
        let limit = format!("--timeout={}s", limit.as_secs());
        let args = ["drain", host, &ours, &limit];
        self.cluster.api.kubectl(&args).await.map(drop)
    }

    /// Waits until the pod has been recreated and is ready.
    pub async fn wait_for_replacement(&self, old: &Pod) -> Result<()> {
        let name = old.name_any();
        let check = |pod: &Pod| match (pod.uid() == old.uid(), is_ready(pod)) {
            (true, _) => Err("the old pod still exists".to_owned()),
            (false, false) => Err("the new pod is not ready".to_owned()),
            (false, true) => Ok(()),
        };
        let what = format!("a new pod {name}");
        let key = (&*self.namespace, &*name);
        let api = &self.cluster.api;
        api.wait_for(&what, key, POD_REPLACED_TIMEOUT, check).await
    }

    /// Requests a switchover in `epoch`, to a node or to [`names::SWITCHOVER_ANY`].
    pub async fn request_switchover(&self, to: &str, epoch: i64) -> Result<()> {
        self.annotate(names::ANNOTATION_SWITCHOVER, &format!("{to}@{epoch}"))
            .await
    }

    /// Sets an annotation. An empty value removes it.
    pub async fn annotate(&self, annotation: &str, value: &str) -> Result<()> {
        let set = if value.is_empty() {
            format!("{annotation}-")
        } else {
            format!("{annotation}={value}")
        };
        let resource = format!("standbycluster/{}", self.name);
        let args = [
            "annotate",
            "--overwrite",
            &resource,
            &set,
            "-n",
            &self.namespace,
        ];
        self.cluster.api.kubectl(&args).await.map(drop)
    }

    /// Applies a JSON merge patch to the spec.
    pub async fn patch_spec(&self, spec: &serde_json::Value) -> Result<()> {
        let patch = serde_json::json!({ "spec": spec }).to_string();
        let resource = format!("standbycluster/{}", self.name);
        let args = [
            "patch",
            &resource,
            "--type=merge",
            "-p",
            &patch,
            "-n",
            &self.namespace,
        ];
        self.cluster.api.kubectl(&args).await.map(drop)
    }

    /// Fetches a pod by name.
    pub async fn pod(&self, name: &str) -> Result<Pod> {
        self.cluster
            .api
            .objects(&self.namespace)
            .get(name)
            .await
            .map_err(Error::from)
    }

    /// The pod of the primary.
    pub async fn primary(&self) -> Result<Pod> {
        let name = self.status().await?.primary;
        self.pod(&name.ok_or_else(|| Error::Unexpected("there is no primary".to_owned()))?)
            .await
    }

    /// Waits until exactly the primary's pod has the primary label and is the read-write Service's
    /// endpoint.
    pub async fn wait_for_single_primary(&self) -> Result<()> {
        let pods: Api<Pod> = self.cluster.api.objects(&self.namespace);
        let slices: Api<EndpointSlice> = self.cluster.api.objects(&self.namespace);
        let cluster = format!("{}={}", names::LABEL_CLUSTER, self.name);
        let labeled = format!("{cluster},{}=primary", names::LABEL_ROLE);
        let service = format!("kubernetes.io/service-name={}-rw", self.name);
        poll_until("exactly one primary", FAILOVER_TIMEOUT, async || {
            let wanted = self
                .status()
                .await
                .map_err(|error| error.to_string())?
                .primary;
            let labeled = pods.list(&ListParams::default().labels(&labeled)).await;
            let labeled = labeled.map_err(|error| error.to_string())?.items;
            let slices = slices.list(&ListParams::default().labels(&service)).await;
            let slices = slices.map_err(|error| error.to_string())?.items;
            let addresses: Vec<String> = slices
                .into_iter()
                .flat_map(|slice| slice.endpoints.unwrap_or_default())
                .filter(|end| {
                    end.conditions
                        .as_ref()
                        .and_then(|conditions| conditions.ready)
                        != Some(false)
                })
                .flat_map(|end| end.addresses)
                .collect();
            match labeled.as_slice() {
                [one]
                    if Some(one.name_any()) == wanted
                        && addresses == [pod_address(one).unwrap_or_default()] =>
                {
                    Ok(())
                }
                several => Err(format!(
                    "{:?} have the primary label, the status names {wanted:?}, -rw points to \
                     {addresses:?}",
                    several
                        .iter()
                        .map(ResourceExt::name_any)
                        .collect::<Vec<_>>()
                )),
            }
        })
        .await
    }

    /// The pod of the synchronous standby.
    pub async fn standby(&self) -> Result<Pod> {
        let names = self.status().await?.synchronous;
        let name = names.first();
        self.pod(name.ok_or_else(|| Error::Unexpected("there is no standby".to_owned()))?)
            .await
    }

    /// The pod of a node that is neither primary nor synchronous.
    pub async fn replica(&self) -> Result<Pod> {
        let status = self.status().await?;
        let is_replica = |node: &&NodeStatus| {
            Some(&node.name) != status.primary.as_ref() && !status.synchronous.contains(&node.name)
        };
        let name = status
            .nodes
            .iter()
            .find(is_replica)
            .map(|node| node.name.clone());
        self.pod(&name.ok_or_else(|| Error::Unexpected("there is no replica".to_owned()))?)
            .await
    }

    /// The PVC of a node. It has the same name as the pod.
    pub async fn pvc(&self, pod: &Pod) -> Result<PersistentVolumeClaim> {
        let name = pod.name_any();
        self.cluster
            .api
            .objects(&self.namespace)
            .get(&name)
            .await
            .map_err(Error::from)
    }

    /// The read-write Service, with the client certificates that applications use.
    pub async fn target(&self) -> Result<Target> {
        self.target_of("rw").await
    }

    /// The IP address of one of the cluster's Services: `rw`, `ha`, `relay`, `ro`, `r` or
    /// `GROUP-ro`.
    pub async fn service_address(&self, kind: &str) -> Result<String> {
        let name = format!("{}-{kind}", self.name);
        let service: Service = self.cluster.api.objects(&self.namespace).get(&name).await?;
        let address = service.spec.and_then(|spec| spec.cluster_ip);
        address.ok_or_else(|| Error::Unexpected(format!("{name} has no address")))
    }

    /// Like [`Database::target`], for any Service of [`Database::service_address`].
    pub async fn target_of(&self, kind: &str) -> Result<Target> {
        let name = format!("{}-{kind}", self.name);
        let address = self.service_address(kind).await?;
        let tls = self
            .certificates(&format!("{name}.{}.svc", self.namespace))
            .await?;
        let port = match kind {
            "rw" | "ha" | "relay" => self.interface.read_write_port(),
            _ => self.interface.read_only_port(),
        };
        Ok(Target {
            endpoints: vec![self.interface.url(&address, port)],
            tls: Some(tls),
        })
    }

    async fn certificates(&self, server_name: &str) -> Result<Tls> {
        self.node_lookup().certificates(server_name).await
    }

    /// The endpoint for reads of every pod that has an IP, by pod name.
    pub async fn targets_of_pods(&self) -> Result<BTreeMap<String, Target>> {
        self.node_lookup().targets_of_pods().await
    }

    /// An owned handle with which a background task can look up the nodes.
    pub fn node_lookup(&self) -> NodeLookup {
        NodeLookup {
            client: self.client(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            interface: self.interface,
        }
    }

    /// Waits for a completed failover with an epoch above `epoch`.
    pub async fn wait_for_failover_after(&self, epoch: i64) -> Result<FailoverStatus> {
        self.wait_for_status("a completed failover", FAILOVER_TIMEOUT, |status| {
            let newest = status
                .failovers
                .iter()
                .find(|failover| failover.epoch > epoch);
            match newest {
                Some(failover) if failover.total_ms.is_some() => Ok(failover.clone()),
                Some(failover) => Err(format!("in progress: {:?}", failover.steps)),
                None => Err(format!("none yet; phase: {:?}", status.phase)),
            }
        })
        .await
    }

    /// Waits until the status reports a node as healthy.
    pub async fn wait_until_healthy(&self, node: &str) -> Result<()> {
        self.wait_for_status(
            &format!("{node} to be healthy"),
            CLUSTER_READY_TIMEOUT,
            |status| match status.nodes.iter().find(|row| row.name == node) {
                Some(row) if row.healthy => Ok(()),
                Some(row) => Err(row.reason.clone()),
                None => Err("the node is missing from the status".to_owned()),
            },
        )
        .await
    }
}

/// Looks up the current endpoints of a `StandbyCluster`'s nodes.
#[derive(Clone)]
pub struct NodeLookup {
    client: Client,
    namespace: String,
    name: String,
    interface: Interface,
}

impl NodeLookup {
    /// The endpoint for reads of every pod that has an IP, by pod name.
    pub async fn targets_of_pods(&self) -> Result<BTreeMap<String, Target>> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &self.namespace);
        // Backup pods have no instance label.
        let of = format!(
            "{}={},{}",
            names::LABEL_CLUSTER,
            self.name,
            names::LABEL_INSTANCE
        );
        let list = pods.list(&ListParams::default().labels(&of)).await?;
        let mut found = BTreeMap::new();
        for pod in list.items {
            if let Ok(address) = pod_address(&pod) {
                let target = Target {
                    endpoints: vec![self.interface.url(address, self.interface.read_only_port())],
                    tls: Some(self.certificates(&pod.name_any()).await?),
                };
                found.insert(pod.name_any(), target);
            }
        }
        Ok(found)
    }

    async fn certificates(&self, server_name: &str) -> Result<Tls> {
        let name = format!("{}-client-tls", self.name);
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &self.namespace);
        let secret = secrets.get(&name).await?;
        let data = secret.data.unwrap_or_default();
        let text = |key: &str| {
            let bytes = data
                .get(key)
                .map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
            bytes.ok_or_else(|| Error::Unexpected(format!("the Secret {name} has no {key}")))
        };
        Ok(Tls {
            authority: text("ca.crt")?,
            certificate: text("tls.crt")?,
            key: text("tls.key")?,
            server_name: server_name.to_owned(),
        })
    }
}

/// A minimal `StandbyCluster` manifest.
pub fn manifest(name: &str) -> String {
    format!(
        "apiVersion: standby.dev/v1alpha1\n\
         kind: StandbyCluster\n\
         metadata:\n  name: {name}\n\
         spec:\n  instances: 3\n  storage:\n    size: 1Gi\n"
    )
}

/// Like [`manifest`], without failover throttling. By default the sixth failover on suspicion
/// within ten minutes is delayed, which would distort measurements.
pub fn unthrottled_manifest(name: &str) -> String {
    manifest(name) + "  failover:\n    limit:\n      withinMs: 1000\n"
}

fn condition(status: &StandbyClusterStatus, kind: &str) -> std::result::Result<(), String> {
    match status
        .conditions
        .iter()
        .find(|condition| condition.type_ == kind)
    {
        Some(condition) if condition.status == "True" => Ok(()),
        Some(condition) => Err(format!(
            "{kind}: {} ({})",
            condition.reason, condition.message
        )),
        None => Err(format!("there is no condition {kind}")),
    }
}
