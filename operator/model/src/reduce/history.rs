//! Reductions on logs: drops entries that cannot affect any later step.

use crate::log::Log;
use crate::state::{Node, NodeSet, Presence, State};

fn present(state: &State) -> impl Iterator<Item = &Node> {
    state
        .nodes
        .iter()
        .filter(|n| n.presence == Presence::Present)
}

/// The prefix that all logs share now and will share after any restart or volume replacement.
fn common_prefix(state: &State) -> Log {
    let has_unused = state.nodes.iter().any(|n| n.presence == Presence::Unused);
    if has_unused && state.budget.losses > 0 {
        return Log::default();
    }
    let kept = |node: &Node| {
        let unsynced = node.log.count(node.epoch) + node.unsynced;
        let lost = if node.leads { unsynced } else { 0 };
        node.log.first(node.log.len() - lost)
    };
    let common_prefix = present(state).map(kept).reduce(Log::common_prefix);
    common_prefix.unwrap_or_default()
}

/// Removes the entries that all logs share, because no node truncates or replicates them. This
/// applies only to epochs that get no more entries. It also applies to the committed history, which
/// is a prefix of some log.
pub(super) fn drop_common_prefix(state: &mut State, live: u8) {
    let common_prefix = common_prefix(state);
    if !common_prefix.is_prefix_of(state.committed) && !state.committed.is_prefix_of(common_prefix)
    {
        return;
    }
    for epoch in (1..8_u8).filter(|epoch| live & (1 << *epoch) == 0) {
        let shared = common_prefix.count(epoch);
        let shorter = |log: Log| log.with(epoch, log.count(epoch).saturating_sub(shared));
        for node in &mut state.nodes {
            node.log = shorter(node.log);
        }
        state.committed = shorter(state.committed);
    }
    renumber(state, live);
}

/// Moves the entries of a dead epoch to an earlier dead epoch, if no log has entries from that
/// epoch or any in between.
fn renumber(state: &mut State, live: u8) {
    let used = |state: &State, epoch: u8| {
        let held = |log: Log| log.count(epoch) > 0;
        live & (1 << epoch) != 0 || held(state.committed) || present(state).any(|n| held(n.log))
    };
    for epoch in 2..8_u8 {
        if live & (1 << epoch) != 0 || !used(state, epoch) {
            continue;
        }
        let mut to = epoch;
        while to > 1 && !used(state, to - 1) {
            to -= 1;
        }
        if to < epoch {
            let moved = |log: Log| log.with(to, log.count(epoch)).with(epoch, 0);
            for node in &mut state.nodes {
                node.log = moved(node.log);
            }
            state.committed = moved(state.committed);
        }
    }
}

/// Once operators have no step left, a node that is not and cannot become primary never replicates
/// its log. Its uncommitted entries that no current or future primary has are therefore treated as
/// already truncated.
pub(super) fn trim_tails(state: &mut State, live: u8) {
    let mut leaders = NodeSet::NONE;
    for (id, node) in (0_u8..).zip(&state.nodes) {
        let led = |epoch: u8| live & (1 << epoch) != 0 && state.view(epoch).is_some();
        let may = |epoch: u8| led(epoch) && state.view(epoch).primary() == id;
        if node.leads || (1..8).any(may) {
            leaders = leaders.with(id);
        }
    }
    let nodes = state.nodes;
    for (id, node) in (0_u8..).zip(&mut state.nodes) {
        if node.presence != Presence::Present || leaders.has(id) {
            continue;
        }
        let others = leaders.iter().map(|other| nodes[usize::from(other)].log);
        let shared = others.map(|log| node.log.common_prefix(log));
        let longest = shared.max_by_key(|log| log.len()).unwrap_or_default();
        let kept = node.log.common_prefix(state.committed);
        node.log = if longest.len() > kept.len() {
            longest
        } else {
            kept
        };
    }
}
