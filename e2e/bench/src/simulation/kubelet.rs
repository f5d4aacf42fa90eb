//! Simulates the scheduler, the volume controller and the kubelets: binds pods and PVCs, reports
//! container states, and starts the simulated nodes.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, Secret};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Client, ResourceExt};
use serde_json::json;
use standby_api::names;
use standby_fleet::command::{Command, Member, Name};
use tokio::time::sleep;

use super::NAMESPACE_PREFIX;
use super::fleet::Fleet;
use standby_e2e::cluster::layout::{self, HostName, Layout};
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result};

/// The number of simulated hosts.
pub const HOSTS: usize = 12;
/// The number of pods started concurrently.
const CONCURRENCY: usize = 8;
/// The restart delay of a container, like that of a kubelet without backoff.
const RESTART: Duration = Duration::from_secs(1);
/// The port on which a node serves the operator.
const CONTROL_PORT: u16 = 2381;

/// The namespace and name of a pod.
pub type PodKey = (String, String);

/// Binds and runs pods.
pub struct Kubelet {
    client: Client,
    layout: Layout,
    fleet: Arc<Fleet>,
    /// Every started pod, with its restart count.
    pods: Mutex<HashMap<PodKey, Running>>,
}

#[derive(Clone)]
struct Running {
    number: usize,
    host: usize,
    /// Its name in the fleet.
    name: Name,
    restarts: u32,
}

impl Running {
    fn container(&self, restarts: u32) -> String {
        format!("containerd://{:060x}{restarts:04x}", self.number)
    }
}

/// The name of a simulated host.
pub fn host(number: usize) -> String {
    format!("host-{number}")
}

/// The zone of a simulated host.
pub fn zone(host: usize) -> HostName {
    layout::HOSTS[host % layout::HOSTS.len()]
}

/// The host of the pod `db-CLUSTER-SERIAL`. A cluster's pods get consecutive hosts, and so different
/// zones.
fn place(pod: &str) -> usize {
    let numbers = pod.split('-').filter_map(|part| part.parse::<usize>().ok());
    numbers.sum::<usize>() % HOSTS
}

impl Kubelet {
    /// Creates a kubelet without pods.
    pub fn new(client: Client, layout: Layout, fleet: Arc<Fleet>) -> Self {
        Self {
            client,
            layout,
            fleet,
            pods: Mutex::default(),
        }
    }

    /// Starts every pod that appears. Returns only on error.
    pub async fn run(&self) -> Result<()> {
        let pods: Api<Pod> = Api::all(self.client.clone());
        let config = watcher::Config::default().labels(names::LABEL_CLUSTER);
        let new = watcher(pods, config).filter_map(async |event| match event {
            Ok(Event::Apply(pod) | Event::InitApply(pod)) => self.admit(pod).transpose(),
            // The watcher retries by itself.
            Ok(_) | Err(_) => None,
        });
        let mut started = std::pin::pin!(
            new.map(|admitted| async {
                let (pod, running) = admitted?;
                self.start(&pod, &running).await
            })
            .buffer_unordered(CONCURRENCY)
        );
        while let Some(done) = started.next().await {
            done?;
        }
        Err(Error::Unexpected("the pod watch closed".to_owned()))
    }

    /// Admits a pod of a simulated cluster unless it is already bound or admitted.
    fn admit(&self, pod: Pod) -> Result<Option<(Pod, Running)>> {
        let key = key_of(&pod);
        let spec = pod.spec.as_ref();
        if !key.0.starts_with(NAMESPACE_PREFIX) || spec.is_some_and(|spec| spec.node_name.is_some())
        {
            return Ok(None);
        }
        let mut pods = self.pods.lock().unwrap_or_else(PoisonError::into_inner);
        let number = pods.len();
        if pods.contains_key(&key) {
            return Ok(None);
        }
        if self.layout.simulated_address(number).is_none() {
            return Err(Error::Unexpected("out of pod addresses".to_owned()));
        }
        let running = Running {
            number,
            host: place(&key.1),
            name: name_of(&key, pod.labels().get(names::LABEL_CLUSTER)),
            restarts: 0,
        };
        pods.insert(key, running.clone());
        Ok(Some((pod, running)))
    }

