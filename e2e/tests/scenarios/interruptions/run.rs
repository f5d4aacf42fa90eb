//! One run: an operation on a new cluster, with at most one fault.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Service;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client};
use serde_json::Value;
use standby_api::StandbyCluster;
use standby_e2e::cluster::simulated;
use standby_e2e::error::{Error, Result};
use tokio::time::{Instant, sleep};

use super::end_state::{EndState, Objects};
use super::kubelet::{Kubelet, SharedRecord};
use super::operations::Operation;
use super::operator::{self, Build};
use super::proxy::{Interruption, Proxy, Write};

/// How long an operation may take. A repair must not wait for the operator to apply all objects
/// again, which it does after ten minutes.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);
/// How long the operator must have written nothing before its work counts as finished.
const QUIET: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What all runs share.
pub struct Platform {
    pub administrator: Client,
    /// A client with the permissions that the chart gives to the operator.
    pub operator: Client,
    pub build: Build,
    /// The directory for the operators' logs.
    pub directory: PathBuf,
}

/// What a run does, and what it must achieve.
pub struct Case<'a> {
    pub operation: Operation,
    /// The spec with which the cluster is created.
    pub spec: Value,
    pub interruption: Option<Interruption>,
    /// The end state to wait for. Without one, any state is accepted once it is stable.
    pub expected: Option<&'a EndState>,
}

/// The result of a successful run.
pub struct Outcome {
    pub writes: Vec<Write>,
    pub end_state: EndState,
    /// The write of the interruption did not occur in this run. The number of some writes, such as
    /// those of the status, depends on timing.
    pub was_not_interrupted: bool,
}

struct Run<'a> {
    client: &'a Client,
    namespace: &'a str,
    proxy: Arc<Proxy>,
    record: SharedRecord,
}

/// Runs `case` in the new `namespace`, whose pods get `addresses`.
pub async fn execute(
    platform: &Platform,
    namespace: &str,
    addresses: Vec<Ipv4Addr>,
    case: &Case<'_>,
) -> Result<Outcome> {
    let client = &platform.administrator;
    simulated::create_namespace(client, namespace).await?;
    let run = Run {
        client,
        namespace,
        proxy: Proxy::new(platform.operator.clone()),
        record: SharedRecord::default(),
    };
    let (address, proxy) = run.proxy.clone().listen().await?;
    let mut kubelet = Kubelet::new(client.clone(), namespace, addresses, &run.record);
    let Platform {
        build, directory, ..
    } = platform;
    let operator = operator::run(build, directory, namespace, address, &run.proxy);
    let failure = |ended: Result<()>| ended.and(Err(Error::Unexpected("a task ended".to_owned())));
    let outcome = tokio::select! {
        outcome = Box::pin(run.perform(case)) => outcome,
        ended = proxy => failure(ended),
        ended = Box::pin(operator) => failure(ended),
        ended = Box::pin(kubelet.run()) => failure(ended),
    };
    kubelet.shut_down().await?;
    // All runs together would need more addresses than the Services' range has.
    let services: Api<Service> = Api::namespaced(client.clone(), namespace);
    let (params, all) = (DeleteParams::default(), ListParams::default());
    services.delete_collection(&params, &all).await?;
    outcome
}

impl Run<'_> {
    async fn perform(&self, case: &Case<'_>) -> Result<Outcome> {
        let Self {
            client, namespace, ..
        } = *self;
        for &earlier in case.operation.preparation() {
            earlier.request(client, namespace, &case.spec).await?;
            let deadline = Instant::now() + OPERATION_TIMEOUT;
            self.wait_until_quiet(earlier, deadline).await?;
        }
        let before = Objects::read(client, namespace).await?;
        self.proxy.begin(case.interruption.clone());
        let operation = case.operation;
        operation.request(client, namespace, &case.spec).await?;
        let end_state = self.wait_for_end_state(case, &before).await?;
        Ok(Outcome {
            writes: self.proxy.writes(),
            end_state,
            was_not_interrupted: self.proxy.is_interruption_pending(),
        })
    }

    async fn wait_for_end_state(&self, case: &Case<'_>, before: &Objects) -> Result<EndState> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        let mut previous = EndState::default();
        loop {
            self.wait_until_quiet(case.operation, deadline).await?;
            let now = Objects::read(self.client, self.namespace).await?;
            let state = EndState::new(
                self.namespace,
                case.operation,
                before,
                &now,
                &self.record.lock(),
            )?;
            if let Some(expected) = case.expected {
                state.check_deletions(expected)?;
            }
            let differences = state.differences(case.expected.unwrap_or(&previous));
            if differences.is_empty() {
                return Ok(state);
            }
            if Instant::now() > deadline {
                return Err(Error::Unexpected(differences.join("; ")));
            }
            previous = state;
            sleep(QUIET).await;
        }
    }

    async fn wait_until_quiet(&self, operation: Operation, deadline: Instant) -> Result<()> {
        let clusters: Api<StandbyCluster> = Api::namespaced(self.client.clone(), self.namespace);
        loop {
            sleep(POLL_INTERVAL).await;
            let is_overdue = Instant::now() > deadline;
            let is_quiet = self.proxy.quiet_time() >= QUIET;
            if !is_quiet && !is_overdue {
                continue;
            }
            let cluster = clusters.get_opt("db").await?;
            if is_quiet && operation.looks_complete(cluster.as_ref()) {
                return Ok(());
            }
            if is_overdue {
                let status = cluster.and_then(|cluster| cluster.status);
                let status = status.unwrap_or_default();
                return Err(Error::Timeout {
                    what: format!("the end of {operation:?}"),
                    waited: OPERATION_TIMEOUT,
                    last: format!("{:?}: {:?}", status.phase, status.why),
                });
            }
        }
    }
}
