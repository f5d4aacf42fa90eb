//! The output of each verb as data. `-o json` and `-o yaml` serialize these documents and the text
//! format is rendered from them, so the formats always agree.
//!
//! The serialized names are stable and listed in docs/reference/kubectl.md; fields may only be
//! added.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use serde::Serialize;
use serde_json::Value;
use standby_api::backup::{BackupStatus, CONDITION_BACKED_UP};
use standby_api::orders::{self, short};
use standby_api::profile::Snippet;
use standby_api::{
    Durability, FailoverMode, Interface, NextStep, NodeRole, OptionStatus, OrderOutcome,
    StandbyCluster, StandbyClusterStatus, UpgradeStatus,
};

use crate::access::Access;
use crate::addresses::Addresses;
use crate::cluster::{backup_spec, condition, fenced_nodes, is_paused, matches_value};
use crate::error::{Error, Result};
use crate::verdict::{self, Verdict};

/// The `apiVersion` of every document.
pub const API_VERSION: &str = "kubectl.standby.dev/v1";

/// The fields that every document about a cluster starts with.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// [`API_VERSION`].
    pub api_version: &'static str,
    /// The document type.
    pub kind: &'static str,
    /// The cluster's namespace.
    pub namespace: String,
    /// The cluster's name.
    pub name: String,
}

impl Header {
    pub(crate) fn of(kind: &'static str, cluster: &StandbyCluster) -> Self {
        Self {
            api_version: API_VERSION,
            kind,
            namespace: cluster.namespace().unwrap_or_default(),
            name: cluster.name_any(),
        }
    }

    /// `NAMESPACE/NAME`.
    #[must_use]
    pub fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

/// A list of documents of one kind.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListDocument<T> {
    /// [`API_VERSION`].
    pub api_version: &'static str,
    /// The item kind followed by `List`.
    pub kind: String,
    /// One document per cluster.
    pub items: Vec<T>,
}

impl<T> ListDocument<T> {
    /// Creates a list of `kind` documents.
    #[must_use]
    pub fn new(kind: &str, items: Vec<T>) -> Self {
        Self {
            api_version: API_VERSION,
            kind: format!("{kind}List"),
            items,
        }
    }
}

/// The parts of the desired state that `status` shows.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Desired {
    /// `spec.interface`.
    pub interface: Interface,
    /// `spec.instances`.
    pub instances: i32,
    /// `spec.durability`.
    pub durability: Durability,
    /// `spec.failover.mode`.
    pub failover_mode: FailoverMode,
    /// `spec.hibernated`.
    pub hibernated: bool,
    /// Whether the cluster is paused.
    pub paused: bool,
    /// The fenced nodes.
    pub fenced: Vec<String>,
}

impl Desired {
    fn of(cluster: &StandbyCluster) -> Self {
        let spec = &cluster.spec;
        Self {
            interface: spec.interface,
            instances: spec.instances,
            durability: spec.durability,
            failover_mode: spec.failover.mode,
            hibernated: spec.hibernated,
            paused: is_paused(cluster),
            fenced: fenced_nodes(cluster),
        }
    }
}

/// The state of an operator's leader election Lease.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OperatorDocument {
    /// The Lease's namespace.
    pub namespace: String,
    /// The Lease's holder, if any.
    pub holder: Option<String>,
    /// When the Lease was last renewed.
    pub renewed: Option<Timestamp>,
    /// Whether the Lease is held and was renewed recently, by the local clock.
    #[serde(rename = "leads")]
    pub is_leader: bool,
}

/// Output of `status`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct StatusDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// When the cluster was created.
    pub created: Option<Timestamp>,
    /// The desired state.
    #[serde(rename = "asked")]
    pub desired: Desired,
    /// The request annotations that have not finished, by short name.
    #[serde(rename = "orders")]
    pub requests: BTreeMap<String, String>,
    /// Whether the status reflects the latest spec.
    pub current: bool,
    /// The operators' Leases, or `None` if they cannot be listed.
    pub operators: Option<Vec<OperatorDocument>>,
    /// Where clients connect.
    pub addresses: Addresses,
    /// Which clients are admitted.
    pub access: Access,
    /// Client configuration, for interfaces whose clients need more than an address.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<Snippet>,
    /// The resource's status, unchanged.
    pub status: StandbyClusterStatus,
}

