//! What a person can do when the operator cannot go on, what each of it would cost, and the command. Only
//! words: nothing is decided here.

use standby_api::names;
use standby_core::{Micros, NodeId, View};

use super::{Phase, Recovery, Situation, consent, establish, room};
use crate::candidate;
use crate::judge::{self, FailureReason};
use crate::memory::Tracker;
use crate::observe::{ClusterFacts, HostFacts, NodeFacts, NodeRole, Observation};

/// One thing a person can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// One word: restart, wait, promote, unfence, makeRoom, add, refill, acceptDataLoss or acceptRecovery.
    pub action: &'static str,
    /// The pod it is about.
    pub node: Option<String>,
    /// What it would cost.
    pub cost: String,
    /// The highest index that it may lose.
    pub loses_up_to: Option<u64>,
    /// The epoch that the order must name.
    pub epoch: Option<u64>,
    /// The command.
    pub command: Option<String>,
}

impl Choice {
    /// The action that ends a pod so that another finds a host.
    pub const MAKE_ROOM: &'static str = "makeRoom";
}

/// What can be done now; empty while nobody is needed.
pub(super) fn options(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    now: Micros,
) -> Vec<Choice> {
    let mut choices = room::choices(observation, situation, now);
    parted(observation, situation, &mut choices);
    match (situation.phase, observation.view()) {
        (Phase::RecoveryBlocked, _) => recovery(observation, situation, &mut choices),
        (
            Phase::AwaitingManualFailover | Phase::FailoverBlocked | Phase::PrimaryFenced,
            Some(view),
        ) => {
            without_loss(observation, memory, situation, view, &mut choices);
            with_loss(observation, memory, view, &mut choices);
        }
        // Nobody but the primary has everything, and the operator alone has lost it.
        (Phase::Suspected, Some(view)) if view.alone => {
            without_loss(observation, memory, situation, view, &mut choices);
            if judge::who_hears(observation, view).is_none() {
                with_loss(observation, memory, view, &mut choices);
            }
        }
        (Phase::Suspected, Some(view)) => out_of_sight(observation, view, &mut choices),
        (_, Some(view)) if situation.missing_synchronous => {
            refused(observation, situation, view, &mut choices);
        }
        _ => {}
    }
    choices.truncate(names::OPTIONS_MAX);
    choices
}

fn annotate(observation: &Observation, annotation: &str, value: &str) -> String {
    let cluster = &observation.cluster;
    format!(
        "kubectl annotate standbycluster {} -n {} --overwrite {annotation}='{value}'",
        cluster.name, cluster.namespace
    )
}

fn without_loss(
    observation: &Observation,
    memory: &Tracker,
    situation: &Situation,
    view: &View,
    choices: &mut Vec<Choice>,
) {
    let epoch = Some(view.epoch.0);
    for node in candidate::promotable(observation, memory, view, false) {
        let order = format!("{}@{}", node.name, view.epoch);
        choices.push(Choice {
            action: "promote",
            cost: "loses nothing; writes go again within about a second".into(),
            loses_up_to: None,
            epoch,
            command: Some(annotate(observation, names::ANNOTATION_PROMOTE, &order)),
            node: Some(node.name),
        });
    }
    for node in &view.complete {
        let name = &node.name;
        if observation.cluster.requests.fences(name) {
            choices.push(unfence(observation, name));
        } else if let Some(report) = observation.live(node) {
            let failed = *node == view.primary && situation.failure.is_some();
            if !report.refusal.is_empty() && !report.refuses_view {
                choices.push(mend(name));
            } else if failed && report.role == NodeRole::Primary {
                choices.push(comes_back(observation, situation, view, name));
            }
        } else {
            choices.push(comes_back(observation, situation, view, name));
        }
    }
}

