//! Simulates the scheduler, the volume controller and the kubelets: binds pods and PVCs, reports
//! container states, and starts the simulated nodes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::api::Api;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Client, ResourceExt};
use standby_api::names;
use standby_fleet::command::{Command, Name};
use tokio::time::sleep;

use super::NAMESPACE_PREFIX;
use super::fleet::Fleet;
use standby_e2e::cluster::layout::{HostName, Layout};
use standby_e2e::cluster::simulated;
use standby_e2e::error::{Error, Result};

/// The number of pods started concurrently.
const CONCURRENCY: usize = 8;
/// The restart delay of a container, like that of a kubelet without backoff.
const RESTART: Duration = Duration::from_secs(1);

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
            host: simulated::host_of(&key.1),
            name: simulated::name_in_fleet(&pod),
            restarts: 0,
        };
        pods.insert(key, running.clone());
        Ok(Some((pod, running)))
    }

    async fn start(&self, pod: &Pod, running: &Running) -> Result<()> {
        let (namespace, name) = key_of(pod);
        simulated::bind(&self.client, &namespace, &name).await?;
        let volume = format!("{:016x}", running.number + 1);
        let member = simulated::member(&self.client, pod, volume, self.address(running)?).await?;
        self.fleet.execute(&Command::Add(Box::new(member))).await?;
        self.report_running(&namespace, &name, running).await
    }

    fn address(&self, running: &Running) -> Result<std::net::Ipv4Addr> {
        let address = self.layout.simulated_address(running.number);
        address.ok_or_else(|| Error::Unexpected("out of pod addresses".to_owned()))
    }

    async fn report_running(&self, namespace: &str, name: &str, running: &Running) -> Result<()> {
        let address = self.address(running)?;
        let pods = Api::namespaced(self.client.clone(), namespace);
        Ok(simulated::report_running(&pods, name, address, running.restarts).await?)
    }

    /// The pods in a zone, with their addresses.
    pub fn pods_in(&self, wanted: HostName) -> Result<Vec<(PodKey, std::net::Ipv4Addr)>> {
        let pods = self.pods.lock().unwrap_or_else(PoisonError::into_inner);
        pods.iter()
            .filter(|(_, running)| simulated::zone(running.host) == wanted)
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
