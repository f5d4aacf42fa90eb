//! Detects a primary that lacks CPU or loses packets, and checks whether other nodes would do better.
//!
//! Such a primary sees all its followers as slow, so its own measurements cannot find the cause.
//! Each node therefore reports its kernel's counters. Load follows the role, so a shortage alone is
//! no reason to move: the next primary and its standby must be known to have more.

use standby_core::{Micros, NodeId};

use super::black_hole;
use crate::limits;
use crate::model::{CpuPressure, LinkLoss, NodeReport, Observation, Shortage};

/// The shortages of `primary` that have lasted for more than a moment, each with its duration.
pub(crate) fn of(observation: &Observation, primary: &NodeReport) -> Vec<(Shortage, Micros)> {
    let cpu = cpu_shortage(observation, primary);
    let network = packet_loss(observation, primary).filter(|(_, duration)| is_lasting(*duration));
    cpu.into_iter().chain(network).collect()
}

fn is_lasting(duration: Micros) -> bool {
    duration.as_millis() > limits::SLOW_SUSPECTED_MS
}

fn cpu_shortage(observation: &Observation, primary: &NodeReport) -> Option<(Shortage, Micros)> {
    let cpu = primary.pressure.cpu?;
    // A throttled process also waits for a CPU, so throttling is checked first.
    if let Some(limit) = cpu.limit
        && is_lasting(cpu.throttled_for)
    {
        return Some((Shortage::CpuLimit(limit), cpu.throttled_for));
    }
    // If no other node could get more CPU, the whole cluster is busy and no node counts as slow.
    let contention = Shortage::CpuContention(cpu.used);
    let mut followers = primary.peers.iter();
    let is_starved = is_lasting(cpu.starved_for)
        && followers.any(|peer| has_more_cpu(observation, &peer.node, contention));
    is_starved.then_some((contention, cpu.starved_for))
}

/// Whether `shortage` would end if this `pair` of nodes became the primary and its standby.
pub(crate) fn would_end(observation: &Observation, shortage: Shortage, pair: [&NodeId; 2]) -> bool {
    let primary = observation.live_primary();
    match shortage {
        Shortage::PacketLoss(permille) => {
            is_clean(observation, pair, permille) && !primary.is_some_and(may_congest_its_link)
        }
        Shortage::BlackHole => {
            let names = pair.map(|node| node.name.as_str());
            let is_at_fault = |name: &&str| black_hole::is_at_fault(observation, name);
            black_hole::is_clean(observation, names) && !names.iter().any(is_at_fault)
        }
        Shortage::CpuLimit(_) | Shortage::CpuContention(_) => {
            pair.iter()
                .all(|node| has_more_cpu(observation, node, shortage))
                && !primary.is_some_and(|primary| has_hidden_limit(primary, shortage))
        }
    }
}

/// Why `node` keeps its role, if no other node is known to be free of `shortage`.
pub(crate) fn obstacle(
    observation: &Observation,
    primary: &NodeReport,
    node: &NodeId,
    shortage: Shortage,
) -> Option<&'static str> {
    let followers = || primary.peers.iter().map(|peer| &peer.node);
    match shortage {
        Shortage::CpuLimit(_) => followers()
            .all(|node| !has_more_cpu(observation, node, shortage))
            .then_some(
                "no other node reports a much higher limit, so raise spec.resources.limits.cpu",
            ),
        Shortage::CpuContention(_) => has_hidden_limit(primary, shortage)
            .then_some("its host has idle CPUs, so a limit outside the pod may hold every node"),
        Shortage::PacketLoss(_) if may_congest_its_link(primary) => {
            Some("its own traffic may be the cause, and would follow the role")
        }
        Shortage::PacketLoss(permille) => followers()
            .all(|one| followers().all(|other| !is_clean(observation, [one, other], permille)))
            .then_some("no link between other nodes is known to be better"),
        Shortage::BlackHole => (!black_hole::is_at_fault(observation, &node.name))
            .then_some("either end may be at fault, and no move is known to help"),
    }
}