/// Writes wait, and the only nodes that could stand by refuse the primary, for what it lacks (V11).
fn refused(
    observation: &Observation,
    situation: &Situation,
    view: &View,
    choices: &mut Vec<Choice>,
) {
    let primary = observation.live(&view.primary);
    let nobody = |primary| establish::targets(observation, situation, view, primary).is_empty();
    let doubters = judge::outside_doubters(observation, view);
    let doubters: Vec<&str> = doubters.map(|report| report.node.name.as_str()).collect();
    if doubters.is_empty() || !primary.is_some_and(nobody) {
        return;
    }
    let ClusterFacts {
        name, namespace, ..
    } = &observation.cluster;
    let choice = |action, node: Option<&str>, cost, command| Choice {
        action,
        node: node.map(str::to_owned),
        cost,
        loses_up_to: None,
        epoch: None,
        command: Some(command),
    };
    // More than there are: one of them is new.
    let count = observation.nodes.len() + 1;
    if i32::try_from(count).is_ok_and(|count| count <= names::INSTANCES_MAX) {
        let cost = "keeps every volume; writes go again once a new node is filled".to_owned();
        let command =
            format!("kubectl scale standbycluster {name} -n {namespace} --replicas={count}");
        choices.push(choice("add", None, cost, command));
    }
    // Nobody makes a node anew that is above `spec.instances`, or whose name the view holds on to.
    let is_made_anew = |node: &&str| observation.wanted(node) && !view.needs(node);
    for node in doubters.into_iter().filter(is_made_anew) {
        let cost = format!(
            "MAY LOSE the last copy of acknowledged writes that {} lacks: take a snapshot of the volume of {node} \
             first; writes go again once it is filled anew",
            view.primary.name
        );
        // The pod too: the operator ends none that holds such a volume.
        let command = format!("kubectl delete pvc/{node} pod/{node} -n {namespace} --wait=false");
        choices.push(choice("refill", Some(node), cost, command));
    }
}

/// Nobody can lead, and a node that may have the best copy still refuses the primary that is lost (V11). No consent
/// promotes a node that refuses; its doubt ends with its process.
fn parted(observation: &Observation, situation: &Situation, choices: &mut Vec<Choice>) {
    let view = match situation.phase {
        Phase::FailoverBlocked => observation.view(),
        Phase::RecoveryBlocked => situation.recover.as_ref().map(|(highest, _)| highest),
        _ => None,
    };
    // One that refuses its own volume runs, and never leads.
    let is_lost = |view: &&View| {
        let primary = observation.live(&view.primary);
        primary.is_none_or(|it| !it.refusal.is_empty() && !it.refuses_view)
    };
    let Some(view) = view.filter(is_lost) else {
        return;
    };
    for report in judge::outside_doubters(observation, view) {
        let (name, primary) = (&report.node.name, &view.primary.name);
        let held = observation
            .node(name)
            .is_some_and(NodeFacts::holds_deleted_claim);
        let first = if held {
            take_back(name) + "; "
        } else {
            String::new()
        };
        choices.push(Choice {
            action: "restart",
            node: Some(name.clone()),
            cost: format!(
                "{first}only if no node with everything comes back: {name} has writes that {primary} lacked, and can be \
                 promoted by consent once it has restarted. That LOSES all that {primary} acknowledged since their \
                 logs parted, however few entries the consent counts; restart the clients then"
            ),
            loses_up_to: None,
            epoch: None,
            command: restart(observation, name),
        });
    }
}

/// Lifts the fence of a node that has everything, and no other.
fn unfence(observation: &Observation, name: &str) -> Choice {
    let fenced = observation.cluster.requests.fenced.iter();
    let others: Vec<&str> = fenced
        .map(String::as_str)
        .filter(|other| *other != name)
        .collect();
    Choice {
        action: "unfence",
        node: Some(name.to_owned()),
        cost: "loses nothing; it has every acknowledged write".into(),
        loses_up_to: None,
        epoch: None,
        command: Some(annotate(
            observation,
            names::ANNOTATION_FENCE,
            &others.join(","),
        )),
    }
}

/// A node that had everything and refuses its own volume.
fn mend(name: &str) -> Choice {
    Choice {
        action: "wait",
        node: Some(name.to_owned()),
        cost: format!(
            "keep the volume of {name}, which it refuses; if no other copy is left, see \"The only copy is \
             damaged\" in docs/not-ready.md: MAY LOSE its last writes"
        ),
        loses_up_to: None,
        epoch: None,
        command: None,
    }
}

