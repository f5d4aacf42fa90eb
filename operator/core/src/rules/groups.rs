//! The state of each member of a replica group, and which members belong in its Service.
//!
//! Silence proves nothing about a distant node: it may be serving its own location. So a silent
//! member leaves the Service only if another member is heard, which rules out a partition.

use standby_api::reasons::{GroupReason, SiteReason};
use standby_core::detect::Loss;
use standby_core::{Index, Micros};

use super::context::Context;
use crate::health::compatibility::mismatch;
use crate::health::connectivity::{no_report_reason, peer_alive};
use crate::health::{disk, may_read};
use crate::limits;
use crate::model::{FeedState, HostFacts, NodeFacts, NodeReport, Stream, Subscription};

/// One node of a replica group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The pod name.
    pub name: String,
    /// The operator receives its reports.
    pub reachable: bool,
    /// It belongs in the group's Service.
    pub serving: bool,
    /// Its state.
    pub state: GroupReason,
    /// Its state in a sentence.
    pub why: String,
    /// The node that it replicates from.
    pub source: Option<String>,
    /// The highest index that it is known to have applied.
    pub applied: Option<Index>,
    /// An upper bound on the age of its data.
    pub lag: Option<Micros>,
    /// The size of the committed entries that it lacks.
    pub lag_bytes: Option<u64>,
}

/// A state and its explanation.
type State = (GroupReason, String);

fn not_ready(why: impl Into<String>) -> State {
    (GroupReason::MembersNotReady, why.into())
}

/// The members of a group that never takes over. `ctx` observes only that group.
pub(crate) fn replicas(ctx: Context<'_>) -> Vec<Member> {
    let missing = NodeFacts::default();
    let remembered = &ctx.tracker.replicas;
    let member = |name: String| {
        let facts = ctx.observation.node(&name).unwrap_or(&missing);
        let (state, why) = replica_state(ctx, &name, facts);
        let source = facts.subscription().map(|feed| feed.source.clone());
        Member {
            reachable: facts.live().is_some(),
            serving: is_readable(ctx, &name, facts) && !is_known_dead(ctx, facts),
            state,
            why,
            source: source.filter(|source| !source.is_empty()),
            applied: remembered.applied(&name),
            lag: remembered.lag(&name, ctx.now),
            lag_bytes: remembered.lag_bytes(&name),
            name,
        }
    };
    let names = ctx.observation.wanted_or_running();
    let mut members: Vec<Member> = names.into_iter().map(member).collect();
    exclude_stale(&mut members);
    exclude_damaged(ctx, &mut members);
    members
}

/// The members of a group whose nodes are ordinary candidates.
pub(crate) fn candidates(ctx: Context<'_>, names: &[String]) -> Vec<Member> {
    let observation = ctx.observation;
    let primary = observation.live_primary();
    let member = |name: &String| {
        let report = observation.live_by_name(name);
        let peer = primary.zip(report).and_then(|(primary, report)| {
            let peer = primary.peer(&report.node);
            Some((primary, peer.filter(|peer| peer_alive(observation, peer))?))
        });
        let is_primary = primary.is_some_and(|primary| primary.node.name == *name);
        let (state, why) = match (report, peer) {
            (None, _) => not_ready("it does not report"),
            _ if is_primary => (GroupReason::InSync, "it is the primary".into()),
            (_, None) => not_ready("it does not follow the primary"),
            (_, Some((primary, peer))) => match primary.excessive_lag(peer) {
                Some(lag) if peer.in_snapshot => (GroupReason::Resyncing, format!("it is {lag}")),
                Some(lag) => (GroupReason::Lagging, format!("it is {lag}")),
                None => (GroupReason::InSync, "it follows the primary".into()),
            },
        };
        Member {
            name: name.clone(),
            reachable: report.is_some(),
            serving: may_read(observation, name),
            state,
            why,
            source: peer.map(|(primary, _)| primary.node.name.clone()),
            applied: report.map(|report| report.applied),
            lag: None,
            lag_bytes: peer.map(|(_, peer)| peer.lag_bytes),
        }
    };
    names.iter().map(member).collect()
}

/// Whether the operator reaches no member, although one may be running. `ctx` observes one group.
pub(crate) fn is_partitioned(ctx: Context<'_>) -> bool {
    let may_run = |facts: &NodeFacts| {
        let pod = facts.pod.as_ref();
        matches!(facts.stream, Stream::Lost(_))
            && !matches!(facts.host, HostFacts::Gone(_))
            && pod.is_some_and(|pod| pod.container.running.is_some())
            // A refusal comes from the member's own host, unless that is cut off behind a firewall.
            && (!is_refused(facts) || facts.host.is_down())
    };
    ctx.observation.live_reports().next().is_none() && ctx.observation.nodes.values().any(may_run)
}

/// Whether the node holds entries that its source lacks.
pub(crate) fn is_diverged(facts: &NodeFacts) -> bool {
    let subscription = facts.subscription();
    subscription.is_some_and(|feed| feed.failure == Some(SiteReason::Diverged))
}

fn is_refused(facts: &NodeFacts) -> bool {
    facts.stream == Stream::Lost(Loss::Refused)
}