impl StatusDocument {
    /// Builds the document for `cluster`.
    #[must_use]
    pub fn new(cluster: &StandbyCluster, operators: Option<Vec<OperatorDocument>>) -> Self {
        let status = cluster.status.clone().unwrap_or_default();
        Self {
            header: Header::of("Status", cluster),
            created: cluster.creation_timestamp().map(|time| time.0),
            desired: Desired::of(cluster),
            requests: pending_requests(cluster),
            current: status.observed_generation == cluster.metadata.generation,
            operators,
            addresses: Addresses::of(cluster),
            access: Access::of(cluster),
            clients: cluster.spec.interface.profile().client_snippets(cluster),
            status,
        }
    }
}

/// Output of `plan`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// `status.phase`.
    pub phase: Option<String>,
    /// The reason.
    pub why: Option<String>,
    /// Whether the cluster is paused, in which case `next` is not executed.
    pub paused: bool,
    /// Whether the plan reflects the latest spec.
    pub current: bool,
    /// The operator's next steps, in order.
    pub next: Vec<NextStep>,
    /// `spec.maintenance.wave`.
    pub wave: i32,
    /// `status.rollout.upgrade`.
    pub upgrade: Option<UpgradeStatus>,
    /// Actions available to the administrator, with their costs.
    pub options: Vec<OptionStatus>,
    /// The request annotations that have not finished, by short name.
    #[serde(rename = "orders")]
    pub requests: BTreeMap<String, String>,
}

impl PlanDocument {
    /// Builds the document for `cluster`.
    #[must_use]
    pub fn new(cluster: &StandbyCluster) -> Self {
        let status = cluster.status.clone().unwrap_or_default();
        Self {
            header: Header::of("Plan", cluster),
            phase: status.phase,
            why: status.why,
            paused: is_paused(cluster),
            current: status.observed_generation == cluster.metadata.generation,
            next: status.next,
            wave: cluster.spec.maintenance.wave.unwrap_or_default(),
            upgrade: status.rollout.and_then(|rollout| rollout.upgrade),
            options: status.options,
            requests: pending_requests(cluster),
        }
    }
}

/// One node in the output of `why`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct CandidateDocument {
    /// The pod's name.
    pub name: String,
    /// The node's role in the recorded view.
    pub role: NodeRole,
    /// Whether the node could be promoted now without data loss.
    pub promotable: bool,
    /// Why the node could or could not be promoted.
    pub reason: String,
    /// Whether the node is fenced.
    pub fenced: bool,
    /// Whether the node is reachable and working.
    pub healthy: bool,
    /// Why the node is or is not healthy.
    pub health_reason: String,
    /// Replication lag in log entries.
    pub lag: Option<i64>,
}

/// Output of `why`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct WhyDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// Epoch of the recorded view.
    pub epoch: Option<i64>,
    /// The primary's pod.
    pub primary: Option<String>,
    /// The failover state and its explanation.
    pub failover: Verdict,
    /// Every node.
    pub candidates: Vec<CandidateDocument>,
}

impl WhyDocument {
    /// Builds the document for `cluster`.
    #[must_use]
    pub fn new(cluster: &StandbyCluster) -> Self {
        let fenced = fenced_nodes(cluster);
        let status = cluster.status.clone().unwrap_or_default();
        let candidates = status
            .nodes
            .iter()
            .map(|node| CandidateDocument {
                name: node.name.clone(),
                role: node.role,
                promotable: node.promotable,
                reason: node.promotable_reason.clone(),
                fenced: fenced.contains(&node.name),
                healthy: node.healthy,
                health_reason: node.reason.clone(),
                lag: node.lag,
            })
            .collect();
        Self {
            header: Header::of("Why", cluster),
            epoch: status.epoch,
            primary: status.primary.clone(),
            failover: verdict::verdict(cluster),
            candidates,
        }
    }
}