/// A node that has everything and cannot be reached, or has failed as primary.
fn comes_back(observation: &Observation, situation: &Situation, view: &View, name: &str) -> Choice {
    let pod = observation.node(name).and_then(|facts| facts.pod.as_ref());
    let host = pod.and_then(|pod| pod.host.as_deref());
    let volume = "loses nothing, if its volume is intact; writes wait until it is back";
    let primary = view.primary.name == name;
    let failed = situation.failure.as_ref().map(|failure| failure.reason);
    let stuck = failed == Some(FailureReason::Unreachable) || failed.is_none();
    let held = observation
        .node(name)
        .is_some_and(NodeFacts::holds_deleted_claim);
    let cost = match host {
        _ if held => format!("{}: {volume}", take_back(name)),
        Some(host) if stuck => format!("bring {name} back (host {host}): {volume}"),
        _ => format!("bring {name} back: {volume}"),
    };
    Choice {
        action: if primary { "restart" } else { "wait" },
        node: Some(name.to_owned()),
        cost: match host_away(observation, name).filter(|_| !held) {
            Some(host) => format!(
                "{cost}; the command is for a host {host} that is off for good, and for no other: a volume \
                 that can move is started elsewhere"
            ),
            None => cost,
        },
        loses_up_to: None,
        epoch: None,
        command: restart(observation, name),
    }
}

/// For a node that cannot get a new pod, since the old one is all that keeps its volume.
fn take_back(name: &str) -> String {
    format!(
        "DO NOT delete pod {name} or its Node object: the pod holds a deleted claim; if it does not run \
         again, see \"A deleted claim is still needed\" in docs/not-ready.md"
    )
}

/// How the pod of a node is made anew; none when there is none, or its volume would go with it: its claim is being
/// deleted. A host that does not answer never says that a pod has ended: only who deletes its object vouches for that.
fn restart(observation: &Observation, name: &str) -> Option<String> {
    let facts = observation.node(name)?;
    if facts.pod.is_none() || facts.volume_ends() {
        return None;
    }
    Some(match host_away(observation, name) {
        Some(host) => format!("kubectl delete node {host}"),
        None => format!(
            "kubectl delete pod {name} -n {}",
            observation.cluster.namespace
        ),
    })
}

/// The host of a node's pod, if Kubernetes says that it does not answer.
fn host_away<'a>(observation: &'a Observation, name: &str) -> Option<&'a str> {
    let facts = observation.node(name)?;
    let host = facts.pod.as_ref()?.host.as_deref();
    host.filter(|_| matches!(facts.host, HostFacts::NotReady(_)))
}

/// The operator hears neither the primary nor anybody who could say how it is. Whether writes go on is not
/// known here, so nothing is offered that could lose any.
fn out_of_sight(observation: &Observation, view: &View, choices: &mut Vec<Choice>) {
    let heard = |node| observation.live(node).is_some();
    if view.synchronous.iter().any(heard) {
        return;
    }
    let primary = &view.primary.name;
    let place = |name: &str| {
        let pod = observation.node(name).and_then(|facts| facts.pod.as_ref());
        let host = pod.and_then(|pod| pod.host.as_deref());
        host.map_or_else(|| name.to_owned(), |host| format!("{name} (host {host})"))
    };
    let choice = |action, name: &str, cost| Choice {
        action,
        node: Some(name.to_owned()),
        cost,
        loses_up_to: None,
        epoch: None,
        command: None,
    };
    for node in &view.synchronous {
        let cost = format!(
            "let {} be reached again: loses nothing; it has every acknowledged write and takes over at \
             once if {primary} has failed",
            place(&node.name)
        );
        choices.push(choice("wait", &node.name, cost));
    }
    let cost = format!(
        "let {} be reached again: loses nothing; if it works, writes go on meanwhile",
        place(primary)
    );
    choices.push(choice("wait", primary, cost));
    if restart(observation, primary).is_none() {
        return;
    }
    let really = host_away(observation, primary).map_or_else(String::new, |host| {
        format!(" (only when host {host} is really off)")
    });
    let cost = format!(
        "end {primary} for certain{really}: loses nothing, if its volume is intact; if it still works, writes \
         stop until it or another node with every acknowledged write is back; what going on without \
         them costs is told then"
    );
    choices.push(Choice {
        command: restart(observation, primary),
        ..choice("restart", primary, cost)
    });
}

