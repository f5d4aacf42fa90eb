//! Real replicas with minimal simulated disks and connections. The caller chooses each event, and
//! this module only executes the replicas' outputs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use standby_core::replica::{
    Input, Mutant, Output, Replica, RoleKind, SessionId, Start, Status, Timing,
};
use standby_core::{Entry, Epoch, Index, LogOutline, Message, Micros, NodeId, Position, View};
use standby_model::views::cluster_id;

/// A pending disk operation. Jobs complete in order.
#[derive(Clone, Debug)]
enum Job {
    Store(View),
    Append(Entry),
    Truncate(Index),
}

/// The durable contents of a volume.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub view: Option<View>,
    pub log: Vec<Entry>,
    applied: Index,
}

/// A replication stream to one follower.
#[derive(Clone, Copy, Debug)]
struct Stream {
    epoch: Epoch,
    previous: Position,
    upto: Index,
    commit: Index,
}

/// A running node process.
#[derive(Debug)]
pub struct Process {
    pub replica: Replica,
    /// The log as written, including entries that are not durable yet.
    pub log: Vec<Entry>,
    streams: BTreeMap<SessionId, Stream>,
    follow: Option<NodeId>,
    outgoing: Option<SessionId>,
    pub run: u64,
}

/// One pod with its volume.
#[derive(Debug)]
pub struct Instance {
    pub node: NodeId,
    pub disk: Disk,
    jobs: VecDeque<Job>,
    pub process: Option<Process>,
    /// The time and epoch of each lease that this run has granted.
    pub grants: Vec<(Micros, Epoch)>,
}

/// A connection from a follower to its primary.
#[derive(Debug)]
struct Link {
    follower: usize,
    primary: usize,
    up: VecDeque<Message>,
    down: VecDeque<Message>,
}

/// The nodes, their connections and the clock.
#[derive(Debug)]
pub struct World {
    pub now: Micros,
    pub instances: Vec<Instance>,
    links: BTreeMap<SessionId, Link>,
    next_session: u64,
    runs: u64,
    mutant: Option<Mutant>,
    /// Set if a primary served before a lease that it had granted expired (V5).
    pub served_early: Option<String>,
}

pub fn outline(log: &[Entry]) -> LogOutline {
    let mut epochs: Vec<(Epoch, Index)> = Vec::new();
    for entry in log {
        if epochs.last().map(|(epoch, _)| *epoch) != Some(entry.position.epoch) {
            epochs.push((entry.position.epoch, entry.position.index));
        }
    }
    LogOutline {
        base: Position::START,
        epochs,
        last: end(log),
    }
}

fn end(log: &[Entry]) -> Position {
    log.last().map_or(Position::START, |entry| entry.position)
}

impl World {
    pub fn new(nodes: Vec<NodeId>, mutant: Option<Mutant>) -> Self {
        let instance = |node| Instance {
            node,
            disk: Disk::default(),
            jobs: VecDeque::new(),
            process: None,
            grants: Vec::new(),
        };
        let mut world = Self {
            now: Micros::from_millis(1_000_000),
            instances: nodes.into_iter().map(instance).collect(),
            links: BTreeMap::new(),
            next_session: 1,
            runs: 0,
            mutant,
            served_early: None,
        };
        for at in 0..world.instances.len() {
            world.start(at);
        }
        world
    }

    pub fn status(&self, at: usize) -> Option<Status> {
        let process = self.instances[at].process.as_ref()?;
        Some(process.replica.status(self.now))
    }

    pub fn at(&self, node: &NodeId) -> Option<usize> {
        self.instances
            .iter()
            .position(|instance| instance.node == *node)
    }

    // Processes.

    pub fn start(&mut self, at: usize) {
        let instance = &mut self.instances[at];
        let start = Start {
            cluster_id: cluster_id(),
            node: instance.node.clone(),
            run: format!("run-{}", self.runs + 1),
            view: instance.disk.view.clone(),
            log: outline(&instance.disk.log),
            applied: instance.disk.applied,
            refusal: None,
            // Every heartbeat reply is then a grant, as `committed` assumes.
            timing: Timing {
                leased_reads: true,
                ..Timing::default()
            },
        };
        let mut replica = Replica::new(start, self.now);
        if let Some(mutant) = self.mutant {
            replica.mutate(mutant);
        }
        self.runs += 1;
        instance.grants.clear();
        instance.process = Some(Process {
            replica,
            log: instance.disk.log.clone(),
            streams: BTreeMap::new(),
            follow: None,
            outgoing: None,
            run: self.runs,
        });
        self.settle(at);
    }

