//! A second kube-apiserver, with writers and informers that record the resource versions they see.

use std::cell::RefCell;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use futures::StreamExt;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::watcher::{self, Event};
use kube::{Resource, ResourceExt};
use serde::de::DeserializeOwned;
use serde_json::json;
use standby_e2e::cluster::Cluster;
use standby_e2e::cluster::layout::API_PORT;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::limits::{API_READY_TIMEOUT, FAILOVER_TIMEOUT, PINNED_PAUSE, WATCH_SETTLE};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use tokio::process::Child;
use tokio::time::sleep;

const PORT: u16 = API_PORT + 1;
/// The number of objects of each kind.
pub const OBJECTS: usize = 10;
/// Writes of each kind to acknowledge before and after a fault.
const WRITES: usize = 50;
pub const LOG: &str = "kube-apiserver.log";

/// Reuses the certificates of the local Kubernetes, on another port. `storage` has one flag a line.
pub fn start_api_server(
    cluster: &Cluster,
    application: &Application,
    storage: &str,
) -> Result<Child> {
    let address = cluster.layout.control_address();
    let mut command = application.command(&cluster.programs.path("kube-apiserver"));
    command
        .current_dir(cluster.layout.pki())
        .args(storage.lines())
        .args([
            &format!("--advertise-address={address}"),
            &format!("--bind-address={address}"),
            &format!("--secure-port={PORT}"),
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

pub async fn connect(cluster: &Cluster, application: &Application) -> Result<Kubernetes> {
    let source = cluster.layout.kubeconfig();
    let text = std::fs::read_to_string(&source).map_err(Error::file("read", &source))?;
    let text = text.replace(&format!(":{API_PORT}"), &format!(":{PORT}"));
    let file = application.directory().join("kubeconfig");
    std::fs::write(&file, text).map_err(Error::file("write", &file))?;
    let api = Kubernetes::connect(file, &cluster.programs).await?;
    poll_until("the hosted API server", API_READY_TIMEOUT, async || {
        api.is_ready().await.map_err(|error| error.to_string())
    })
    .await?;
    Ok(api)
}

pub async fn wait_for_writes(histories: [&History; 2]) -> Result<()> {
    for history in histories {
        let count = || history.acknowledged.borrow().len();
        let wanted = count() + WRITES;
        poll_until("writes to the API server", FAILOVER_TIMEOUT, async || {
            let last = history.errors.borrow().last().cloned();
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
    acknowledged: RefCell<Vec<u64>>,
    acknowledged_at: RefCell<Vec<Instant>>,
    informed: RefCell<Vec<u64>>,
    lists: RefCell<usize>,
    errors: RefCell<Vec<String>>,
}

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
impl Object for Secret {}

impl History {
    /// Runs until it is dropped.
    pub async fn record<K: Object>(&self, api: Api<K>) {
        tokio::join!(self.write(&api), self.inform(&api));
    }

    async fn write<K: Object>(&self, api: &Api<K>) {
        let params = PatchParams::apply("e2e");
        for number in 0_usize.. {
            sleep(PINNED_PAUSE).await;
            if *self.lists.borrow() == 0 {
                continue;
            }
            let name = format!("object-{}", number % OBJECTS);
            let metadata = json!({"name": name, "labels": {"write": number.to_string()}});
            let object = json!({"apiVersion": "v1", "kind": K::kind(&()), "metadata": metadata});
            match api.patch(&name, &params, &Patch::Apply(object)).await {
                Ok(object) => {
                    self.acknowledged.borrow_mut().push(version(&object));
                    self.acknowledged_at.borrow_mut().push(Instant::now());
                }
                Err(error) => self.errors.borrow_mut().push(format!("write: {error}")),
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
                    self.errors.borrow_mut().push(format!("watch: {error}"));
                    sleep(PINNED_PAUSE).await;
                }
            }
        }
    }

    /// The longest time between two acknowledged writes, of which the second came after `since`.
    pub fn longest_pause(&self, since: Instant) -> Duration {
        let times = self.acknowledged_at.borrow();
        let pairs = times.windows(2).filter(|pair| pair[1] >= since);
        pairs
            .map(|pair| pair[1] - pair[0])
            .max()
            .unwrap_or_default()
    }

    pub async fn verify(&self, kind: &str) -> Result<()> {
        let acknowledged = self.acknowledged.borrow().clone();
        let what = format!("the informer of {kind} to receive every write");
        poll_until(&what, WATCH_SETTLE, async || {
            let mut missing = acknowledged.clone();
            missing.retain(|version| !self.informed.borrow().contains(version));
            let observed = format!("{missing:?} are missing; {:?}", self.errors.borrow());
            missing.is_empty().then_some(()).ok_or(observed)
        })
        .await?;
        let (informed, errors) = (self.informed.borrow(), self.errors.borrow());
        eprintln!(
            "       {kind}: {} writes, {} errors",
            acknowledged.len(),
            errors.len()
        );
        // A lost write would let the new primary reuse its resource version.
        for versions in [&acknowledged, &*informed] {
            ensure(versions.is_sorted_by(|a, b| a < b), || {
                format!("versions of {kind} repeat or go back: {versions:?}")
            })?;
        }
        ensure(*self.lists.borrow() == 1, || {
            format!("the informer of {kind} listed again: {errors:?}")
        })
    }
}

fn version(object: &impl ResourceExt) -> u64 {
    let text = object.resource_version().unwrap_or_default();
    text.parse().expect("a resource version is a revision")
}
