//! A primary that lacks CPU or loses packets, and the evidence that other nodes would not.
//!
//! Such a primary sees all its followers as slow, so its own measurements cannot find the cause.
//! Each node therefore reports its kernel's counters. Load follows the role, so a shortage alone is
//! no reason to move: the next primary and its standby must be known to have more.

use standby_core::{Micros, NodeId};

use crate::limits;
use crate::model::{CpuPressure, LinkLoss, NodeReport, Observation, Shortage};

/// What `primary` lacks and for how long, once that is more than a passing suspicion.
pub(crate) fn of(observation: &Observation, primary: &NodeReport) -> Vec<(Shortage, Micros)> {
    let cpu = primary.pressure.cpu.unwrap_or_default();
    let throttled = cpu
        .limit
        .map(|limit| (Shortage::CpuLimit(limit), cpu.throttled_for));
    // Where no node could get more, the cluster is busy and no node is slow.
    let starved =
        Some((Shortage::CpuContention(cpu.used), cpu.starved_for)).filter(|(contention, _)| {
            let mut followers = primary.peers.iter();
            followers.any(|peer| has_more_cpu(observation, &peer.node, *contention))
        });
    let lasts = |(_, lasted): &(_, Micros)| lasted.as_millis() > limits::SLOW_SUSPECTED_MS;
    // A throttled process also waits for a CPU, so these two have one cause.
    let cpu = throttled.filter(lasts).or(starved);
    let all = cpu.into_iter().chain(packet_loss(observation, primary));
    all.filter(lasts).collect()
}

/// Whether a primary and its standby on this `pair` of nodes would be free of `shortage`.
pub(crate) fn spares(observation: &Observation, shortage: Shortage, pair: [&NodeId; 2]) -> bool {
    match shortage {
        Shortage::PacketLoss(permille) => {
            is_clean(observation, pair, permille)
                && !observation.live_primary().is_some_and(may_congest_its_link)
        }
        _ => {
            pair.iter()
                .all(|node| has_more_cpu(observation, node, shortage))
                && !observation
                    .live_primary()
                    .is_some_and(|primary| has_hidden_limit(primary, shortage))
        }
    }
}

/// Why `primary` keeps its role, if no other node is known to be free of `shortage`.
pub(crate) fn obstacle(
    observation: &Observation,
    primary: &NodeReport,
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
    }
}

/// Whether `primary` starves although it should get far more by the measure that its followers are
/// judged by. That measure then proves nothing about them either.
fn has_hidden_limit(primary: &NodeReport, shortage: Shortage) -> bool {
    matches!(shortage, Shortage::CpuContention(used)
        if primary.pressure.cpu.is_some_and(|cpu| could_get_far_more(cpu, used)))
}

fn could_get_far_more(cpu: CpuPressure, used: u64) -> bool {
    let available = cpu.used.saturating_add(cpu.host_idle);
    available.min(cpu.limit.unwrap_or(u64::MAX)) / limits::CPU_AVAILABLE_FACTOR > used
}

fn has_more_cpu(observation: &Observation, node: &NodeId, shortage: Shortage) -> bool {
    let has_more = |cpu: CpuPressure| {
        let limit = cpu.limit.unwrap_or(u64::MAX);
        match shortage {
            Shortage::CpuLimit(low) => limit / limits::CPU_LIMIT_FACTOR >= low,
            Shortage::CpuContention(used) => could_get_far_more(cpu, used),
            Shortage::PacketLoss(_) => false,
        }
    };
    let cpu = observation
        .live(node)
        .and_then(|report| report.pressure.cpu);
    cpu.is_some_and(|cpu| {
        cpu.throttled_for.max(cpu.starved_for).as_millis() <= limits::SLOW_SUSPECTED_MS
            && has_more(cpu)
    })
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

/// The loss on the primary's best link to another host. Its links must lead to two hosts or more,
/// because either end may be to blame for a single one.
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