fn with_loss(observation: &Observation, memory: &Tracker, view: &View, choices: &mut Vec<Choice>) {
    let highest = consent::at_risk(observation, memory, view);
    let spoke = |node: &NodeId| {
        observation
            .node(&node.name)
            .is_some_and(|facts| facts.report.is_some())
    };
    let more = if view.complete.iter().any(spoke) {
        ""
    } else {
        "; PERHAPS MORE: no node that had everything can be asked"
    };
    for report in consent::lacking(observation, memory, view) {
        let name = &report.node.name;
        let entries = highest.0.saturating_sub(report.last.index.0);
        let json = format!(
            r#"{{"cluster":"{}","epoch":{},"node":"{name}","losesUpTo":{highest},"by":"YOUR NAME","why":"THE REASON"}}"#,
            consent::cluster_named(observation),
            view.epoch
        );
        choices.push(Choice {
            action: "acceptDataLoss",
            node: Some(name.clone()),
            cost: format!(
                "LOSES up to {entries} acknowledged entries, as far as is known: {name} ends at {}, \
                 and {highest} may have been acknowledged{more}",
                report.last.index
            ),
            loses_up_to: Some(highest.0),
            epoch: Some(view.epoch.0),
            command: Some(annotate(
                observation,
                names::ANNOTATION_ACCEPT_DATA_LOSS,
                &json,
            )),
        });
    }
}

/// Nodes live by something later than is recorded, and somebody cannot be asked (V10).
fn recovery(observation: &Observation, situation: &Situation, choices: &mut Vec<Choice>) {
    for (name, facts) in &observation.nodes {
        if facts.live().is_none() {
            let ends = if facts.holds_deleted_claim() {
                format!("; unless its volume is gone for good, {}", take_back(name))
            } else if facts.volume_ends() {
                "; if its volume is gone for good, delete its claim and its pod".to_owned()
            } else {
                String::new()
            };
            choices.push(Choice {
                action: "wait",
                node: Some(name.clone()),
                cost: format!(
                    "bring {name} back, so that it can be asked: loses nothing; writes go on meanwhile \
                     where the primary works{ends}"
                ),
                loses_up_to: None,
                epoch: None,
                command: None,
            });
        }
    }
    let Some((highest, recovery)) = &situation.recover else {
        return;
    };
    for node in &highest.complete {
        if recovery.loses_up_to.is_some() && observation.cluster.requests.fences(&node.name) {
            choices.push(unfence(observation, &node.name));
        }
    }
    let serving = observation
        .live(&highest.primary)
        .is_some_and(|report| report.role == NodeRole::Primary);
    let accepted = recovery.loses_up_to;
    let json = format!(
        r#"{{"cluster":"{}","epoch":{},{}"by":"YOUR NAME","why":"THE REASON"}}"#,
        consent::cluster_named(observation),
        highest.epoch,
        accepted.map_or_else(String::new, |index| format!(r#""losesUpTo":{index},"#)),
    );
    choices.push(Choice {
        action: "acceptRecovery",
        node: situation.promote.as_ref().map(|node| node.name.clone()),
        cost: format!(
            "{}MAY LOSE what was acknowledged after epoch {} by nodes that cannot be asked ({}){}",
            incomplete(observation, situation, recovery),
            highest.epoch,
            unasked(observation, highest).join(", "),
            if serving {
                "; the primary that works now goes on"
            } else {
                ""
            }
        ),
        loses_up_to: accepted.map(|index| index.0),
        epoch: Some(highest.epoch.0),
        command: Some(annotate(
            observation,
            names::ANNOTATION_ACCEPT_RECOVERY,
            &json,
        )),
    });
}

/// Nodes that are silent, or have another volume than the one that had everything.
fn unasked<'a>(observation: &'a Observation, highest: &View) -> Vec<&'a str> {
    let says_all = |name: &str, facts: &NodeFacts| {
        let report = facts.live();
        report.is_some_and(|report| !highest.needs(name) || highest.complete.contains(&report.node))
    };
    let nodes = observation.nodes.iter();
    nodes
        .filter(|(name, facts)| !says_all(name, facts))
        .map(|(name, _)| name.as_str())
        .collect()
}

/// What goes for certain when nobody who can go on has every acknowledged write.
fn incomplete(observation: &Observation, situation: &Situation, recovery: &Recovery) -> String {
    let (Some(highest), Some(heir)) = (recovery.loses_up_to, &situation.promote) else {
        return String::new();
    };
    let ends = observation.live(heir).map(|report| report.last.index);
    let ends = ends.unwrap_or_default();
    format!(
        "LOSES up to {} acknowledged entries, as far as is known: {} ends at {ends}, and {highest} may have \
         been acknowledged, PERHAPS MORE; and ",
        highest.0.saturating_sub(ends.0),
        heir.name
    )
}
