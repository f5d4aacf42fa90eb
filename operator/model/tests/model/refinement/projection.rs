//! Maps the real system to a model state, and checks that the model allows each transition.

use std::collections::BTreeMap;

use standby_core::replica::RoleKind;
use standby_core::{Entry, Epoch, NodeId, View};
use standby_model::log::Log;
use standby_model::state::{Budget, Id, NODES, Node, NodeSet, Presence, State};
use standby_model::steps::{Bounds, Model};
use standby_model::views::{PackedView, pack};

use super::world::World;

/// The maximum number of model steps per real event: adopting a view with three pending standbys,
/// and the commits that follow.
const STEPS_MAX: usize = 6;
/// The budget is refilled before every step, so it bounds nothing here.
const BUDGET: Budget = Budget {
    writes: 3,
    losses: 1,
    restores: 1,
    alone: 1,
    rollbacks: 0,
    step_downs: 0,
    tail_losses: 0,
};

fn to_u8(number: u64) -> u8 {
    u8::try_from(number).expect("the driver keeps numbers small")
}

/// The model state that corresponds to the real system.
#[derive(Debug)]
pub struct Projection {
    pub model: Model,
    pub state: State,
    ids: BTreeMap<NodeId, Id>,
    /// The last log of each epoch's primary. Its messages may arrive after its role has ended.
    sources: BTreeMap<u8, (Id, Log)>,
    acked: BTreeMap<(u8, Id), u8>,
    events: Vec<String>,
}

fn log_of(entries: &[Entry]) -> Log {
    let mut log = Log::default();
    for entry in entries {
        let epoch = to_u8(entry.position.epoch.0);
        log = log.with(epoch, log.count(epoch) + 1);
    }
    log
}

impl Projection {
    pub fn new(nodes: &[NodeId]) -> Self {
        let model = Model::new(Bounds {
            name: "refinement",
            nodes: 3,
            subscribers: 0,
            epochs: 7,
            budget: BUDGET,
            standbys: 0,
            reads: false,
            acts_on_stale_view: false,
        });
        let state = model.start();
        Self {
            model,
            state,
            ids: nodes.iter().cloned().zip(0..).collect(),
            sources: BTreeMap::new(),
            acked: BTreeMap::new(),
            events: Vec::new(),
        }
    }

    pub fn id(&self, node: &NodeId) -> Option<Id> {
        self.ids.get(node).copied()
    }

    /// Packs a real view.
    pub fn pack_view(&self, view: &View) -> PackedView {
        pack(view, |node| self.id(node)).expect("the view names known nodes")
    }

    /// Projects the real system onto a model state. Only the nodes and the recorded view come from
    /// the real system.
    fn seen(&mut self, world: &World, recorded: Option<&View>) -> State {
        let mut seen = self.state;
        for (id, node) in (0_u8..).zip(&mut seen.nodes) {
            let real = self
                .ids
                .iter()
                .find(|(_, at)| **at == id)
                .map(|(node, _)| node);
            let running = real.and_then(|real| world.at(real));
            let presence = match (running, node.presence) {
                (Some(_), _) => Presence::Present,
                (None, Presence::Unused) => Presence::Unused,
                (None, _) => Presence::Lost,
            };
            *node = Node {
                presence,
                ..Node::default()
            };
        }
        for instance in &world.instances {
            let Some(id) = self.id(&instance.node) else {
                continue;
            };
            let stored = instance.disk.view.as_ref().map_or(0, |v| to_u8(v.epoch.0));
            // A view that was superseded while being stored is on disk, but the node does not act
            // on it.
            let acted = instance
                .process
                .as_ref()
                .map(|p| to_u8(p.replica.epoch().0));
            let epoch = acted.unwrap_or(stored);
            let role = instance
                .process
                .as_ref()
                .map(|p| (p, p.replica.role_kind()));
            let node = &mut seen.nodes[usize::from(id)];
            node.epoch = epoch;
            node.log = log_of(&instance.disk.log);
            if let Some((process, RoleKind::Primary | RoleKind::SteppedDown)) = role {
                node.leads = true;
                node.stepped_down = process.replica.role_kind() == RoleKind::SteppedDown;
                node.log = log_of(&process.log);
                let commit = usize::try_from(process.replica.commit().0).expect("small");
                let committed = process.log.get(..commit).unwrap_or(&process.log);
                node.committed = log_of(committed).count(epoch);
                let status = process.replica.status(world.now);
                for peer in status.peers.iter().filter(|peer| peer.awaited) {
                    if let Some(other) = self.ids.get(&peer.node)
                        && world.at(&peer.node).is_some()
                    {
                        node.pending = node.pending.with(*other);
                    }
                }
                self.sources.insert(epoch, (id, node.log));
            }
        }
        self.acknowledgements(&mut seen);
        let epoch = recorded.map_or(0, |view| to_u8(view.epoch.0));
        seen.recorded = epoch;
        if let Some(view) = recorded {
            seen.views[usize::from(epoch)] = self.pack_view(view);
        }
        seen
    }

