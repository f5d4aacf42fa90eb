//! The etcd workload: key-value clients, leases and watchers on the real etcd state machine.

mod checker;
mod clients;
mod model;
mod serve;
mod watchers;

use std::sync::Arc;

use standby_core::replica::RoleKind;
use standby_core::{Entry, Position};
use standby_etcd::lessor::Lessor;
use standby_etcd::state::{EtcdState, Outcome, ReadView};
use standby_etcd::watch::{Item, WatchHub};
use standby_store::engine::{Content, MemoryEngine};

use self::checker::Checker;
use self::clients::{Client, ClientResponse, Reply, Request, RequestId};
use self::watchers::{ServedWatch, Watcher, watchers};
use super::{Exit, RequestError, Workload, WorkloadEvent};
use crate::invariants::Invariant;
use crate::mutant::AnyMutant;
use crate::profile::Profile;
use crate::report::Report;
use crate::rng::Rng;
use crate::time::{SECOND, Time};
use crate::world::{Event, ProcRef, Process, World};

/// The clients, the watchers and the history checker.
pub struct Etcd {
    clients: Vec<Client>,
    next_op: u64,
    watchers: Vec<Watcher>,
    checker: Checker,
}

/// A node's etcd server.
pub struct Server {
    /// Read access to the state machine.
    view: ReadView,
    /// The storage engine under the state machine.
    engine: Arc<MemoryEngine>,
    lessor: Lessor,
    hub: WatchHub,
    watches: Vec<ServedWatch>,
}

#[derive(Debug)]
pub enum EtcdEvent {
    /// A request arrives at a node.
    Request(ProcRef, Box<Request>),
    /// A reply arrives at a client.
    Response(Box<ClientResponse>),
    /// A client's request times out.
    Timeout(usize, u64),
    /// A watcher checks its stream.
    Watcher(usize),
    /// A response arrives on a watcher's stream.
    WatchResponse(usize, u64, Box<Item>),
}

impl WorkloadEvent for EtcdEvent {
    fn kind(&self) -> u64 {
        match self {
            Self::Request(proc, _) => 18 + proc.run * 64,
            Self::Response(_) => 19,
            Self::Timeout(_, op) => 20 + op * 64,
            Self::Watcher(_) => 25,
            Self::WatchResponse(..) => 26,
        }
    }

    fn recipient(&self) -> Option<ProcRef> {
        match self {
            Self::Request(proc, _) => Some(*proc),
            _ => None,
        }
    }
}

impl Workload for Etcd {
    const INTERFACE: &'static str = "Etcd";

    type Machine = EtcdState;
    type Server = Server;
    type Image = Arc<Content>;
    type Event = EtcdEvent;
    type Write = RequestId;
    type Read = Request;

    fn new(profile: &Profile, _mutant: Option<AnyMutant>, _rng: &mut Rng) -> Self {
        let mut checker = Checker::default();
        checker.model.drift_ppm = profile.max_drift_ppm();
        Self {
            clients: (0..profile.clients)
                .map(|which| Client::new(profile.forwarding && !which.is_multiple_of(2)))
                .collect(),
            next_op: 0,
            watchers: watchers(),
            checker,
        }
    }

    fn open(&self, image: &Arc<Content>) -> (EtcdState, Server) {
        let engine = Arc::new(MemoryEngine::with_content(image.clone()));
        let mut state =
            EtcdState::open(engine.clone()).expect("the in-memory engine does not fail");
        let hub = WatchHub::new(state.view().current_revision());
        state.set_event_sink(Arc::new(hub.clone()));
        let server = Server {
            view: state.view(),
            engine,
            lessor: Lessor::default(),
            hub,
            watches: Vec::new(),
        };
        (state, server)
    }

    fn checkpoint(process: &mut Process<Self>) -> Arc<Content> {
        process.server.engine.content()
    }