/// Whether the member served reads when it was last heard.
fn is_readable(ctx: Context<'_>, name: &str, facts: &NodeFacts) -> bool {
    let observation = ctx.observation;
    let Some(pod) = facts.active_pod().filter(|pod| pod.ip.is_some()) else {
        return false;
    };
    if observation.is_fenced(name) || !observation.wanted(name) {
        return false;
    }
    let Some(report) = &facts.report else {
        // Kubernetes marks every pod on an unreachable host as not ready.
        let was_serving = ctx.tracker.replicas.was_serving(name, pod);
        return was_serving.unwrap_or(pod.ready);
    };
    facts.subscription().is_some_and(|feed| feed.readable)
        && report.cluster_id == observation.cluster.id
        && !is_diverged(facts)
}

/// Whether Kubernetes or the other members show that a silent member is down.
fn is_known_dead(ctx: Context<'_>, facts: &NodeFacts) -> bool {
    let observation = ctx.observation;
    let Some(pod) = facts.pod.as_ref().filter(|_| facts.live().is_none()) else {
        return false;
    };
    if pod.is_terminated() || matches!(facts.host, HostFacts::Gone(_)) {
        return true;
    }
    // An empty member that is heard must not displace a silent one that may be serving.
    let serves = |report: &&NodeReport| {
        let subscription = report.feed.subscription.as_ref();
        subscription.is_some_and(|feed| feed.readable)
    };
    if is_refused(facts) && observation.live_reports().any(|report| serves(&report)) {
        return true;
    }
    let heard_at = facts.report.as_ref().map_or(pod.since, |report| report.at);
    let window = Micros::from_millis(limits::MEMBER_SILENT_MS)
        .max(observation.cluster.thresholds.silence_min);
    let mut others = observation.last_reports().filter(serves);
    others.any(|other| other.at.since(heard_at) > window)
}

/// Takes members out of the Service whose data is much older than that of a reachable one.
fn exclude_stale(members: &mut [Member]) {
    let heard = members
        .iter()
        .filter(|member| member.serving && member.reachable);
    let Some(freshest) = heard.filter_map(|member| member.lag).min() else {
        return;
    };
    let margin = Micros::from_millis(limits::MEMBER_STALE_MS);
    for member in members {
        // Without a known lag, a member may be anywhere in its first catch-up.
        let is_fresh = |lag: Micros| lag.since(freshest) <= margin;
        member.serving &= member.lag.map_or(freshest > margin, is_fresh);
    }
}

/// Takes damaged members out of the Service while an intact one serves.
fn exclude_damaged(ctx: Context<'_>, members: &mut [Member]) {
    let is_intact =
        |member: &Member| !(ctx.observation.node(&member.name)).is_some_and(NodeFacts::is_damaged);
    if members
        .iter()
        .any(|member| member.serving && member.reachable && is_intact(member))
    {
        for member in members {
            member.serving &= is_intact(member);
        }
    }
}

fn replica_state(ctx: Context<'_>, name: &str, facts: &NodeFacts) -> State {
    let observation = ctx.observation;
    if !observation.wanted(name) {
        return (GroupReason::Removing, "it is being removed".into());
    }
    let Some(pod) = facts.active_pod() else {
        return not_ready("it has no pod");
    };
    if let Some(mismatch) = mismatch(observation, name, facts) {
        return not_ready(mismatch.message);
    }
    let Some((report, subscription)) = facts.live().zip(facts.subscription()) else {
        let container = &pod.container;
        return not_ready(if !container.termination_message.is_empty() {
            format!("it does not start: {}", container.termination_message)
        } else if pod.waiting_reason.is_empty() {
            no_report_reason(facts)
        } else {
            pod.waiting_reason.clone()
        });
    };
    if is_diverged(facts) {
        let why = format!(
            "{}; its volume is kept and may have their only copy: take a snapshot of it, then \
             delete the PVC {name} to resync it",
            subscription.failure_message
        );
        (GroupReason::Diverged, why)
    } else if report.refuses() {
        not_ready(&report.refusal)
    } else if let Some(why) = &report.refused_command {
        not_ready(format!("it refused a command: {why}"))
    } else if report.disk_full {
        not_ready("its disk is full")
    } else if disk::is_hung(observation, report) {
        not_ready("its disk is hung")
    } else {
        feed_state(subscription)
    }
}

fn feed_state(feed: &Subscription) -> State {
    let source = &feed.source;
    if feed.state == FeedState::Resyncing {
        (GroupReason::Resyncing, format!("it resyncs from {source}"))
    } else if feed.failure.is_some() && !feed.attached {
        (GroupReason::Disconnected, feed.failure_message.clone())
    } else if feed.state == FeedState::Connecting {
        not_ready("it is connecting to a source")
    } else if !feed.attached {
        let why = format!("its source {source} does not reach a serving primary");
        (GroupReason::Disconnected, why)
    } else if feed.lag_unknown
        || !feed.readable
        || feed.lag > Micros::from_millis(limits::MEMBER_LAG_MAX_MS)
    {
        (
            GroupReason::Lagging,
            format!("it is catching up with {source}"),
        )
    } else {
        (GroupReason::InSync, format!("it follows {source}"))
    }
}
