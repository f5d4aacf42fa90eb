//! A second kube-apiserver, with writers and informers that record the resource versions they see.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::watcher::{self, Event};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::process::Child;
use tokio::time::sleep;

use super::requests::Requests;
use crate::cluster::Cluster;
use crate::command::poll_until;
use crate::error::{Error, Result, ensure};
use crate::kubernetes::Kubernetes;
use crate::limits::{API_READY_TIMEOUT, FAILOVER_TIMEOUT, PINNED_PAUSE, WATCH_SETTLE};
use crate::load::application::Application;
use crate::load::zeo::python::spawn_logged;

/// The number of objects of each kind.
pub const OBJECTS: usize = 10;
/// Writes of each kind to acknowledge before and after a fault.
const WRITES: usize = 50;
/// The name of the log in the application's directory.
pub const LOG: &str = "kube-apiserver.log";

/// Starts an API server with the certificates of the local Kubernetes, on another port. `storage`
/// holds the flags for its store, one on each line.
pub fn start_api_server(
    cluster: &Cluster,
    application: &Application,
    storage: &str,
) -> Result<Child> {
    let address = application.address(cluster.layout);
    let mut command = application.command(&cluster.programs.path("kube-apiserver"));
    command
        .current_dir(cluster.layout.pki())
        .args(storage.lines())
        .args([
            &format!("--advertise-address={address}"),
            &format!("--bind-address={address}"),
            &format!("--secure-port={}", application.api_port),
            "--client-ca-file=ca-kube.crt",
            "--tls-cert-file=apiserver.crt",
            "--tls-private-key-file=apiserver.key",
            "--service-account-issuer=https://hosted.invalid",
            "--service-account-key-file=accounts.pub",
            "--service-account-signing-key-file=accounts.key",
            "--service-cluster-ip-range=192.0.2.0/24",
            "--authorization-mode=RBAC",
            // Watches of Secrets go to the store, and those of ConfigMaps to the watch cache.
            "--watch-cache-sizes=secrets#0",
        ]);
    spawn_logged(&mut command, &application.directory().join(LOG))
}

/// Writes the kubeconfig with which `user` of the local Kubernetes reaches the second API server.
pub fn kubeconfig(cluster: &Cluster, application: &Application, user: &str) -> Result<PathBuf> {
    let name = format!("{user}.kubeconfig");
    let source = cluster.layout.pki().join(&name);
    let text = std::fs::read_to_string(&source).map_err(Error::file("read", &source))?;
    let mut config: serde_json::Value = serde_yaml::from_str(&text)?;
    let server = &mut config["clusters"][0]["cluster"];
    server["server"] = format!(
        "https://{}:{}",
        application.address(cluster.layout),
        application.api_port
    )
    .into();
    server["tls-server-name"] = "kubernetes".into();
    let file = application.directory().join(name);
    std::fs::write(&file, serde_yaml::to_string(&config)?).map_err(Error::file("write", &file))?;
    Ok(file)
}

/// Waits until the second API server is ready, and returns an administrator's client.
pub async fn connect(cluster: &Cluster, application: &Application) -> Result<Kubernetes> {
    let file = kubeconfig(cluster, application, "admin")?;
    let api = Kubernetes::connect(file, &cluster.programs).await?;
    poll_until("the hosted API server", API_READY_TIMEOUT, async || {
        api.is_ready().await.map_err(|error| error.to_string())
    })
    .await?;
    Ok(api)
}

/// Waits until the writer of each history has had a further batch of writes acknowledged.
pub async fn wait_for_writes(histories: [&History; 2]) -> Result<()> {
    for history in histories {
        let count = || history.acknowledged.borrow().len();
        let wanted = count() + WRITES;
        poll_until("writes to the API server", FAILOVER_TIMEOUT, async || {
            let last = history.requests.errors().pop();
            let observed = format!("{} of {wanted}; last error: {last:?}", count());
            (count() >= wanted).then_some(()).ok_or(observed)
        })
        .await?;
    }
    Ok(())
}

/// The resource versions that one writer and one informer saw for a kind of object.
#[derive(Default)]
pub struct History {
    /// The writer's requests.
    pub requests: Requests,
    acknowledged: RefCell<Vec<u64>>,
    informed: RefCell<Vec<u64>>,
    lists: RefCell<usize>,
    watch_errors: RefCell<Vec<String>>,
}

