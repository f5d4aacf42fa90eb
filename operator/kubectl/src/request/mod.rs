//! Translates a verb into a patch of the `StandbyCluster`: request annotations or
//! `spec.hibernated`.
//!
//! The operator decides whether a request is safe. This module only refuses requests that,
//! according to the status, cannot do what the user intends.

mod backup;
mod goal;
mod promote;
mod site;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::{Map, Value, json};
use standby_api::site::Token;
use standby_api::{Durability, NodeStatus, StandbyCluster, StandbyClusterStatus, names};

use crate::cluster::{annotation_list, fenced_nodes, full_name, is_paused, members, refused};
use crate::error::{Error, Result};

pub use goal::{Goal, Progress, progress};
pub(crate) use promote::check_confirmation;
pub use promote::{REASON_LENGTH_MAX, command};

/// A request from the user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Move the primary role without data loss.
    Switchover {
        /// The new primary, or `None` for the best candidate.
        to: Option<String>,
    },
    /// Promote a node after a failure.
    Promote {
        /// The pod name.
        node: String,
        /// Approval to lose the writes that the node is missing.
        loss: Option<DataLossApproval>,
    },
    /// Recover a lost view although a node is unreachable.
    Recover {
        /// The user's approval of a risky request.
        approval: Approval,
        /// The highest log index that may be lost.
        loses_up_to: Option<i64>,
    },
    /// Exclude nodes from all roles.
    Fence {
        /// Pod names.
        nodes: Vec<String>,
        /// Proceed even if writes would stop.
        stop_writes: bool,
    },
    /// Remove the fence from nodes.
    Unfence {
        /// Pod names, or `None` for all nodes.
        nodes: Option<Vec<String>>,
    },
    /// Recreate pods.
    Restart {
        /// Pod names, or `None` for all nodes.
        nodes: Option<Vec<String>>,
        /// The cluster's current pods.
        pods: Vec<PodIdentity>,
    },
    /// Pause (`true`) or resume (`false`).
    Pause(bool),
    /// Hibernate (`true`) or wake (`false`).
    Hibernate(bool),
    /// Verify every copy. The current time tells the request from the last one.
    Scrub(Timestamp),
    /// Take a base backup.
    Backup {
        /// Verify the newest base backup instead.
        verify: bool,
        /// The current time.
        at: Timestamp,
    },
    /// Stop writes at the home site in favor of the named site.
    Demote(String),
    /// Make a replica cluster the home site without data loss.
    PromoteSite(Token),
    /// Make a replica cluster the home site by force.
    ForcePromoteSite(Approval),
    /// Discard the diverged volumes of the cluster with this `NAMESPACE/NAME`.
    Rejoin(String),
}

/// Identifies one pod object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodIdentity {
    /// The pod's name.
    pub name: String,
    /// The pod's UID, which changes when the pod is recreated.
    pub uid: String,
}

/// The user's approval of a risky request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Approval {
    /// The `NAMESPACE/NAME` that the user typed as confirmation.
    pub confirm: String,
    /// The user name, as authenticated by the API server.
    pub by: String,
    /// The user's justification.
    pub reason: String,
}

/// An approval to lose acknowledged writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataLossApproval {
    /// Who approved, and why.
    pub approval: Approval,
    /// The highest log index that may be lost.
    pub loses_up_to: i64,
}

/// The modification that a request makes, with its description.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The verb.
    pub verb: &'static str,
    /// Annotations to set (`Some`) or remove (`None`).
    pub annotations: BTreeMap<&'static str, Option<String>>,
    /// The new value of `spec.hibernated`, if it changes.
    pub hibernated: Option<bool>,
    /// A description of the request.
    pub message: String,
    /// Side effects and warnings.
    pub notes: Vec<String>,
    /// What `--wait` waits for.
    pub goal: Goal,
}

impl Change {
    fn new(verb: &'static str, message: String, goal: Goal) -> Self {
        Self {
            verb,
            annotations: BTreeMap::new(),
            hibernated: None,
            message,
            notes: Vec::new(),
            goal,
        }
    }

    /// Sets `annotation`, whose outcome the operator reports.
    fn request(
        verb: &'static str,
        message: String,
        annotation: &'static str,
        value: String,
    ) -> Self {
        let goal = Goal::outcome(annotation, &value);
        Self::new(verb, message, goal).annotate(annotation, Some(value))
    }

    fn annotate(mut self, name: &'static str, value: Option<String>) -> Self {
        self.annotations.insert(name, value);
        self
    }

    fn note(mut self, note: impl Into<String>) -> Self {
        self.notes.push(note.into());
        self
    }

    fn note_approval(self, Approval { by, .. }: &Approval) -> Self {
        self.note(format!("recorded permanently as approved by {by}"))
    }

