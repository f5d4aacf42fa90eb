//! Applies a request as a conditional patch and waits for its outcome.

use std::collections::BTreeMap;
use std::time::Duration;

use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::{OrderOutcome, OrderStatus, StandbyCluster};
use tokio::time::{Instant, sleep};

use super::ApiClient;
use super::ownership::applier;
use crate::cluster::full_name;
use crate::document::{ChangeDocument, Header, OutcomeDocument};
use crate::error::{Error, Result};
use crate::limits::{self, ms};
use crate::progress::ProgressLine;
use crate::request::{self, Change, Progress, Request};

/// A change that was applied, or would be without `--dry-run`.
#[derive(Debug)]
pub struct Applied {
    /// The document to print.
    pub document: ChangeDocument,
    change: Change,
    /// The outcomes that were in the status before the patch.
    before: Vec<OrderStatus>,
}

/// Applies `request`, rereading the cluster after a conflict. Calls `before_write` once, before the
/// first patch.
pub async fn write(
    client: &ApiClient,
    cluster: Option<&str>,
    mut request: Request,
    dry_run: bool,
    before_write: impl Fn(&Change),
) -> Result<Applied> {
    let mut notified = false;
    let mut name = String::new();
    for _ in 0..limits::WRITE_ATTEMPTS {
        let current = client.find(cluster).await?;
        if let Request::Restart { pods, .. } = &mut request {
            *pods = client.pods(&current).await?;
        }
        let mut change = request::change(&current, &request)?;
        change.notes.extend(reverting_manifest(&current, &change));
        if !notified {
            before_write(&change);
            notified = true;
        }
        let version = current.resource_version();
        let patch = change.patch(version.as_deref());
        let Some(patch) = patch else {
            if !dry_run {
                // An earlier run may have been stopped between its two patches.
                client.disown(&current).await;
            }
            return Ok(applied(&current, change, None, dry_run));
        };
        if dry_run || client.patch(&current, &patch).await?.is_some() {
            return Ok(applied(&current, change, Some(patch), dry_run));
        }
        name = full_name(&current);
    }
    Err(Error::Conflict(name, limits::WRITE_ATTEMPTS))
}

/// A note for each field of `change` that an applied manifest sets too.
fn reverting_manifest(cluster: &StandbyCluster, change: &Change) -> Vec<String> {
    let annotations = change.annotations.keys();
    let paths = annotations.map(|name| vec!["metadata", "annotations", name]);
    let paths = paths.chain(change.hibernated.map(|_| vec!["spec", "hibernated"]));
    let note = |path: Vec<&str>| {
        let (tool, field) = (applier(cluster, &path)?, path.join("."));
        Some(format!(
            "the manifest that {tool} applies sets {field}, so its next apply undoes this"
        ))
    };
    paths.filter_map(note).collect()
}

fn applied(
    cluster: &StandbyCluster,
    change: Change,
    patch: Option<Value>,
    dry_run: bool,
) -> Applied {
    let status = cluster.status.as_ref();
    Applied {
        document: ChangeDocument {
            header: Header::of("Change", cluster),
            verb: change.verb,
            dry_run,
            changed: patch.is_some(),
            patch,
            message: change.message.clone(),
            notes: change.notes.clone(),
            outcome: None,
        },
        before: status.map_or_else(Vec::new, |status| status.orders.clone()),
        change,
    }
}

/// Waits until the operator completes or refuses the request. A refused request is withdrawn, so
/// that it cannot take effect unexpectedly later.
pub async fn wait(
    client: &ApiClient,
    applied: &Applied,
    timeout: Duration,
) -> Result<OutcomeDocument> {
    let start = Instant::now();
    let change = &applied.change;
    let Header {
        namespace, name, ..
    } = &applied.document.header;
    let evaluate = |cluster: &StandbyCluster| {
        // If an identical request had the same outcome earlier, the operator does not report it
        // again.
        let accept_stale =
            change.goal.is_one_time() && start.elapsed() >= ms(limits::STALE_OUTCOME_MS);
        let before = if accept_stale {
            &[][..]
        } else {
            &applied.before
        };
        request::progress(&change.goal, before, cluster)
    };
    let polled = poll(client, namespace, name, change.verb, timeout, evaluate);
    let (cluster, mut finished) = Box::pin(polled).await?;
    if finished.outcome == OrderOutcome::Refused && withdraw(client, change, &cluster).await? {
        finished.reason += " (the request was withdrawn)";
    }
    Ok(finished)
}

/// Rereads a cluster until `evaluate` finds that `verb` has finished, and returns it with the outcome.
pub(crate) async fn poll(
    client: &ApiClient,
    namespace: &str,
    name: &str,
    verb: &str,
    timeout: Duration,
    evaluate: impl Fn(&StandbyCluster) -> Progress,
) -> Result<(StandbyCluster, OutcomeDocument)> {
    let progress = ProgressLine::start("waiting for the operator");
    let start = Instant::now();
    loop {
        let Some(cluster) = client.get(namespace, name).await? else {
            return Err(Error::Deleted(format!("{namespace}/{name}")));
        };
        let last = match evaluate(&cluster) {
            Progress::Finished(finished) => return Ok((cluster, finished)),
            Progress::Pending(last) => last,
        };
        progress.show(&last);
        if start.elapsed() >= timeout {
            return Err(Error::WaitTimeout {
                what: format!("{namespace}/{name}: {verb}"),
                seconds: timeout.as_secs(),
                last,
            });
        }
        sleep(ms(limits::WAIT_POLL_MS)).await;
    }
}

/// Removes the request's annotation unless its value has changed. Returns whether it did.
async fn withdraw(client: &ApiClient, change: &Change, cluster: &StandbyCluster) -> Result<bool> {
    if !change.goal.is_one_time() {
        return Ok(false);
    }
    let is_unchanged = change
        .annotations
        .iter()
        .all(|(name, value)| cluster.annotations().get(*name) == value.as_ref());
    if !is_unchanged {
        return Ok(false);
    }
    let removals: BTreeMap<_, Option<String>> = change
        .annotations
        .keys()
        .map(|name| (*name, None))
        .collect();
    let patch = json!({"metadata": {
        "annotations": removals,
        "resourceVersion": cluster.resource_version(),
    }});
    // On a conflict another client has modified the cluster, so the annotation is left alone.
    Ok(client.patch(cluster, &patch).await?.is_some())
}