    /// A matched follower has acknowledged, or is about to acknowledge, everything on its disk.
    fn acknowledgements(&mut self, seen: &mut State) {
        let nodes = seen.nodes;
        for (id, primary) in (0_u8..).zip(&mut seen.nodes) {
            if !primary.leads {
                continue;
            }
            for (other, follower) in (0_u8..).zip(&nodes) {
                let same = follower.epoch == primary.epoch && other != id;
                let known = self.acked.entry((primary.epoch, other)).or_default();
                if same && follower.log.is_prefix_of(primary.log) {
                    *known = follower.log.count(primary.epoch).max(*known);
                }
                primary.record_ack(other, *known);
            }
        }
    }

    /// Advances the model by one real event.
    ///
    /// # Panics
    /// If the model does not allow the event.
    pub fn follow(&mut self, event: String, world: &World, recorded: Option<&View>) {
        self.events.push(event);
        if let Some(early) = &world.served_early {
            panic!("V5: {early}\n{}", self.history());
        }
        self.state.budget = BUDGET;
        let mut seen = self.seen(world, recorded);
        seen.normalize();
        if let Some(next) = self.find_model_state(&seen) {
            self.state = next;
        } else {
            panic!(
                "refinement: the model does not allow the last of these \
                 events:\n{}\nbefore:\n{}\nafter:\n{}",
                self.history(),
                describe(&self.state),
                describe(&seen)
            );
        }
        self.reports(world);
    }

    /// Checks that the model reports every node as complete that a real primary does.
    fn reports(&self, world: &World) {
        for at in 0..world.instances.len() {
            let Some(status) = world.status(at) else {
                continue;
            };
            let epoch = status.view.as_ref().map_or(Epoch(0), |view| view.epoch);
            let leads = matches!(status.role, RoleKind::Primary | RoleKind::SteppedDown);
            if !leads || to_u8(epoch.0) != self.state.recorded {
                continue;
            }
            for peer in status.peers.iter().filter(|peer| peer.complete) {
                let Some(id) = self.id(&peer.node) else {
                    continue;
                };
                let lost = self.state.node(id).presence == Presence::Lost;
                assert!(
                    lost || self.state.reported.has(id),
                    "V4: {} reports {} as in sync, but the model does not:\n{}\n{}",
                    world.instances[at].node,
                    peer.node,
                    self.history(),
                    describe(&self.state)
                );
            }
        }
    }

    fn find_model_state(&self, seen: &State) -> Option<State> {
        let mut frontier = vec![self.state];
        for _ in 0..=STEPS_MAX {
            if let Some(found) = frontier.iter().find(|state| same(state, seen)) {
                return Some(*found);
            }
            let mut next: Vec<State> = Vec::new();
            for state in &frontier {
                let mut free = *state;
                free.budget = BUDGET;
                // Allow a step-down only if one was observed, because it doubles the search.
                free.budget.step_downs = seen.nodes.iter().any(|node| node.stepped_down).into();
                let steps = self.model.steps(&free).into_iter();
                for follows in steps
                    .filter_map(|(_, next)| next.ok())
                    .chain(self.late(&free))
                {
                    if keeps_matching_nodes(state, &follows, seen) && !next.contains(&follows) {
                        next.push(follows);
                    }
                }
            }
            frontier = next;
        }
        None
    }

