//! Replica tests. Each sets up a state, feeds an input, and checks the new state and the outputs.

mod commit;
mod feed;
mod forwarded;
mod forwarding;
mod leases;
mod matching;
mod pending_standby;
mod reads;
mod refusals;
mod restart;
mod step_down;
mod views;

use bytes::Bytes;

use super::*;
use crate::entry::{Entry, NewHistory};
use crate::ids::VolumeId;
use crate::message::{Leases, RejectReason};
use crate::view::Loss;

/// The start time of every node, well above zero.
const START_MS: u64 = 3_600_000;

pub fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

pub fn id(name: &str) -> NodeId {
    NodeId {
        name: name.into(),
        volume: VolumeId(format!("{name}{name}")),
    }
}

pub fn ids(names: &[&str]) -> BTreeSet<NodeId> {
    names.iter().map(|name| id(name)).collect()
}

pub fn cluster() -> ClusterId {
    ClusterId("cluster".into())
}

/// A view that can acknowledge.
pub fn paired(epoch: u64, primary: &str, synchronous: &[&str]) -> View {
    let mut complete = ids(synchronous);
    complete.insert(id(primary));
    View {
        cluster_id: cluster(),
        epoch: Epoch(epoch),
        primary: id(primary),
        run: String::new(),
        synchronous: ids(synchronous),
        alone: false,
        complete,
        loss: None,
    }
}

/// A view with no synchronous node, which cannot acknowledge.
pub fn bare(epoch: u64, primary: &str, complete: &[&str]) -> View {
    View {
        synchronous: BTreeSet::new(),
        complete: ids(complete),
        ..paired(epoch, primary, &[])
    }
}

pub fn alone(epoch: u64, primary: &str) -> View {
    View {
        alone: true,
        ..paired(epoch, primary, &[])
    }
}

pub fn outline(positions: &[(u64, u64)]) -> LogOutline {
    let mut log = LogIndex::recovered(LogOutline::EMPTY);
    for (epoch, index) in positions {
        log.append(at(*epoch, *index));
    }
    log.outline().clone()
}

/// Builds the state that a node recovers at process start.
pub struct NodeBuilder {
    start: Start,
}

pub fn recovered_node(name: &str) -> NodeBuilder {
    NodeBuilder {
        start: Start {
            cluster_id: cluster(),
            node: id(name),
            run: "run".into(),
            view: None,
            log: LogOutline::EMPTY,
            applied: Index(0),
            refusal: None,
            timing: Timing::default(),
        },
    }
}

impl NodeBuilder {
    pub fn view(mut self, view: View) -> Self {
        self.start.view = Some(view);
        self
    }

    pub fn log(mut self, positions: &[(u64, u64)]) -> Self {
        self.start.log = outline(positions);
        self
    }

    pub fn applied(mut self, index: u64) -> Self {
        self.start.applied = Index(index);
        self
    }

    pub fn leased_reads(mut self) -> Self {
        self.start.timing.leased_reads = true;
        self
    }

    pub fn refusal(mut self, refusal: RefusalReason) -> Self {
        self.start.refusal = Some(refusal);
        self
    }

    /// Starts the node and drops its initial outputs.
    pub fn started(self) -> Node {
        let mut node = Node {
            now: Micros::from_millis(START_MS),
            replica: Replica::new(self.start, Micros::from_millis(START_MS)),
        };
        node.replica.drain();
        node
    }

    /// Starts the node and advances its clock by more than a lease.
    pub fn settled(self) -> Node {
        let mut node = self.started();
        node.after(1_000);
        node
    }
}

/// A node and its clock.
pub struct Node {
    pub replica: Replica,
    pub now: Micros,
}

impl Node {
    pub fn step(&mut self, input: Input) -> Vec<Output> {
        self.replica.step(self.now, input);
        self.replica.drain()
    }

    /// Advances the clock.
    pub fn after(&mut self, millis: u64) -> Vec<Output> {
        self.now = self.now.plus(Micros::from_millis(millis));
        self.step(Input::Tick)
    }

    pub fn push_view(&mut self, view: &View, await_nodes: &[&str], stopped: bool) -> Vec<Output> {
        self.step(Input::View {
            view: view.clone(),
            await_nodes: ids(await_nodes),
            previous_stopped: stopped,
        })
    }

    /// Pushes `view` and completes storing it.
    pub fn adopt(&mut self, view: &View) -> Vec<Output> {
        self.push_view(view, &[], false);
        self.step(Input::ViewStored(view.epoch))
    }

    /// Makes the node primary of `view` as V3 requires: it first leads the previous epoch with no
    /// synchronous node, and syncs that epoch's opening entry.
    pub fn become_primary(&mut self, view: &View) -> Vec<Output> {
        let first = View {
            epoch: Epoch(view.epoch.0 - 1),
            ..bare(0, &view.primary.name, &[view.primary.name.as_str()])
        };
        self.adopt(&first);
        let last = self.replica.log().last();
        self.step(Input::Durable(last));
        self.adopt(view)
    }

    pub fn receive(&mut self, session: u64, message: Message) -> Vec<Output> {
        self.step(Input::Message(SessionId(session), message))
    }