    /// The merge patch, conditional on `resource_version`, or `None` if there is nothing to change.
    #[must_use]
    pub fn patch(&self, resource_version: Option<&str>) -> Option<Value> {
        if self.annotations.is_empty() && self.hibernated.is_none() {
            return None;
        }
        let mut metadata = Map::new();
        if !self.annotations.is_empty() {
            metadata.insert("annotations".into(), json!(self.annotations));
        }
        if let Some(version) = resource_version {
            metadata.insert("resourceVersion".into(), json!(version));
        }
        let mut patch = json!({ "metadata": metadata });
        if let Some(hibernated) = self.hibernated {
            patch["spec"] = json!({ "hibernated": hibernated });
        }
        Some(patch)
    }
}

/// Computes the change that `request` makes to `cluster`, or refuses it.
pub fn change(cluster: &StandbyCluster, request: &Request) -> Result<Change> {
    match request {
        Request::Switchover { to } => switchover(cluster, to.as_deref()),
        Request::Promote { node, loss: None } => promote::promote(cluster, node),
        Request::Promote {
            node,
            loss: Some(loss),
        } => promote::promote_with_loss(cluster, node, loss),
        Request::Recover {
            approval,
            loses_up_to,
        } => promote::recover(cluster, approval, *loses_up_to),
        Request::Fence { nodes, stop_writes } => fence(cluster, nodes, *stop_writes),
        Request::Unfence { nodes } => unfence(cluster, nodes.as_deref()),
        Request::Restart { nodes, pods } => restart(cluster, nodes.as_deref(), pods),
        Request::Pause(on) => Ok(pause(cluster, *on)),
        Request::Hibernate(on) => Ok(hibernate(cluster, *on)),
        Request::Scrub(at) => Ok(scrub(*at)),
        Request::Backup { verify, at } => backup::backup(cluster, *verify, *at),
        Request::Demote(to) => site::demote(cluster, to),
        Request::PromoteSite(token) => site::promote(cluster, token),
        Request::ForcePromoteSite(approval) => site::force(cluster, approval),
        Request::Rejoin(confirm) => site::rejoin(cluster, confirm),
    }
}

fn scrub(at: Timestamp) -> Change {
    let message = "verifying every copy".to_owned();
    Change::request("scrub", message, names::ANNOTATION_SCRUB, at.to_string())
}

/// Derives the cluster's name from pod names, which have the form `<cluster>-<serial>`.
pub fn cluster_of(nodes: &[String]) -> Result<String> {
    let mut clusters = BTreeSet::new();
    for node in nodes {
        let parts = node.rsplit_once('-');
        let named = parts.filter(|(cluster, serial)| {
            !cluster.is_empty() && !serial.is_empty() && serial.chars().all(|c| c.is_ascii_digit())
        });
        let (cluster, _) = named.ok_or_else(|| {
            Error::Usage(format!(
                "{node:?} is not a node name: expected a pod name such as db-1"
            ))
        })?;
        clusters.insert(cluster.to_owned());
    }
    let found: Vec<String> = clusters.into_iter().collect();
    match <[String; 1]>::try_from(found) {
        Ok([cluster]) => Ok(cluster),
        Err(several) => Err(Error::Usage(format!(
            "the nodes must belong to one cluster, but belong to {}",
            several.join(", ")
        ))),
    }
}

fn switchover(cluster: &StandbyCluster, to: Option<&str>) -> Result<Change> {
    let status = active_status(cluster, "switched over")?;
    promote::check_may_take_over(cluster, to)?;
    let epoch = epoch(cluster, status)?;
    let target = to.unwrap_or(names::SWITCHOVER_ANY);
    let value = format!("{target}@{epoch}");
    let from = status.primary.as_deref().unwrap_or("the primary");
    let successor = to.unwrap_or("the best candidate");
    let message = format!("switching over from {from} to {successor} (requested in epoch {epoch})");
    let mut change = Change::request("switchover", message, names::ANNOTATION_SWITCHOVER, value);
    let Some(node) = to else { return Ok(change) };
    let row = node_status(cluster, status, node)?;
    if status.primary.as_deref() == Some(node) {
        let message = format!("{node} is already the primary");
        return Ok(Change::new("switchover", message, Goal::Nothing));
    }
    if !row.promotable {
        change = change.note(format!(
            "{node} is not promotable yet ({}); the operator will catch it up or refuse",
            row.promotable_reason
        ));
    }
    Ok(change)
}

