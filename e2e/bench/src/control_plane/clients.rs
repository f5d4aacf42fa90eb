//! The API's clients: one that replaces pods, and a writer with an informer for each of three kinds.
//! The API server has a connection to the store for each kind, and a fault may hit only some.

use std::time::{Duration, Instant};

use anyhow::Result;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, Node, Pod, Secret};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::json;
use tokio::time::{MissedTickBehavior, interval, sleep};

use standby_e2e::command::poll_until;
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::load::api_server::History;
use standby_e2e::load::requests::{Request, Requests};

const NAMESPACE: &str = "default";
const PODS_PER_DEPLOYMENT: u32 = 100;
const POPULATE_TIMEOUT: Duration = Duration::from_mins(15);
/// Timeout for every client to succeed again. It is several times the API server's request timeout.
const SERVED_TIMEOUT: Duration = Duration::from_mins(3);

pub(super) struct Clients {
    api: Kubernetes,
    deployments: u32,
    churn: Requests,
    /// The histories of `ConfigMap`s, Secrets and Leases, in that order.
    histories: [History; 3],
}

/// What went wrong for the informers so far.
#[derive(Default)]
pub(super) struct InformerTotals {
    pub missed_events: usize,
    pub relists: usize,
}

impl Clients {
    /// Creates the hosts and the Deployments, and waits until all pods are ready.
    pub async fn populate(api: Kubernetes, nodes: u32, pods: u32) -> Result<Self> {
        let hosts: Api<Node> = Api::all(api.client.clone());
        for number in 0..nodes {
            let name = format!("host-{number}");
            let node =
                json!({"metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}}});
            hosts
                .create(&PostParams::default(), &serde_json::from_value(node)?)
                .await?;
        }
        let count = pods.div_ceil(PODS_PER_DEPLOYMENT);
        let deployments = api.objects::<Deployment>(NAMESPACE);
        for number in 0..count {
            deployments
                .create(&PostParams::default(), &deployment(number)?)
                .await?;
        }
        poll_until("the pods to become ready", POPULATE_TIMEOUT, async || {
            sleep(Duration::from_secs(1)).await;
            let listed = deployments.list(&ListParams::default()).await;
            let listed = listed.map_err(|error| error.to_string())?.into_iter();
            let ready: i32 = listed
                .filter_map(|deployment| deployment.status?.ready_replicas)
                .sum();
            let is_complete = ready.cast_unsigned() == count * PODS_PER_DEPLOYMENT;
            if is_complete {
                Ok(())
            } else {
                Err(format!("{ready} are ready"))
            }
        })
        .await?;
        Ok(Self {
            api,
            deployments: count,
            churn: Requests::default(),
            histories: Default::default(),
        })
    }

    /// Runs all clients until the future is dropped.
    pub async fn run(&self, replaced_per_second: u32) {
        let [config_maps, secrets, leases] = &self.histories;
        tokio::join!(
            self.replace_pods(replaced_per_second),
            config_maps.record::<ConfigMap>(self.api.objects(NAMESPACE)),
            secrets.record::<Secret>(self.api.objects(NAMESPACE)),
            leases.record::<Lease>(self.api.objects(NAMESPACE)),
        );
    }

    /// Deletes the pods of one Deployment after another.
    async fn replace_pods(&self, per_second: u32) {
        let pods = self.api.objects::<Pod>(NAMESPACE);
        let params = DeleteParams::default();
        let mut ticks = interval(Duration::from_secs(1) / per_second);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for number in (0..self.deployments).cycle() {
            ticks.tick().await;
            let of_deployment = ListParams::default().labels(&format!("app=app-{number}"));
            let listed = self.churn.time(pods.list_metadata(&of_deployment)).await;
            let running = listed.into_iter().flatten();
            for pod in running.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
                ticks.tick().await;
                self.churn.time(pods.delete(&pod.name_any(), &params)).await;
            }
        }
    }

    fn all_requests(&self) -> impl Iterator<Item = &Requests> {
        let writers = self.histories.iter().map(|history| &history.requests);
        writers.chain([&self.churn])
    }

    /// The requests of all clients that ended after `since`.
    pub fn requests_since(&self, since: Instant) -> Vec<Request> {
        self.all_requests()
            .flat_map(|requests| requests.ended_after(since))
            .collect()
    }

    /// Waits until every client has succeeded with a new request, so that no earlier one is still pending.
    pub async fn wait_until_served(&self) -> Result<()> {
        let since = Instant::now();
        poll_until("every client to succeed", SERVED_TIMEOUT, async || {
            let waiting = self
                .all_requests()
                .find(|requests| !requests.succeeded_after(since));
            waiting.map_or(Ok(()), |requests| {
                Err(format!("last error: {:?}", requests.errors().pop()))
            })
        })
        .await?;
        Ok(())
    }

    pub async fn informer_totals(&self) -> InformerTotals {
        let mut totals = InformerTotals::default();
        for history in &self.histories {
            totals.missed_events += history.missed_events().await.len();
            totals.relists += history.relists();
        }
        totals
    }

    /// Fails if an event is lost. One that is only late, because its watch waits for a keepalive to
    /// expire, counts as missed for its fault, but passes here.
    pub async fn wait_for_every_event(&self) -> Result<()> {
        poll_until("every event to arrive", SERVED_TIMEOUT, async || {
            let totals = self.informer_totals().await;
            // A new list replaces the events before it.
            match totals.missed_events {
                missed if missed > 0 && totals.relists == 0 => Err(format!("{missed} are missing")),
                _ => Ok(()),
            }
        })
        .await?;
        Ok(())
    }
}

fn deployment(number: u32) -> serde_json::Result<Deployment> {
    let name = format!("app-{number}");
    serde_json::from_value(json!({
        "metadata": {"name": name},
        "spec": {
            "replicas": PODS_PER_DEPLOYMENT,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "app", "image": "app"}]},
            },
        },
    }))
}