/// A kind of object that is valid with only a name.
pub trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + DeserializeOwned
    + Debug
    + Send
    + 'static
{
}

impl Object for ConfigMap {}
impl Object for Lease {}
impl Object for Secret {}

impl History {
    /// Writes and watches objects until the future is dropped.
    pub async fn record<K: Object>(&self, api: Api<K>) {
        self.record_with_pause(api, PINNED_PAUSE).await;
    }

    /// Like [`Self::record`], with `pause` between two writes.
    pub async fn record_with_pause<K: Object>(&self, api: Api<K>, pause: Duration) {
        tokio::join!(self.write(&api, pause), self.inform(&api));
    }

    async fn write<K: Object>(&self, api: &Api<K>, pause: Duration) {
        let params = PatchParams::apply("e2e");
        for number in 0_usize..=usize::MAX {
            sleep(pause).await;
            // The informer would get no event for a write that precedes its first list.
            if *self.lists.borrow() == 0 {
                continue;
            }
            let name = format!("object-{}", number % OBJECTS);
            let metadata = json!({"name": name, "labels": {"write": number.to_string()}});
            let version_of_kind = K::api_version(&());
            let kind = K::kind(&());
            let object = json!({"apiVersion": version_of_kind, "kind": kind, "metadata": metadata});
            let patch = Patch::Apply(object);
            if let Some(written) = self.requests.time(api.patch(&name, &params, &patch)).await {
                self.acknowledged.borrow_mut().push(version(&written));
            }
        }
    }

    async fn inform<K: Object>(&self, api: &Api<K>) {
        let mut events = watcher::watcher(api.clone(), watcher::Config::default()).boxed();
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::Apply(object)) => self.informed.borrow_mut().push(version(&object)),
                Ok(Event::InitDone) => *self.lists.borrow_mut() += 1,
                Ok(_) => {}
                Err(error) => {
                    self.watch_errors.borrow_mut().push(error.to_string());
                    sleep(PINNED_PAUSE).await;
                }
            }
        }
    }

    /// The longest time between two acknowledged writes, or from `since` to the first after it.
    pub fn longest_pause(&self, since: Instant) -> Duration {
        let requests = self.requests.ended_after(since).into_iter();
        let acknowledged = requests.filter(|request| request.error.is_none());
        let mut times = vec![since];
        times.extend(acknowledged.map(|request| request.began + request.took));
        let pauses = times.windows(2).map(|pair| pair[1] - pair[0]);
        pauses.max().unwrap_or_default()
    }

    /// How often the informer has listed again after its first list.
    pub fn relists(&self) -> usize {
        self.lists.borrow().saturating_sub(1)
    }

    /// The versions acknowledged so far that the informer has not received, once it has caught up.
    pub async fn missed_events(&self) -> Vec<u64> {
        let mut missed = self.acknowledged.borrow().clone();
        let last = missed.last().copied();
        // After the timeout, whatever has not arrived counts as missed.
        let _ = poll_until("the informer to catch up", WATCH_SETTLE, async || {
            let has_caught_up = self.informed.borrow().last().copied() >= last;
            has_caught_up.then_some(()).ok_or_else(String::new)
        })
        .await;
        let informed: BTreeSet<u64> = self.informed.borrow().iter().copied().collect();
        missed.retain(|version| !informed.contains(version));
        missed
    }

    /// Checks that the informer has received every write in order, without listing again.
    pub async fn verify(&self, kind: &str) -> Result<()> {
        let missed = self.missed_events().await;
        let acknowledged = self.acknowledged.borrow();
        let informed = self.informed.borrow();
        let errors = [self.requests.errors(), self.watch_errors.borrow().clone()].concat();
        ensure(missed.is_empty(), || {
            format!("the informer of {kind} missed {missed:?}; {errors:?}")
        })?;
        eprintln!(
            "       {kind}: {} writes, {} errors",
            acknowledged.len(),
            errors.len()
        );
        // A lost write would let the new primary reuse its resource version.
        for versions in [&*acknowledged, &*informed] {
            ensure(versions.is_sorted_by(|a, b| a < b), || {
                format!("versions of {kind} repeat or go back: {versions:?}")
            })?;
        }
        ensure(self.relists() == 0, || {
            format!("the informer of {kind} listed again: {errors:?}")
        })
    }
}

fn version(object: &impl ResourceExt) -> u64 {
    let text = object.resource_version().unwrap_or_default();
    text.parse().expect("a resource version is a revision")
}