    /// Kills the process. Its pending disk jobs are lost.
    pub fn kill(&mut self, at: usize) {
        self.instances[at].process = None;
        self.instances[at].jobs.clear();
        let involves = |link: &Link| link.follower == at || link.primary == at;
        let links: Vec<_> = self
            .links
            .iter()
            .filter(|(_, link)| involves(link))
            .collect();
        let links: Vec<SessionId> = links.into_iter().map(|(session, _)| *session).collect();
        for session in links {
            self.disconnect(session);
        }
    }

    /// Replaces the volume with an empty one that has the identity `node`.
    pub fn destroy(&mut self, at: usize, node: NodeId) {
        self.kill(at);
        self.instances[at].node = node;
        self.instances[at].disk = Disk::default();
    }

    pub fn input(&mut self, at: usize, input: Input) {
        if let Some(process) = &mut self.instances[at].process {
            process.replica.step(self.now, input);
        }
        self.settle(at);
    }

    pub fn propose(&mut self, at: usize) {
        if let Some(process) = &mut self.instances[at].process {
            // A rejected write is equivalent to no write.
            let _ = process
                .replica
                .propose(self.now, vec![Bytes::from_static(b"w")]);
        }
        self.settle(at);
    }

    pub fn push_view(&mut self, at: usize, view: &View, await_nodes: BTreeSet<NodeId>) {
        let input = Input::View {
            view: view.clone(),
            await_nodes,
            previous_stopped: false,
        };
        self.input(at, input);
    }

    pub fn advance(&mut self, millis: u64) {
        self.now = self.now.plus(Micros::from_millis(millis));
        for at in 0..self.instances.len() {
            self.input(at, Input::Tick);
        }
    }

    // Disks.

    pub fn has_jobs(&self, at: usize) -> bool {
        !self.instances[at].jobs.is_empty()
    }

    /// Completes the oldest disk job.
    pub fn finish(&mut self, at: usize) {
        let instance = &mut self.instances[at];
        let done = match instance.jobs.pop_front() {
            None => return,
            Some(Job::Store(view)) => {
                let epoch = view.epoch;
                instance.disk.view = Some(view);
                Input::ViewStored(epoch)
            }
            Some(Job::Append(entry)) => {
                instance.disk.log.push(entry);
                Input::Durable(end(&instance.disk.log))
            }
            Some(Job::Truncate(index)) => {
                instance
                    .disk
                    .log
                    .retain(|entry| entry.position.index <= index);
                Input::Durable(end(&instance.disk.log))
            }
        };
        self.input(at, done);
    }

    // Network.

    pub fn links(&self) -> Vec<(SessionId, bool)> {
        let mut ready = Vec::new();
        for (session, link) in &self.links {
            if !link.up.is_empty() {
                ready.push((*session, true));
            }
            if !link.down.is_empty() {
                ready.push((*session, false));
            }
        }
        ready
    }

    pub fn deliver(&mut self, session: SessionId, up: bool) {
        let Some(link) = self.links.get_mut(&session) else {
            return;
        };
        let (to, queue) = if up {
            (link.primary, &mut link.up)
        } else {
            (link.follower, &mut link.down)
        };
        if let Some(message) = queue.pop_front() {
            self.input(to, Input::Message(session, message));
        }
    }

    pub fn disconnect(&mut self, session: SessionId) {
        let Some(link) = self.links.remove(&session) else {
            return;
        };
        for at in [link.follower, link.primary] {
            if let Some(process) = &mut self.instances[at].process {
                process.streams.remove(&session);
                if process.outgoing == Some(session) {
                    process.outgoing = None;
                }
            }
            self.input(at, Input::Closed(session));
        }
    }

    /// Connects a follower to its primary, unless it is already connected.
    pub fn dial(&mut self, at: usize) {
        let Some(process) = &self.instances[at].process else {
            return;
        };
        let (Some(target), None) = (&process.follow, process.outgoing) else {
            return;
        };
        let to = self
            .at(target)
            .filter(|to| self.instances[*to].process.is_some());
        let Some(to) = to else {
            self.input(at, Input::ConnectRefused);
            return;
        };
        let session = SessionId(self.next_session);
        self.next_session += 1;
        let link = Link {
            follower: at,
            primary: to,
            up: VecDeque::new(),
            down: VecDeque::new(),
        };
        self.links.insert(session, link);
        if let Some(process) = &mut self.instances[at].process {
            process.outgoing = Some(session);
        }
        self.input(to, Input::Accepted(session));
        self.input(at, Input::Connected(session));
    }

