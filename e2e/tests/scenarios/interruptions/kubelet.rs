//! Runs the pods of one namespace as simulated nodes, and records what the end state cannot show.
//!
//! It also lets the minute between two steps of a revocation pass at once. A real kubelet may take
//! longer than that to update the files of a Secret, unless the pod changes. So this one updates them
//! only then.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures::{StreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimStatus, Pod, Secret};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Client, ResourceExt};
use serde_json::json;
use standby_api::names::ANNOTATION_CA_SETTLED;
use standby_e2e::cluster::simulated;
use standby_e2e::error::{Error, Result};
use standby_fleet::command::{Answer, Command, Member};
use standby_fleet::serve::Fleet;

use super::trust::{self, Credentials};

/// The time between two steps of a revocation, and a second for rounding.
const REVOCATION_OVERLAP: SignedDuration = SignedDuration::from_secs(61);
const VOLUME_ID_DIGITS: usize = 16;
/// The Secrets that are used without a kubelet.
const READ_DIRECTLY: [&str; 2] = ["db-operator-tls", "db-client-tls"];

/// What the kubelet has seen.
#[derive(Clone, Default)]
pub struct Record {
    /// The kind and name of every deleted PVC and Secret.
    pub deletions: Vec<String>,
    /// The credentials in use, by the name of their Secret.
    pub parties: BTreeMap<String, Credentials>,
}

/// A [`Record`] that the kubelet shares with its run.
#[derive(Default)]
pub struct SharedRecord(Mutex<Record>);

impl SharedRecord {
    pub fn lock(&self) -> MutexGuard<'_, Record> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The kubelet of one run.
pub struct Kubelet<'a> {
    client: Client,
    namespace: &'a str,
    fleet: Fleet,
    unused_addresses: Vec<Ipv4Addr>,
    /// The running nodes, by the name of their pod.
    running: BTreeMap<String, Running>,
    record: &'a SharedRecord,
}

struct Running {
    pod: Pod,
    volume: String,
    address: Ipv4Addr,
}

enum Change {
    Pod(Box<Event<Pod>>),
    Pvc(Box<Event<PersistentVolumeClaim>>),
    Secret(Box<Event<Secret>>),
}

impl<'a> Kubelet<'a> {
    /// Creates a kubelet that gives each pod another one of `addresses`.
    pub fn new(
        client: Client,
        namespace: &'a str,
        addresses: Vec<Ipv4Addr>,
        record: &'a SharedRecord,
    ) -> Self {
        Self {
            client,
            namespace,
            fleet: Fleet::default(),
            unused_addresses: addresses,
            running: BTreeMap::new(),
            record,
        }
    }