    pub fn durable(&mut self, epoch: u64, index: u64) -> Vec<Output> {
        self.step(Input::Durable(at(epoch, index)))
    }

    pub fn acked(&mut self, session: u64, epoch: u64, index: u64) -> Vec<Output> {
        let epoch = Epoch(epoch);
        let durable = Index(index);
        self.receive(session, Message::Ack { epoch, durable })
    }

    pub fn propose(&mut self, payload: &'static str) -> Index {
        self.replica
            .propose(self.now, vec![Bytes::from_static(payload.as_bytes())])
            .expect("the node accepts proposals")
    }

    pub fn refusal(&self) -> Option<RefusalReason> {
        self.replica.status(self.now).refusal
    }

    /// Accepts a follower's connection and delivers its `Hello`.
    pub fn accept_follower(&mut self, session: u64, hello: Hello) -> Vec<Output> {
        self.step(Input::Accepted(SessionId(session)));
        self.receive(session, Message::Hello(hello))
    }

    /// Connects on `session` and receives a `Welcome` for `epoch` that continues after `start`.
    pub fn welcomed(&mut self, session: u64, epoch: u64, start: Position) -> Vec<Output> {
        self.welcomed_with(session, epoch, start, Leases::NONE)
    }

    /// Like [`Node::welcomed`], by a primary that says `leases`.
    pub fn welcomed_with(
        &mut self,
        session: u64,
        epoch: u64,
        start: Position,
        leases: Leases,
    ) -> Vec<Output> {
        let outputs = self.step(Input::Connected(SessionId(session)));
        let attempt = attempt_of(&outputs);
        let epoch = Epoch(epoch);
        let welcome = Message::Welcome {
            epoch,
            start,
            attempt,
            leases,
        };
        self.receive(session, welcome)
    }

    pub fn appended(
        &mut self,
        session: u64,
        epoch: u64,
        after: Position,
        to: u64,
        commit: u64,
    ) -> Vec<Output> {
        let message = append(epoch, after, to, commit);
        self.receive(session, message)
    }

    pub fn heartbeat(&mut self, session: u64, epoch: u64, sequence: u64) -> Vec<Output> {
        let heartbeat = Message::Heartbeat {
            epoch: Epoch(epoch),
            sequence,
            commit: Index(0),
            stuck: Micros(0),
            age: Micros(0),
        };
        self.receive(session, heartbeat)
    }
}

/// The entries of `epoch` after `after`, up to `to`.
pub fn entries(epoch: u64, after: Position, to: u64) -> Vec<Entry> {
    (after.index.0 + 1..=to)
        .map(|index| Entry::data(at(epoch, index), Bytes::from_static(b"x")))
        .collect()
}

pub fn append(epoch: u64, after: Position, to: u64, commit: u64) -> Message {
    Message::Append {
        epoch: Epoch(epoch),
        previous: after,
        entries: entries(epoch, after, to),
        commit: Index(commit),
    }
}

/// The `Hello` of the node `name`.
pub fn hello(name: &str, view: &View, positions: &[(u64, u64)]) -> Hello {
    Hello {
        cluster_id: cluster(),
        node: id(name),
        view: Some(view.clone()),
        log: outline(positions),
        commit: Index(0),
        damaged: false,
        attempt: 1,
    }
}

/// The attempt number of the `Hello` among `outputs`.
pub fn attempt_of(outputs: &[Output]) -> u64 {
    outputs
        .iter()
        .find_map(|output| match output {
            Output::Send(_, Message::Hello(hello)) => Some(hello.attempt),
            _ => None,
        })
        .expect("a Hello is sent")
}

pub fn send(session: u64, message: Message) -> Output {
    Output::Send(SessionId(session), message)
}

pub fn limit(session: u64, upto: u64, commit: u64) -> Output {
    Output::Limit {
        session: SessionId(session),
        upto: Index(upto),
        commit: Index(commit),
    }
}

pub fn ack(session: u64, epoch: u64, index: u64) -> Output {
    let epoch = Epoch(epoch);
    let durable = Index(index);
    send(session, Message::Ack { epoch, durable })
}

/// `a` leads epoch 2 with `b` synchronous: the log is `1@1 2@2`, all of it committed; `b` is on
/// connection 1.
pub fn serving_primary() -> Node {
    serve(recovered_node("a").settled())
}

/// Like [`serving_primary`], with `reads: Leased`.
pub fn leasing_primary() -> Node {
    serve(recovered_node("a").leased_reads().settled())
}

fn serve(mut node: Node) -> Node {
    let view = paired(2, "a", &["b"]);
    node.become_primary(&view);
    node.durable(2, 2);
    node.accept_follower(1, hello("b", &view, &[(1, 1)]));
    node.acked(1, 2, 2);
    assert_eq!(node.replica.commit(), Index(2));
    node
}

/// `b` follows `a` in epoch 2 over connection 9; its log is `1@1 2@2`, on disk.
pub fn matched_follower() -> Node {
    let view = paired(2, "a", &["b"]);
    let mut node = recovered_node("b").log(&[(1, 1), (2, 2)]).settled();
    node.adopt(&view);
    node.welcomed(9, 2, at(2, 2));
    node
}