    fn image_at_exit(process: &Process<Self>, exit: Exit) -> Option<(Position, Arc<Content>)> {
        let kept = exit == Exit::KeepsPageCache && !process.replica.is_restoring();
        kept.then(|| (process.applied(), process.server.engine.content()))
    }

    fn start(world: &mut World<Self>) {
        for watcher in 0..world.workload.watchers.len() {
            world.schedule_etcd(2 * SECOND, EtcdEvent::Watcher(watcher));
        }
    }

    fn step_client(world: &mut World<Self>, client: usize) {
        world.client_step(client);
    }

    fn on_event(world: &mut World<Self>, event: EtcdEvent) {
        match event {
            EtcdEvent::Request(proc, request) => world.on_request(proc, *request),
            EtcdEvent::Response(response) => world.on_client_response(&response),
            EtcdEvent::Timeout(client, op) => world.on_client_timeout(client, op),
            EtcdEvent::Watcher(which) => world.watcher_step(which),
            EtcdEvent::WatchResponse(which, stream, item) => {
                world.on_watch_response(which, stream, *item);
            }
        }
    }

    fn on_tick(world: &mut World<Self>, proc: ProcRef) {
        world.expire_leases(proc);
    }

    fn on_committed(
        world: &mut World<Self>,
        entry: &Entry,
        outcome: &Outcome,
    ) -> Result<(), String> {
        world.workload.checker.committed(entry, outcome, world.now)
    }

    fn on_written(
        world: &mut World<Self>,
        proc: ProcRef,
        write: RequestId,
        result: Result<Outcome, RequestError>,
    ) {
        if matches!(result, Err(error) if error != RequestError::Unknown)
            && let Err(problem) = world.workload.checker.refused(write.op)
        {
            world.violated(Invariant::ResponsesMatchModel, problem);
        }
        let reply = result.map_or_else(Reply::Failed, Reply::Written);
        world.respond(proc, write, reply);
    }

    fn on_read(world: &mut World<Self>, proc: ProcRef, read: Request, proven: bool) {
        if proven {
            world.read(proc, &read);
        } else {
            let refusal = Reply::Failed(RequestError::NotPrimary);
            world.respond(proc, read.request_id, refusal);
        }
    }

    fn on_applied(world: &mut World<Self>, proc: ProcRef) {
        world.check_revision(proc);
        world.pump_watches(proc);
    }

    fn on_restored(world: &mut World<Self>, proc: ProcRef) {
        world.pump_watches(proc);
    }

    fn on_role_changed(world: &mut World<Self>, proc: ProcRef, role: RoleKind) {
        if !matches!(role, RoleKind::Primary | RoleKind::SteppedDown) {
            world.reset_clients(proc, |client| !client.forwards);
        }
    }

    fn on_exit(world: &mut World<Self>, proc: ProcRef) {
        world.reset_clients(proc, |_| true);
    }

    fn is_quiescent(world: &World<Self>) -> bool {
        let mut watchers = world.workload.watchers.iter();
        watchers.all(|watcher| watcher.arrives < world.now)
    }

    fn finish(world: &mut World<Self>) {
        world.check_watchers_are_done();
    }

    fn summarize(&self, report: &mut Report) {
        report.leases_expired = self.checker.model.expired;
    }
}

impl World<Etcd> {
    fn schedule_etcd(&mut self, after: Time, event: EtcdEvent) {
        self.schedule(after, Event::Workload(event));
    }

    /// V6: a node has the model's revision after each batch of entries.
    fn check_revision(&self, proc: ProcRef) {
        let Some(process) = self.proc(proc) else {
            return;
        };
        let applied = process.applied();
        let actual = process.server.view.current_revision();
        if let Some(expected) = self.workload.checker.revision_at(applied.index)
            && actual != expected
        {
            let text = format!(
                "{} is at revision {actual} after {applied}, expected {expected}",
                process.node
            );
            self.violated(Invariant::SingleHistory, text);
        }
    }
}