/// Whether `primary` is starved although its own host has plenty of idle CPU. Some limit outside the
/// pod must then be the cause, so idle CPU on the followers' hosts proves nothing either.
fn has_hidden_limit(primary: &NodeReport, shortage: Shortage) -> bool {
    let Shortage::CpuContention(used) = shortage else {
        return false;
    };
    primary
        .pressure
        .cpu
        .is_some_and(|cpu| could_get_far_more(cpu, used))
}

/// Whether a node with the counters `cpu` could get several times as much as `used` millicores.
fn could_get_far_more(cpu: CpuPressure, used: u64) -> bool {
    let available = cpu.used.saturating_add(cpu.host_idle);
    available.min(cpu.limit.unwrap_or(u64::MAX)) / limits::CPU_AVAILABLE_FACTOR > used
}

/// Whether `node` is not short of CPU itself, and has far more of it than a primary with `shortage`.
fn has_more_cpu(observation: &Observation, node: &NodeId, shortage: Shortage) -> bool {
    let Some(cpu) = observation
        .live(node)
        .and_then(|report| report.pressure.cpu)
    else {
        return false;
    };
    if is_lasting(cpu.throttled_for) || is_lasting(cpu.starved_for) {
        return false;
    }
    match shortage {
        Shortage::CpuLimit(primary_limit) => {
            cpu.limit.unwrap_or(u64::MAX) / limits::CPU_LIMIT_FACTOR >= primary_limit
        }
        Shortage::CpuContention(used) => could_get_far_more(cpu, used),
        Shortage::PacketLoss(_) | Shortage::BlackHole => false,
    }
}

/// Both directions of the link between two nodes, as far as their senders report them.
fn link<'a>(observation: &'a Observation, [one, other]: [&NodeId; 2]) -> [Option<&'a LinkLoss>; 2] {
    [(one, other), (other, one)].map(|(from, to)| {
        let links = &observation.live(from)?.pressure.links;
        links.iter().find(|link| link.peer == to.name)
    })
}

fn share_a_host(observation: &Observation, [one, other]: [&NodeId; 2]) -> bool {
    observation.colocation(&one.name, &other.name).same_host
}

/// The packet loss on the primary's best link to another host, with its duration. The primary needs
/// links to at least two other hosts, because with a single link either end could be at fault.
fn packet_loss(observation: &Observation, primary: &NodeReport) -> Option<(Shortage, Micros)> {
    let mut followers = Vec::new();
    let mut permille = u64::MAX;
    let mut lasted = Micros(u64::MAX);
    for peer in &primary.peers {
        let ends = [&primary.node, &peer.node];
        if let [Some(out), Some(back)] = link(observation, ends)
            && !share_a_host(observation, ends)
        {
            let rate = |link: &LinkLoss| link.lost.saturating_mul(1_000) / link.sent.max(1);
            permille = permille.min(rate(out).max(rate(back)));
            lasted = lasted.min(out.lossy_for.max(back.lossy_for));
            followers.push(&peer.node);
        }
    }
    let (first, others) = followers.split_first()?;
    let mut others = others.iter();
    others
        .any(|other| !share_a_host(observation, [first, other]))
        .then_some((Shortage::PacketLoss(permille), lasted))
}

/// Whether a link between two hosts loses far less than `permille`, in each direction, and over
/// enough segments to rule out luck.
fn is_clean(observation: &Observation, ends: [&NodeId; 2], permille: u64) -> bool {
    let is_clean = |link: &LinkLoss| {
        let expected = link.sent.saturating_mul(permille) / 1_000;
        expected >= limits::CLEAN_LINK_EXPECTED_LOSSES_MIN
            && link.lost <= expected / limits::CLEAN_LINK_FACTOR
    };
    let mut directions = link(observation, ends).into_iter();
    !share_a_host(observation, ends) && directions.all(|link| link.is_some_and(is_clean))
}

fn may_congest_its_link(primary: &NodeReport) -> bool {
    primary.pressure.traffic_bytes_per_second >= limits::CONGESTION_BYTES_PER_SECOND
}