    fn pods(&self) -> Api<Pod> {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    fn pvcs(&self) -> Api<PersistentVolumeClaim> {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), self.namespace)
    }

    /// Handles every change in the namespace. Returns only with an error or a violation.
    pub async fn run(&mut self) -> Result<()> {
        let all = watcher::Config::default;
        let pods = watcher(self.pods(), all()).map(|event| event.map(Box::new).map(Change::Pod));
        let pvcs = watcher(self.pvcs(), all()).map(|event| event.map(Box::new).map(Change::Pvc));
        let secrets =
            watcher(self.secrets(), all()).map(|event| event.map(Box::new).map(Change::Secret));
        let mut changes = stream::select_all([pods.boxed(), pvcs.boxed(), secrets.boxed()]);
        while let Some(change) = changes.next().await {
            match change? {
                Change::Pod(event) => match *event {
                    Event::Apply(pod) | Event::InitApply(pod) => Box::pin(self.sync(pod)).await?,
                    Event::Delete(pod) => self.stop(&pod).await?,
                    Event::Init | Event::InitDone => {}
                },
                Change::Pvc(event) => match *event {
                    Event::Apply(pvc) if pvc.status.as_ref().is_some_and(is_pending) => {
                        // The pod may be older than its PVC.
                        if let Some(pod) = self.pods().get_opt(&pvc.name_any()).await? {
                            Box::pin(self.sync(pod)).await?;
                        }
                    }
                    Event::Delete(pvc) => self.record_deletion("PVC", &pvc),
                    _ => {}
                },
                Change::Secret(event) => match *event {
                    Event::Apply(secret) | Event::InitApply(secret) => {
                        Box::pin(self.on_secret(&secret)).await?;
                    }
                    Event::Delete(secret) => self.record_deletion("Secret", &secret),
                    Event::Init | Event::InitDone => {}
                },
            }
        }
        Err(Error::Unexpected("the kubelet's watches ended".to_owned()))
    }

    /// Stops all nodes, which frees their addresses.
    pub async fn shut_down(mut self) -> Result<()> {
        let pods = self.running.values().map(|running| &running.pod);
        let names = pods.map(simulated::name_in_fleet).collect();
        self.execute(Command::Kill(names)).await
    }

    fn record_deletion(&self, kind: &str, object: &impl ResourceExt) {
        let deletion = format!("{kind} {}", object.name_any());
        self.record.lock().deletions.push(deletion);
    }

    async fn on_secret(&mut self, secret: &Secret) -> Result<()> {
        let name = secret.name_any();
        if READ_DIRECTLY.contains(&name.as_str()) {
            return self.use_credentials(&name, Credentials::of(secret)?);
        }
        let Some(settled) = secret.annotations().get(ANNOTATION_CA_SETTLED) else {
            return Ok(());
        };
        let earlier = Timestamp::now() - REVOCATION_OVERLAP;
        if settled.parse::<Timestamp>()? <= earlier {
            return Ok(());
        }
        // Within the minute, the kubelet would have seen every change to a pod.
        for pod in self.pods().list(&ListParams::default()).await? {
            Box::pin(self.sync(pod)).await?;
        }
        // The operator also reads the times in the managed fields, so they are cleared.
        let backdate = Patch::Merge(json!({"metadata": {
            "annotations": {ANNOTATION_CA_SETTLED: earlier},
            "managedFields": [{}],
        }}));
        let params = PatchParams::default();
        self.secrets().patch(&name, &params, &backdate).await?;
        Ok(())
    }

    fn use_credentials(&self, secret: &str, credentials: Credentials) -> Result<()> {
        let parties = &mut self.record.lock().parties;
        parties.insert(secret.to_owned(), credentials);
        trust::check(parties, secret)
    }

    /// Starts, updates or terminates a pod.
    async fn sync(&mut self, pod: Pod) -> Result<()> {
        let name = pod.name_any();
        if pod.metadata.deletion_timestamp.is_some() {
            self.stop(&pod).await?;
            let only_this = Preconditions {
                uid: pod.uid(),
                resource_version: None,
            };
            let params = DeleteParams::default().grace_period(0);
            let params = params.preconditions(only_this);
            return unless_gone(self.pods().delete(&name, &params).await).map(drop);
        }
        match self.running.get(&name) {
            None => self.start(pod).await,
            Some(running) if running.pod.uid() == pod.uid() => {
                if running.pod.annotations() == pod.annotations() {
                    return Ok(());
                }
                let member = self.load(pod, running.volume.clone(), running.address);
                let member = member.await?;
                self.execute(Command::Reload(member)).await
            }
            // The watch has yet to report that the previous pod is gone, and then reports this one.
            Some(_) => Ok(()),
        }
    }

    async fn start(&mut self, pod: Pod) -> Result<()> {
        let name = pod.name_any();
        let pvc = self.pvcs().get_opt(&name).await?;
        let pvc = pvc.filter(|pvc| pvc.metadata.deletion_timestamp.is_none());
        let Some(uid) = pvc.and_then(|pvc| pvc.uid()) else {
            return Ok(());
        };
        let digits = uid.chars().filter(char::is_ascii_hexdigit);
        let volume = digits.take(VOLUME_ID_DIGITS).collect();
        if unless_gone(simulated::bind(&self.client, self.namespace, &name).await)?.is_none() {
            return Ok(());
        }
        let address = self.unused_addresses.pop();
        let address = address.ok_or_else(|| Error::Unexpected("too many pods".to_owned()))?;
        let member = self.load(pod, volume, address).await?;
        self.execute(Command::Add(member)).await?;
        unless_gone(simulated::report_running(&self.pods(), &name, address, 0).await).map(drop)
    }

    /// Reads the certificates of a pod that runs from now on.
    async fn load(&mut self, pod: Pod, volume: String, address: Ipv4Addr) -> Result<Box<Member>> {
        let name = pod.name_any();
        let member = simulated::member(&self.client, &pod, volume.clone(), address).await?;
        let credentials = Credentials {
            certificate: member.certificate.clone(),
            authorities: member.authority.clone(),
        };
        self.use_credentials(&format!("{name}-tls"), credentials)?;
        let running = Running {
            pod,
            volume,
            address,
        };
        self.running.insert(name, running);
        Ok(Box::new(member))
    }

    async fn stop(&mut self, pod: &Pod) -> Result<()> {
        let name = pod.name_any();
        let running = self.running.get(&name);
        if running.is_none_or(|running| running.pod.uid() != pod.uid()) {
            return Ok(());
        }
        self.running.remove(&name);
        self.record.lock().parties.remove(&format!("{name}-tls"));
        let node = simulated::name_in_fleet(pod);
        self.execute(Command::Kill(vec![node])).await
    }

    async fn execute(&mut self, command: Command) -> Result<()> {
        match self.fleet.execute(command).await {
            Answer::Failed(why) => Err(Error::Unexpected(format!("simulated nodes: {why}"))),
            _ => Ok(()),
        }
    }
}

fn is_pending(status: &PersistentVolumeClaimStatus) -> bool {
    status.phase.as_deref() == Some("Pending")
}

/// Returns `None` if the object was deleted or replaced meanwhile.
fn unless_gone<T>(result: kube::Result<T>) -> Result<Option<T>> {
    match result {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(None),
        other => Ok(Some(other?)),
    }
}