    // Replica outputs.

    fn settle(&mut self, at: usize) {
        loop {
            let Some(process) = &mut self.instances[at].process else {
                return;
            };
            let outputs = process.replica.drain();
            if outputs.is_empty() {
                return;
            }
            for output in outputs {
                self.execute(at, output);
            }
        }
    }

    fn execute(&mut self, at: usize, output: Output) {
        let Instance { process, jobs, .. } = &mut self.instances[at];
        let Some(process) = process else { return };
        match output {
            Output::StoreView(view) => jobs.push_back(Job::Store(view)),
            Output::Append(entries) => {
                process.log.extend(entries.iter().cloned());
                jobs.extend(entries.into_iter().map(Job::Append));
            }
            Output::Truncate(index) => {
                process.log.retain(|entry| entry.position.index <= index);
                jobs.push_back(Job::Truncate(index));
            }
            Output::Send(session, message) => self.send(at, session, message),
            Output::Stream {
                session,
                epoch,
                start,
            } => {
                let stream = Stream {
                    epoch,
                    previous: start,
                    upto: start.index,
                    commit: Index(0),
                };
                process.streams.insert(session, stream);
            }
            Output::Limit {
                session,
                upto,
                commit,
            } => {
                if let Some(stream) = process.streams.get_mut(&session) {
                    (stream.upto, stream.commit) = (upto, commit);
                }
                self.pump(at, session);
            }
            Output::StopStream(session) => {
                process.streams.remove(&session);
            }
            Output::Close(session) => self.disconnect(session),
            Output::Follow(target) => {
                if process.follow != target {
                    process.follow = target;
                    if let Some(session) = process.outgoing {
                        self.disconnect(session);
                    }
                }
            }
            Output::Commit(index) => self.committed(at, index),
            Output::Discard => panic!("no volume is rolled back in this test"),
            Output::Feed(_) => panic!("every node of this test is a candidate"),
            Output::Forward(_) => panic!("no node of this test forwards"),
            Output::SendSnapshot { .. } => panic!("no log is compacted in this test"),
            Output::ReadReady(..) | Output::ReadRefused(_) | Output::Role(_) => {}
        }
    }

    fn send(&mut self, at: usize, session: SessionId, message: Message) {
        if let Message::HeartbeatReply { epoch, .. } = &message {
            self.instances[at].grants.push((self.now, *epoch));
        }
        if let Some(link) = self.links.get_mut(&session) {
            let queue = if link.follower == at {
                &mut link.up
            } else {
                &mut link.down
            };
            queue.push_back(message);
        }
    }

    /// Sends entries up to the stream's limit, one per message.
    fn pump(&mut self, at: usize, session: SessionId) {
        loop {
            let Some(process) = &mut self.instances[at].process else {
                return;
            };
            let Some(stream) = process.streams.get_mut(&session) else {
                return;
            };
            let next = process
                .log
                .iter()
                .find(|entry| entry.position.index == stream.previous.index.next())
                .filter(|entry| entry.position.index <= stream.upto)
                .cloned();
            let message = Message::Append {
                epoch: stream.epoch,
                previous: stream.previous,
                entries: next.iter().cloned().collect(),
                commit: stream.commit,
            };
            let more = next.is_some();
            if let Some(entry) = next {
                stream.previous = entry.position;
            }
            self.send(at, session, message);
            if !more {
                return;
            }
        }
    }

    /// Checks V5: a primary must not serve until the leases that it granted in this run have
    /// expired. This test never supplies proof that the old primary has stopped.
    fn committed(&mut self, at: usize, index: Index) {
        let instance = &mut self.instances[at];
        let Some(process) = &instance.process else {
            return;
        };
        instance.disk.applied = instance
            .disk
            .applied
            .max(index.min(end(&instance.disk.log).index));
        if process.replica.role_kind() != RoleKind::Primary {
            return;
        }
        let lease = Timing::default().lease;
        let epoch = process.replica.epoch();
        let early =
            |(granted, of): &&(Micros, Epoch)| *of < epoch && self.now < granted.plus(lease);
        if let Some((granted, of)) = instance.grants.iter().find(early) {
            self.served_early = Some(format!(
                "{} serves in epoch {epoch} {} ms after it granted a lease in epoch {of}",
                instance.node,
                self.now.since(*granted).as_millis()
            ));
        }
    }
}
