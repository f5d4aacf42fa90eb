//! Creates, observes and removes the scratch cluster.

use std::time::Duration;

use kube::ResourceExt as _;
use serde_json::{Value, json};
use standby_api::{StandbyCluster, StandbyClusterStatus, names};
use tokio::time::{Instant, sleep};

use super::manifests::LABEL;
use super::report::{Finding, Step};
use crate::client::ApiClient;
use crate::cluster::{condition, refused};
use crate::error::{Error, Result};
use crate::limits::{SELFTEST_OPERATOR_MS, SELFTEST_STEP_MS, WAIT_POLL_MS, ms};

pub(super) const CHECK_OPERATOR: &str = "check that the operator's pods run, that watchNamespaces includes this namespace, and the operator's log";

pub(super) struct Scratch<'a> {
    pub client: &'a ApiClient,
    /// The cluster as it was created.
    pub cluster: StandbyCluster,
    pub name: String,
    pub namespace: String,
}

/// Repeats `attempt` until it succeeds. After `limit`, returns its last failure.
pub(super) async fn retry<T>(
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Step<T>,
) -> Step<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < deadline => sleep(ms(WAIT_POLL_MS)).await,
            result => return result,
        }
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl<'a> Scratch<'a> {
    pub async fn create(client: &'a ApiClient, manifest: &StandbyCluster) -> Result<Self> {
        let created = client.create(manifest).await?;
        let name = manifest.name_any();
        let exists = || refused(format!("{name} already exists"), "try again");
        Ok(Self::existing(client, created.ok_or_else(exists)?))
    }

    pub fn existing(client: &'a ApiClient, cluster: StandbyCluster) -> Self {
        Self {
            client,
            name: cluster.name_any(),
            namespace: cluster.namespace().unwrap_or_default(),
            cluster,
        }
    }

    pub async fn status(&self) -> Result<StandbyClusterStatus> {
        let found = self.client.get(&self.namespace, &self.name).await?;
        let found = found.ok_or_else(|| Error::Deleted(self.name.clone()))?;
        Ok(found.status.unwrap_or_default())
    }

    /// Lists the core objects whose `label` names this cluster.
    pub async fn labeled(&self, resource: &'static str, label: &str) -> Result<Vec<Value>> {
        let selector = format!("{label}={}", self.name);
        self.client
            .objects("/api/v1", resource, &self.namespace, &selector)
            .await
    }

    pub async fn any_node(&self) -> Result<Value> {
        let node = self.labeled("pods", names::LABEL_CLUSTER).await?.pop();
        node.ok_or_else(|| Error::Deleted(format!("every pod of {}", self.name)))
    }

    pub async fn patch(&self, mut patch: Value) -> Result<()> {
        patch["metadata"]["uid"] = json!(self.cluster.uid());
        let patched = self.client.patch(&self.cluster, &patch).await?;
        patched
            .map(drop)
            .ok_or_else(|| Error::Deleted(self.name.clone()))
    }

    pub async fn wait_for_operator(&self) -> Step {
        retry(ms(SELFTEST_OPERATOR_MS), async || {
            if self.status().await?.conditions.is_empty() {
                let message = format!("no operator has written the status of {}", self.name);
                return Err(Finding::failed(message, CHECK_OPERATOR));
            }
            Ok(Finding::passed(format!(
                "an operator manages {}/{}",
                self.namespace, self.name
            )))
        })
        .await
    }

    /// Waits until the condition `kind` is true.
    pub async fn wait_for(&self, kind: &str, limit: Duration) -> Step<StandbyClusterStatus> {
        retry(limit, async || {
            let status = self.status().await?;
            let Some(found) = condition(&status, kind) else {
                return Err(Finding::failed(
                    format!("the status lacks {kind}"),
                    CHECK_OPERATOR,
                ));
            };
            if found.status == "True" {
                return Ok(status);
            }
            let unhealthy = status.nodes.iter().filter(|node| !node.healthy);
            let mut causes = vec![format!("{kind} is {}: {}", found.status, found.message)];
            causes.extend(unhealthy.map(|node| format!("{}: {}", node.name, node.reason)));
            let remedy = format!(
                "see {} in docs/reference/status.md, and `kubectl events -n {}`",
                found.reason, self.namespace
            );
            Err(Finding::failed(causes.join("; "), remedy))
        })
        .await
    }

    pub async fn wait_until_started(&self, limit: Duration) -> Step {
        let began = Instant::now();
        let status = self.wait_for(names::CONDITION_READY, limit).await?;
        let message = format!("the cluster is ready after {} s", began.elapsed().as_secs());
        Ok(match condition(&status, names::CONDITION_SAFE) {
            Some(safe) if safe.reason == "SingleHost" => Finding::warning(
                format!("{message}, but the primary and its standby share a host"),
                "give real clusters three hosts",
            ),
            _ => Finding::passed(message),
        })
    }

    /// Deletes the cluster, and waits for Kubernetes to delete what it owns.
    pub async fn remove(&self) -> Step {
        self.client.delete(&self.cluster, None).await?;
        retry(ms(SELFTEST_STEP_MS), async || {
            if self
                .client
                .get(&self.namespace, &self.name)
                .await?
                .is_some()
            {
                return Err(Finding::failed(
                    format!("{} is still being deleted", self.name),
                    CHECK_OPERATOR,
                ));
            }
            for (resource, label) in [
                ("persistentvolumeclaims", names::LABEL_CLUSTER),
                ("pods", names::LABEL_RELAY),
                ("pods", LABEL),
            ] {
                if let Some(left) = self.labeled(resource, label).await?.first() {
                    let name = text(&left["metadata"]["name"]);
                    let remedy = format!(
                        "see `kubectl describe -n {} {resource}/{name}`",
                        self.namespace
                    );
                    return Err(Finding::failed(
                        format!("{name} is still being deleted"),
                        remedy,
                    ));
                }
            }
            Ok(Finding::passed(format!(
                "deleted {}, its volumes and its clients",
                self.name
            )))
        })
        .await
    }
}