    async fn start(&self, pod: &Pod, running: &Running) -> Result<()> {
        let (namespace, name) = key_of(pod);
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &namespace);
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding",
            "metadata": {"name": name, "namespace": namespace},
            "target": {"apiVersion": "v1", "kind": "Node", "name": host(running.host)},
        });
        let _: serde_json::Value = pods
            .create_subresource("binding", &name, &PostParams::default(), &binding)
            .await?;
        self.bind_pvc(&namespace, &name).await?;
        self.fleet
            .execute(&Command::Add(Box::new(self.member(pod, running).await?)))
            .await?;
        self.report_running(&namespace, &name, running).await
    }

    async fn bind_pvc(&self, namespace: &str, name: &str) -> Result<()> {
        let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let volume = json!({"spec": {"volumeName": format!("volume-{namespace}-{name}")}});
        let merge = PatchParams::default();
        pvcs.patch(name, &merge, &Patch::Merge(&volume)).await?;
        let bound = json!({"status": {
            "phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        }});
        pvcs.patch_status(name, &merge, &Patch::Merge(&bound))
            .await?;
        Ok(())
    }

    async fn member(&self, pod: &Pod, running: &Running) -> Result<Member> {
        let (namespace, name) = key_of(pod);
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &namespace);
        let secret = secrets.get(&format!("{name}-tls")).await?;
        let data = secret.data.unwrap_or_default();
        let text = |key: &str| {
            let bytes = data.get(key);
            bytes
                .map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned())
                .ok_or_else(|| Error::Unexpected(format!("the Secret of {name} has no {key}")))
        };
        let containers = pod.spec.as_ref().map(|spec| spec.containers.as_slice());
        let arguments = containers.and_then(|all| all.first()?.args.clone());
        let cluster_id = arguments
            .unwrap_or_default()
            .iter()
            .find_map(|argument| argument.strip_prefix("--cluster-id=").map(String::from));
        Ok(Member {
            name: running.name.clone(),
            cluster_id: cluster_id
                .ok_or_else(|| Error::Unexpected(format!("the pod {name} has no --cluster-id")))?,
            volume: format!("{:016x}", running.number + 1),
            address: SocketAddr::new(self.address(running)?.into(), CONTROL_PORT),
            certificate: text("tls.crt")?,
            key: text("tls.key")?,
            authority: text("ca.crt")?,
        })
    }

    fn address(&self, running: &Running) -> Result<std::net::Ipv4Addr> {
        let address = self.layout.simulated_address(running.number);
        address.ok_or_else(|| Error::Unexpected("out of pod addresses".to_owned()))
    }

    /// Reports the pod's container as running, and the previous one as killed.
    async fn report_running(&self, namespace: &str, name: &str, running: &Running) -> Result<()> {
        let address = self.address(running)?;
        let now = jiff::Timestamp::now().round(jiff::Unit::Second);
        let now = now.map_err(|error| Error::Unexpected(error.to_string()))?;
        let last = running.restarts.checked_sub(1).map_or(json!({}), |before| {
            json!({"terminated": {
                "exitCode": 137, "reason": "Error", "finishedAt": now,
                "containerID": running.container(before),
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
                "ready": true, "started": true, "restartCount": running.restarts,
                "containerID": running.container(running.restarts),
                "state": {"running": {"startedAt": now}},
                "lastState": last,
            }],
        }});
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        pods.patch_status(name, &PatchParams::default(), &Patch::Merge(&status))
            .await
            .map(drop)
            .map_err(Error::from)
    }

    /// The pods in a zone, with their addresses.
    pub fn pods_in(&self, wanted: HostName) -> Result<Vec<(PodKey, std::net::Ipv4Addr)>> {
        let pods = self.pods.lock().unwrap_or_else(PoisonError::into_inner);
        pods.iter()
            .filter(|(_, running)| zone(running.host) == wanted)
            .map(|(key, running)| Ok((key.clone(), self.address(running)?)))
            .collect()
    }

    /// Kills the containers of all `pods` at once, and restarts them a second later.
    pub async fn crash(&self, pods: &[PodKey]) -> Result<()> {
        self.kill(pods).await?;
        sleep(RESTART).await;
        self.restart(pods).await
    }

    /// Kills the containers of all `pods` at once, and reports nothing.
    pub async fn kill(&self, pods: &[PodKey]) -> Result<()> {
        let names = pods
            .iter()
            .map(|pod| self.change(pod, |running| running.name.clone()));
        self.fleet
            .execute(&Command::Kill(names.collect::<Result<_>>()?))
            .await
    }

    /// Restarts the killed containers of `pods`.
    pub async fn restart(&self, pods: &[PodKey]) -> Result<()> {
        let reports = stream::iter(pods).map(async |pod| {
            let running = self.change(pod, |running| {
                running.restarts += 1;
                running.clone()
            })?;
            self.report_running(&pod.0, &pod.1, &running).await?;
            Ok::<_, Error>(running.name)
        });
        let names = reports.buffer_unordered(CONCURRENCY).try_collect().await?;
        self.fleet.execute(&Command::Start(names)).await
    }

    fn change<T>(&self, pod: &PodKey, change: impl FnOnce(&mut Running) -> T) -> Result<T> {
        let mut pods = self.pods.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = pods.get_mut(pod).map(change);
        changed.ok_or_else(|| Error::Unexpected(format!("{} was never started", pod.1)))
    }
}

fn key_of(pod: &Pod) -> PodKey {
    (pod.namespace().unwrap_or_default(), pod.name_any())
}

fn name_of((namespace, pod): &PodKey, cluster: Option<&String>) -> Name {
    Name {
        cluster: format!("{namespace}/{}", cluster.map_or("", String::as_str)),
        pod: pod.clone(),
    }
}