fn fence(cluster: &StandbyCluster, nodes: &[String], stop_writes: bool) -> Result<Change> {
    let status = status_of(cluster)?;
    let mut all: BTreeSet<String> = fenced_nodes(cluster).into_iter().collect();
    let new: Vec<String> = nodes
        .iter()
        .filter(|node| !all.contains(*node))
        .cloned()
        .collect();
    if new.is_empty() {
        let message = format!("{} already fenced", subject(nodes));
        return Ok(Change::new("fence", message, Goal::Nothing));
    }
    for node in &new {
        check_exists(cluster, status, node)?;
    }
    all.extend(new.iter().cloned());
    let outage = write_outage_reason(cluster, status, &all);
    if let Some(why) = &outage
        && !stop_writes
    {
        let suggestion = "make another node healthy first, or pass --stop-writes";
        return Err(refused(format!("writes would stop: {why}"), suggestion));
    }
    let value = all.into_iter().collect::<Vec<_>>().join(",");
    let message = format!(
        "{} fenced: excluded from all roles and from the read Services",
        subject(&new)
    );
    let goal = Goal::Fenced {
        nodes: new.clone(),
        value: value.clone(),
    };
    let mut change =
        Change::new("fence", message, goal).annotate(names::ANNOTATION_FENCE, Some(value));
    if let Some(why) = outage {
        change = change.note(format!("writes will stop: {why}"));
    } else if let Some(primary) = status.primary.as_ref().filter(|name| new.contains(name)) {
        change = change.note(format!(
            "{primary} is the primary, so a switchover happens first"
        ));
    }
    Ok(note_if_paused(cluster, change))
}

/// Explains why writes would stop with all of `fenced` fenced, according to the status.
fn write_outage_reason(
    cluster: &StandbyCluster,
    status: &StandbyClusterStatus,
    fenced: &BTreeSet<String>,
) -> Option<String> {
    let primary = status.primary.as_ref()?;
    let is_eligible = |node: &&NodeStatus| !fenced.contains(&node.name) && node.name != *primary;
    let followers = status.nodes.iter().filter(is_eligible);
    let mut followers = followers.filter(|node| node.healthy || node.promotable);
    let mut next_primary = primary;
    if fenced.contains(primary) {
        let mut eligible = status.nodes.iter().filter(is_eligible);
        let Some(successor) = eligible.find(|node| node.promotable) else {
            let why = format!("{primary} is the primary, and no standby could take over");
            return Some(why);
        };
        next_primary = &successor.name;
    }
    let has_standby = followers.any(|node| node.name != *next_primary);
    (!has_standby && cluster.spec.durability == Durability::Strict).then(|| {
        format!("no healthy node would be left to be the synchronous standby of {next_primary}")
    })
}

fn unfence(cluster: &StandbyCluster, nodes: Option<&[String]>) -> Result<Change> {
    let fenced = fenced_nodes(cluster);
    let (unfenced, remaining): (Vec<String>, Vec<String>) = fenced
        .into_iter()
        .partition(|node| nodes.is_none_or(|nodes| nodes.contains(node)));
    if unfenced.is_empty() {
        for node in nodes.unwrap_or_default() {
            check_exists(cluster, status_of(cluster)?, node)?;
        }
        let message = match nodes {
            Some(nodes) => format!("{} not fenced", subject(nodes)),
            None => "no node is fenced".to_owned(),
        };
        return Ok(Change::new("unfence", message, Goal::Nothing));
    }
    let message = format!("{} no longer fenced", subject(&unfenced));
    let value = (!remaining.is_empty()).then(|| remaining.join(","));
    Ok(Change::new("unfence", message, Goal::Nothing).annotate(names::ANNOTATION_FENCE, value))
}

fn restart(
    cluster: &StandbyCluster,
    nodes: Option<&[String]>,
    pods: &[PodIdentity],
) -> Result<Change> {
    let status = active_status(cluster, "restarted")?;
    let chosen: Vec<&PodIdentity> = match nodes {
        None => pods.iter().collect(),
        Some(nodes) => nodes
            .iter()
            .map(|node| {
                let pod = pods.iter().find(|pod| pod.name == *node);
                pod.ok_or_else(|| Error::Node {
                    cluster: full_name(cluster),
                    given: node.clone(),
                    found: pods.iter().map(|pod| pod.name.clone()).collect(),
                })
            })
            .collect::<Result<_>>()?,
    };
    if chosen.is_empty() {
        let message = "there is no pod to restart".to_owned();
        return Ok(Change::new("restart", message, Goal::Nothing));
    }
    let entry = |pod: &PodIdentity| format!("{}@{}", pod.name, pod.uid);
    // Keep the entries of an earlier request whose pods still exist.
    let pending = annotation_list(cluster, names::ANNOTATION_RESTART)
        .into_iter()
        .filter(|earlier| pods.iter().any(|pod| entry(pod) == *earlier));
    let all: BTreeSet<String> = chosen.iter().map(|pod| entry(pod)).chain(pending).collect();
    let value = all.into_iter().collect::<Vec<_>>().join(",");
    let names: Vec<String> = chosen.iter().map(|pod| pod.name.clone()).collect();
    let message = match names.as_slice() {
        [one] => format!("restarting {one}"),
        _ => format!(
            "{} being restarted one at a time, the primary last",
            subject(&names)
        ),
    };
    let goal = Goal::Restarted {
        value: value.clone(),
    };
    let mut change =
        Change::new("restart", message, goal).annotate(names::ANNOTATION_RESTART, Some(value));
    if let Some(primary) = status.primary.as_ref().filter(|name| names.contains(name)) {
        change = change.note(format!(
            "{primary} is the primary, so a switchover happens first"
        ));
    }
    Ok(change)
}

