//! The option type, and the commands and warnings that several options share.

use standby_api::names;
use standby_core::Index;

use crate::model::{HostFacts, NodeReport, Observation};

/// The page that option texts refer to.
pub(super) const TROUBLESHOOTING_PAGE: &str = "docs/troubleshooting.md";

/// The kind of a [`ManualOption`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManualAction {
    /// Restart a node.
    Restart,
    /// Wait for a node, or fix what keeps it from running.
    Wait,
    /// Promote an in-sync node.
    Promote,
    /// Remove a node's fence.
    Unfence,
    /// Free or add capacity so that a pod can be scheduled.
    FreeCapacity,
    /// Add a node.
    AddNode,
    /// Discard a node's volume so that it resyncs.
    Resync,
    /// Choose what a new cluster starts from.
    Start,
    /// Approve a forced promotion.
    AcceptDataLoss,
    /// Approve recovering a lost view without every node.
    AcceptRecovery,
}

impl ManualAction {
    /// The released value of `status.options[].action`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Restart => "restart",
            Self::Wait => "wait",
            Self::Promote => "promote",
            Self::Unfence => "unfence",
            Self::FreeCapacity => "makeRoom",
            Self::AddNode => "add",
            Self::Resync => "refill",
            Self::Start => "start",
            Self::AcceptDataLoss => "acceptDataLoss",
            Self::AcceptRecovery => "acceptRecovery",
        }
    }
}

/// One thing that the administrator can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManualOption {
    /// The kind of option.
    pub action: ManualAction,
    /// The pod that it applies to.
    pub node: Option<String>,
    /// What it would cost.
    pub cost: String,
    /// The highest known index that it may lose, which an approval must name.
    pub loses_up_to: Option<u64>,
    /// The epoch that the request must name.
    pub epoch: Option<u64>,
    /// The command to run.
    pub command: Option<String>,
}

impl ManualOption {
    pub(super) fn new(action: ManualAction, node: Option<&str>, cost: impl Into<String>) -> Self {
        Self {
            action,
            node: node.map(str::to_owned),
            cost: cost.into(),
            loses_up_to: None,
            epoch: None,
            command: None,
        }
    }

    pub(super) fn with_command(self, command: impl Into<Option<String>>) -> Self {
        Self {
            command: command.into(),
            ..self
        }
    }

    /// Unfences one complete node and leaves the other fences in place.
    pub(super) fn unfence(observation: &Observation, name: &str) -> Self {
        let fenced = observation.cluster.requests.fenced.iter();
        let others: Vec<&str> = fenced
            .map(String::as_str)
            .filter(|other| *other != name)
            .collect();
        let cost = "loses nothing; it has every acknowledged write";
        let command = annotate_command(observation, names::ANNOTATION_FENCE, &others.join(","));
        Self::new(ManualAction::Unfence, Some(name), cost).with_command(command)
    }
}

pub(super) fn annotate_command(observation: &Observation, annotation: &str, value: &str) -> String {
    let cluster = &observation.cluster;
    format!(
        "kubectl annotate standbycluster {} -n {} --field-manager={} --overwrite {annotation}='{value}'",
        cluster.name,
        cluster.namespace,
        names::MANAGER_REQUESTS
    )
}

/// The command that gets a node's pod recreated. `None` if there is no pod, or if its volume would
/// be deleted with it.
///
/// An unreachable host never confirms that a pod has terminated. The administrator vouches for that
/// by deleting the Node object.
pub(super) fn restart_command(observation: &Observation, name: &str) -> Option<String> {
    let facts = observation.node(name)?;
    if facts.pod.is_none() || facts.is_losing_volume() {
        return None;
    }
    Some(match unready_host(observation, name) {
        Some(host) => format!("kubectl delete node {host}"),
        None => format!(
            "kubectl delete pod {name} -n {}",
            observation.cluster.namespace
        ),
    })
}

/// The host of the pod `name`, if Kubernetes reports that host as not ready.
pub(super) fn unready_host<'a>(observation: &'a Observation, name: &str) -> Option<&'a str> {
    let facts = observation.node(name)?;
    let host = facts.pod.as_ref()?.host.as_deref();
    host.filter(|_| matches!(facts.host, HostFacts::NotReady(_)))
}

/// A warning for a node that must not get a new pod, because only the old one preserves its volume.
pub(super) fn deleted_pvc_warning(observation: &Observation, name: &str) -> Option<String> {
    observation.node(name)?.holds_deleted_pvc().then(|| {
        format!(
            "DO NOT delete pod {name} or its Node object: the pod holds a deleted PVC; if it does \
             not run again, see \"A deleted PVC is still needed\" in {TROUBLESHOOTING_PAGE}"
        )
    })
}

/// What promoting the node of `report` loses, if entries up to `at_risk` are known.
///
/// A number needs a witness. Without one, any number of writes may have followed the last report.
pub(super) fn loss(report: &NodeReport, at_risk: Index, has_witness: bool) -> String {
    let last = report.last.index;
    let known = format!(
        "{} ends at {last}, and {at_risk} may have been acknowledged",
        report.node.name
    );
    if has_witness {
        let count = at_risk.0.saturating_sub(last.0);
        format!("LOSES up to {count} acknowledged entries, as far as is known: {known}")
    } else {
        format!(
            "LOSES an unknown number of acknowledged entries: {known}, PERHAPS MORE, because no \
             node that was in sync is reachable with all of its data"
        )
    }
}
