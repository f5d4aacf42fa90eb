//! Symmetry reduction: keeps one representative of all states that differ only in node names.
//!
//! Nodes are sorted by a signature that does not depend on names. Among nodes with equal
//! signatures, every permutation is tried and the smallest state is kept.

use crate::state::{EPOCHS, Id, NODES, Node, NodeSet, State};
use crate::steps::time;
use crate::views::PackedView;

/// The properties of a node that do not refer to other nodes.
fn signature(state: &State, id: Id) -> u64 {
    let node = state.node(id);
    let mut roles: u64 = 0;
    for view in state.views {
        let role = u64::from(view.is_some() && view.primary() == id)
            | (u64::from(view.synchronous().has(id)) << 1)
            | (u64::from(view.complete().has(id)) << 2);
        roles = (roles << 3) | role;
    }
    let own = u64::from(node.log.0)
        | (u64::from(node.epoch) << 16)
        | (u64::from(node.leads) << 19)
        | (u64::from(node.committed) << 20)
        | (u64::from(state.reported.has(id)) << 22)
        | (u64::from(state.reported_before.has(id)) << 23)
        | ((node.presence as u64) << 24);
    (own << 24) | roles
}

/// A hash of what each primary knows about the node, keyed by the primaries' signatures.
fn seen_by_primaries(state: &State, id: Id, signatures: &[u64; NODES]) -> u64 {
    let mut sum: u64 = 0;
    for (other, signature) in state.nodes.iter().zip(signatures) {
        if other.leads {
            let view = u64::from(other.acked_by(id)) | (u64::from(other.pending.has(id)) << 2);
            let mixed = (signature.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 20) ^ (view + 1);
            sum = sum.wrapping_add(mixed.wrapping_mul(0xD6E8_FEB8_6659_FD93));
        }
    }
    sum
}

fn rename_set(set: NodeSet, to: [Id; NODES]) -> NodeSet {
    set.iter()
        .fold(NodeSet::NONE, |all, id| all.with(to[usize::from(id)]))
}

fn rename_view(view: PackedView, to: [Id; NODES]) -> PackedView {
    if !view.is_some() {
        return view;
    }
    PackedView::new(
        to[usize::from(view.primary())],
        rename_set(view.synchronous(), to),
        view.alone(),
        rename_set(view.complete(), to),
    )
}

fn rename_node(node: Node, to: [Id; NODES]) -> Node {
    let mut renamed = node;
    if node.leads {
        renamed.pending = rename_set(node.pending, to);
        renamed.acked = 0;
        for (id, name) in (0_u8..).zip(to) {
            renamed.record_ack(name, node.acked_by(id));
        }
    }
    renamed
}

/// The representative of all states that are symmetric to `state`.
#[must_use]
pub fn canonical(state: &State) -> State {
    let mut signatures = [0; NODES];
    for (id, signature) in (0_u8..).zip(&mut signatures) {
        *signature = self::signature(state, id);
    }
    let mut permutation: [Id; NODES] = [0, 1, 2, 3];
    let mut keys = [(0, 0); NODES];
    for (id, key) in (0_u8..).zip(&mut keys) {
        *key = (
            signatures[usize::from(id)],
            seen_by_primaries(state, id, &signatures),
        );
    }
    permutation.sort_by_key(|id| keys[usize::from(*id)]);
    let equal = |a: Id, b: Id| keys[usize::from(a)] == keys[usize::from(b)];
    let mut smallest = reordered(state, permutation);
    let mut others = [permutation; 24];
    let mut used = 1;
    // Enumerate the permutations of equal nodes by inserting each at every position among its equal
    // predecessors.
    for place in 1..NODES {
        let before = used;
        for known in 0..before {
            let mut moved = others[known];
            let mut at = place;
            while at > 0 && equal(moved[at - 1], moved[at]) {
                moved.swap(at - 1, at);
                at -= 1;
                others[used] = moved;
                used += 1;
            }
        }
    }
    for permutation in &others[1..used] {
        smallest = smallest.min(reordered(state, *permutation));
    }
    smallest
}

/// Returns the state with its nodes arranged in `permutation`.
fn reordered(state: &State, permutation: [Id; NODES]) -> State {
    if permutation == [0, 1, 2, 3] {
        return *state;
    }
    let mut to: [Id; NODES] = [0; NODES];
    for (place, id) in (0_u8..).zip(permutation) {
        to[usize::from(id)] = place;
    }
    renamed(state, to)
}

/// Returns the state with each node `id` renamed to `to[id]`.
#[must_use]
pub fn renamed(state: &State, to: [Id; NODES]) -> State {
    let mut next = *state;
    for (id, node) in state.nodes.iter().enumerate() {
        next.nodes[usize::from(to[id])] = rename_node(*node, to);
    }
    for epoch in 0..EPOCHS {
        next.views[epoch] = rename_view(state.views[epoch], to);
    }
    next.reported = rename_set(state.reported, to);
    next.reported_before = rename_set(state.reported_before, to);
    next.timeline = time::rename(state.timeline, |id| to[usize::from(id)]);
    time::settle(&mut next);
    next
}