/// Output of `backups`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupsDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// `spec.backup.store.url`.
    pub url: String,
    /// The condition `BackedUp`.
    pub condition: Option<Condition>,
    /// `status.backup`.
    pub backup: BackupStatus,
}

impl BackupsDocument {
    /// Builds the document for `cluster`, which must have `spec.backup`.
    pub fn new(cluster: &StandbyCluster) -> Result<Self> {
        let status = cluster.status.clone().unwrap_or_default();
        Ok(Self {
            header: Header::of("Backups", cluster),
            url: backup_spec(cluster)?.store.url.clone(),
            condition: condition(&status, CONDITION_BACKED_UP).cloned(),
            backup: status.backup.unwrap_or_default(),
        })
    }
}

/// Output of every verb that modifies a cluster.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ChangeDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// The verb.
    pub verb: &'static str,
    /// Whether `--dry-run` was given.
    pub dry_run: bool,
    /// Whether the cluster was patched, or would be without `--dry-run`.
    pub changed: bool,
    /// The merge patch, or `None` if there is nothing to change.
    pub patch: Option<Value>,
    /// A description of the request.
    pub message: String,
    /// Side effects and warnings.
    pub notes: Vec<String>,
    /// The outcome; set only with `--wait`.
    pub outcome: Option<OutcomeDocument>,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OutcomeDocument {
    /// The outcome.
    pub outcome: OrderOutcome,
    /// The reason.
    pub reason: String,
    /// When the operator reported the outcome, or `None` if the plugin inferred it from the status.
    pub time: Option<Timestamp>,
    /// The choices, if the operator asks which data a restored cluster starts from.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<OptionStatus>,
}

/// A file in a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportFile {
    /// Path in the archive.
    pub file: String,
    /// Description of the content.
    pub what: String,
    /// Size in bytes.
    pub bytes: usize,
}

/// Something omitted from a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Omission {
    /// The omitted item.
    pub what: String,
    /// The reason.
    pub why: String,
}

/// Output of `report`, also stored in the archive as `manifest.json`.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportDocument {
    /// Identifies the cluster.
    #[serde(flatten)]
    pub header: Header,
    /// When the report was collected.
    pub time: Timestamp,
    /// The version of this plugin.
    pub plugin_version: &'static str,
    /// Path of the archive; `None` in the copy inside the archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<String>,
    /// The files in the archive.
    pub files: Vec<ReportFile>,
    /// What was omitted, and why.
    pub left_out: Vec<Omission>,
}

/// Whether a one-time request has finished although its annotation is still present.
fn is_finished(cluster: &StandbyCluster, request: &str, value: &str) -> bool {
    let mut outcomes = cluster.status.iter().flat_map(|status| &status.orders);
    !orders::lasts(request)
        && outcomes.any(|recorded| {
            recorded.order == request
                && matches_value(&recorded.value, value.trim())
                && matches!(recorded.outcome, OrderOutcome::Done | OrderOutcome::Void)
        })
}

/// The request annotations that have not finished, by short name.
fn pending_requests(cluster: &StandbyCluster) -> BTreeMap<String, String> {
    orders::ALL
        .into_iter()
        .filter_map(|name| {
            let value = cluster.annotations().get(name)?;
            let request = short(name);
            (!is_finished(cluster, request, value)).then(|| (request.to_owned(), value.clone()))
        })
        .collect()
}

/// An error as written to standard error by `-o json` and `-o yaml`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ErrorDocument {
    api_version: &'static str,
    kind: &'static str,
    exit_code: u8,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<String>,
}

impl ErrorDocument {
    /// Converts `error` for structured output.
    #[must_use]
    pub fn new(error: &Error) -> Self {
        Self {
            api_version: API_VERSION,
            kind: "Error",
            exit_code: error.exit_code(),
            message: error.to_string(),
            hint: error.hint(),
        }
    }
}