    /// Effects that happen later than in the model, which has nothing in flight.
    fn late<'a>(&'a self, state: &'a State) -> impl Iterator<Item = State> + 'a {
        self.late_message(state).chain(self.late_write(state))
    }

    /// A former primary's write may become durable after the view that ended its role. In the model
    /// it was durable before. No other node can observe the difference.
    fn late_write<'a>(&'a self, state: &'a State) -> impl Iterator<Item = State> + 'a {
        state.present().filter_map(move |id| {
            let node = state.node(id);
            let mine = |epoch: &u8| self.sources.get(epoch).filter(|(by, _)| *by == id);
            let (epoch, source) = (1..node.epoch)
                .filter_map(|epoch| Some((epoch, mine(&epoch)?.1)))
                .find(|(_, source)| node.log != *source && node.log.is_prefix_of(*source))?;
            let mut next = *state;
            next.node_mut(id).log = node.log.advance_toward(source)?;
            let own = next.node(id).log.last_epoch() == epoch;
            (!node.leads && own).then_some(next)
        })
    }

    /// A primary's message may arrive after its role has ended. In the model it arrived before. The
    /// follower was already matched in that epoch, so nothing in between depends on it.
    fn late_message<'a>(&'a self, state: &'a State) -> impl Iterator<Item = State> + 'a {
        state.present().filter_map(move |id| {
            let node = state.node(id);
            let (_, source) = *self.sources.get(&node.epoch)?;
            let role_ended = !state
                .present()
                .any(|p| state.node(p).leads && state.node(p).epoch == node.epoch);
            let common_prefix = node.log.common_prefix(source);
            let log = if common_prefix == node.log {
                common_prefix.advance_toward(source)?
            } else {
                common_prefix
            };
            let mut next = *state;
            next.node_mut(id).log = log;
            role_ended.then_some(next)
        })
    }

    /// Registers the replacement for a lost volume.
    pub fn replaced(&mut self, node: NodeId) {
        let next = u8::try_from(self.ids.len()).expect("few");
        assert!(
            usize::from(next) < NODES,
            "the driver replaces at most one volume"
        );
        self.ids.insert(node, next);
    }

    pub fn history(&self) -> String {
        let from = self.events.len().saturating_sub(60);
        self.events[from..].join("\n")
    }
}

/// The observable part of a node. This omits the count of unsynced entries, which only the model
/// tracks, and pending standbys whose volume is lost, because waiting for them only disables steps.
fn visible(state: &State, at: usize) -> Node {
    let present = state.present().fold(NodeSet::NONE, NodeSet::with);
    let node = state.nodes[at];
    Node {
        unsynced: 0,
        pending: NodeSet(node.pending.0 & present.0),
        ..node
    }
}

fn same(state: &State, seen: &State) -> bool {
    let view = |state: &State| state.view(state.recorded);
    (0..NODES).all(|at| visible(state, at) == seen.nodes[at])
        && state.recorded == seen.recorded
        && view(state) == view(seen)
}

/// Whether a step is worth following: it must not change a node that already matches the target.
fn keeps_matching_nodes(before: &State, after: &State, seen: &State) -> bool {
    let settled = |state: &State, at: usize| visible(state, at) == seen.nodes[at];
    (0..NODES).all(|at| !settled(before, at) || settled(after, at))
}

pub fn describe(state: &State) -> String {
    let mut text = format!(
        "  recorded {} {:?}, reported {:?}, committed {:?}\n",
        state.recorded,
        state.view(state.recorded),
        state.reported,
        state.committed
    );
    for (id, node) in (0_u8..).zip(&state.nodes) {
        let counts: Vec<u8> = (1..8).map(|epoch| node.log.count(epoch)).collect();
        let acked: Vec<u8> = (0..4).map(|other| node.acked_by(other)).collect();
        let line = format!(
            "  db-{} {:?} epoch {} leads {} log {counts:?} committed {} awaits {:?} acked {acked:?}\n",
            id + 1,
            node.presence,
            node.epoch,
            node.leads,
            node.committed,
            NodeSet::iter(node.pending)
                .map(|id| id + 1)
                .collect::<Vec<_>>(),
        );
        text.push_str(&line);
    }
    text
}