fn pause(cluster: &StandbyCluster, on: bool) -> Change {
    let verb = if on { "pause" } else { "resume" };
    if is_paused(cluster) == on {
        let message = if on { "already paused" } else { "not paused" };
        return Change::new(verb, message.into(), Goal::Nothing);
    }
    let value = on.then(|| "true".to_owned());
    let message = if on {
        "paused: the operator reports status but changes nothing"
    } else {
        "resumed: the operator manages the cluster again"
    };
    let change = Change::new(verb, message.into(), Goal::Paused(on))
        .annotate(names::ANNOTATION_PAUSED, value);
    if on {
        change.note("failover is disabled while the cluster is paused")
    } else {
        change
    }
}

fn hibernate(cluster: &StandbyCluster, on: bool) -> Change {
    let verb = if on { "hibernate" } else { "wake" };
    if cluster.spec.hibernated == on {
        let message = if on {
            "already hibernated"
        } else {
            "not hibernated"
        };
        return Change::new(verb, message.into(), Goal::Nothing);
    }
    let message = if on {
        "hibernating: all nodes are stopped and their volumes kept"
    } else {
        "waking: the nodes are started on their existing volumes"
    };
    let mut change = Change::new(verb, message.into(), Goal::Hibernated(on));
    change.hibernated = Some(on);
    if on {
        change = change.note("the cluster serves no reads or writes until `kubectl standby wake`");
    }
    note_if_paused(cluster, change)
}

fn note_if_paused(cluster: &StandbyCluster, change: Change) -> Change {
    if !is_paused(cluster) {
        return change;
    }
    change.note("the cluster is paused: nothing happens until `kubectl standby resume`")
}

fn status_of(cluster: &StandbyCluster) -> Result<&StandbyClusterStatus> {
    cluster.status.as_ref().ok_or_else(|| {
        let why = format!("the operator has not reconciled {} yet", full_name(cluster));
        let suggestion = "check that the operator is running, and see `kubectl standby status`";
        refused(why, suggestion)
    })
}

/// The cluster's status, or a refusal if it is paused or hibernated and so executes no requests.
fn active_status<'a>(cluster: &'a StandbyCluster, what: &str) -> Result<&'a StandbyClusterStatus> {
    if is_paused(cluster) {
        let why = format!("a paused cluster cannot be {what}");
        return Err(refused(why, "run `kubectl standby resume` first"));
    }
    if cluster.spec.hibernated {
        let why = format!("a hibernated cluster cannot be {what}");
        return Err(refused(why, "run `kubectl standby wake` first"));
    }
    status_of(cluster)
}

fn epoch(cluster: &StandbyCluster, status: &StandbyClusterStatus) -> Result<i64> {
    status.epoch.ok_or_else(|| {
        let phase = status.phase.as_deref().unwrap_or("no phase is reported");
        let why = format!("{} has no recorded view yet ({phase})", full_name(cluster));
        refused(why, "`kubectl standby why` shows what it is waiting for")
    })
}

/// Checks that the status lists `node`, among the candidates or in a replica group.
fn check_exists(cluster: &StandbyCluster, status: &StandbyClusterStatus, node: &str) -> Result<()> {
    if members(status).any(|member| member.name == node) {
        return Ok(());
    }
    node_status(cluster, status, node).map(|_| ())
}

fn node_status<'a>(
    cluster: &StandbyCluster,
    status: &'a StandbyClusterStatus,
    node: &str,
) -> Result<&'a NodeStatus> {
    let row = status.nodes.iter().find(|row| row.name == node);
    row.ok_or_else(|| Error::Node {
        cluster: full_name(cluster),
        given: node.to_owned(),
        found: status.nodes.iter().map(|row| row.name.clone()).collect(),
    })
}

/// Formats nodes as a sentence's subject and verb: `db-1 is`, or `db-1 and db-2 are`.
fn subject(nodes: &[String]) -> String {
    match nodes {
        [one] => format!("{one} is"),
        [rest @ .., last] => format!("{} and {last} are", rest.join(", ")),
        [] => "no node is".to_owned(),
    }
}
