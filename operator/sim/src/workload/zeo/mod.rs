//! The ZEO workload: clients with caches run bank transfers, counters, large transactions and blobs
//! on the real object store and commit core, while the primary packs.

mod application;
mod audit;
mod client;
mod messages;
mod model;
mod network;
mod object;
mod quiesce;
mod server;
mod term;
mod volume;

use std::collections::BTreeSet;

use standby_core::replica::RoleKind;
use standby_core::{Entry, Index, Position};
use standby_interface::StateMachine;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_store::{StoreOptions, ZeoState};

use self::client::Client;
use self::messages::{ConnectionId, Request, Response};
use self::model::{Intent, Model};
use self::server::Server;
use self::volume::Image;
use super::{Exit, RequestError, Workload, WorkloadEvent};
use crate::mutant::{AnyMutant, ZeoMutant};
use crate::net::ConnId;
use crate::profile::Profile;
use crate::rng::Rng;
use crate::time::{SECOND, Time};
use crate::world::{Command, Event, ProcRef, Process, World};

/// The number of clients on the read-only ports, in addition to the profile's clients.
const READERS: usize = 2;
/// A pack keeps up to this many transactions of history.
const PACK_KEEPS_MAX: usize = 40;

/// The clients and the oracle.
pub struct Zeo {
    store: StoreOptions,
    /// Per mille chance that the primary starts a pack on a tick.
    pack_permille: u64,
    mutant: Option<ZeoMutant>,
    clients: Vec<Client>,
    /// The number of connections opened so far.
    connections: ConnectionId,
    model: Model,
    /// The highest tid that was acknowledged to a client.
    acknowledged: Tid,
    /// Every oid that a client was given, including those of lost histories.
    issued_oids: BTreeSet<Oid>,
}

#[derive(Debug)]
pub enum ZeoEvent {
    /// A call arrives at a node.
    Request(ProcRef, ConnectionId, Request),
    /// A message arrives at a client.
    Response(ConnectionId, Response),
    /// A client's call with this deadline times out.
    Timeout(usize, Time),
    /// A control session checks whether it may step down.
    PollQuiesce(ProcRef, ConnId),
}

impl WorkloadEvent for ZeoEvent {
    fn kind(&self) -> u64 {
        match self {
            Self::Request(_, id, _) => 18 + id * 64,
            Self::Response(id, _) => 19 + id * 64,
            Self::Timeout(..) => 20,
            Self::PollQuiesce(_, conn) => 25 + conn * 64,
        }
    }

    fn recipient(&self) -> Option<ProcRef> {
        match self {
            Self::Request(proc, ..) | Self::PollQuiesce(proc, _) => Some(*proc),
            _ => None,
        }
    }
}

impl Workload for Zeo {
    const INTERFACE: &'static str = "Zeo";
    const SURVIVES_DATA_LOSS: bool = true;

    type Machine = ZeoState;
    type Server = Server;
    type Image = Image;
    type Event = ZeoEvent;
    /// The number of the term that submitted it.
    type Write = u64;
    type Read = (ConnectionId, Request);

    fn new(profile: &Profile, mutant: Option<AnyMutant>, rng: &mut Rng) -> Self {
        let clients = 0..profile.clients + READERS;
        Self {
            // Mostly small, so that little data makes many files, steps, chunks and evictions.
            store: StoreOptions {
                fast_recovery: rng.permille(400),
                file_bytes: [8 << 10, 64 << 10, 1 << 20][rng.index(3)],
                cache_bytes: [16 << 10, 1 << 20][rng.index(2)],
                step_bytes: [200, 100_000][rng.index(2)],
                chunk_bytes: [8 << 10, 100_000][rng.index(2)],
                ..StoreOptions::default()
            },
            pack_permille: [3, 15, 60][rng.index(3)],
            mutant: mutant.and_then(AnyMutant::for_zeo),
            clients: clients
                .map(|at| Client::new(at >= profile.clients))
                .collect(),
            connections: 0,
            model: Model::default(),
            acknowledged: Tid::ZERO,
            issued_oids: BTreeSet::new(),
        }
    }

    fn open(&self, image: &Image) -> (ZeoState, Server) {
        Server::open(image, self.store.clone())
    }

    fn checkpoint(process: &mut Process<Self>) -> Image {
        let checkpoint = process.state.checkpoint();
        checkpoint.expect("the in-memory files do not fail");
        process.server.directory.image(Exit::LosesPageCache)
    }

    fn image_at_exit(process: &Process<Self>, exit: Exit) -> Option<(Position, Image)> {
        let image = process.server.directory.image(exit);
        Some((image.applied(), image))
    }

    fn start(world: &mut World<Self>) {
        for reader in world.profile.clients..world.workload.clients.len() {
            world.schedule(SECOND, Event::Client(reader));
        }
    }

    fn step_client(world: &mut World<Self>, client: usize) {
        world.client_step(client);
    }

    fn on_event(world: &mut World<Self>, event: ZeoEvent) {
        match event {
            ZeoEvent::Request(proc, id, request) => world.on_request(proc, id, request),
            ZeoEvent::Response(id, response) => world.on_response(id, response),
            ZeoEvent::Timeout(client, deadline) => world.on_call_timeout(client, deadline),
            ZeoEvent::PollQuiesce(proc, conn) => world.poll_quiesce(proc, conn),
        }
    }

    fn on_tick(world: &mut World<Self>, proc: ProcRef) {
        world.maintain(proc);
        world.pack(proc);
        world.poll(proc);
        world.propose_waiting(proc);
    }

    fn on_committed(world: &mut World<Self>, entry: &Entry, (): &()) -> Result<(), String> {
        match world.workload.model.apply(entry) {
            Ok(Some(Intent::Pack(_))) => world.report.count("packs"),
            Ok(Some(Intent::Garbage(oids))) => {
                world.report.count_many("objectsCollected", oids.len());
            }
            Ok(_) => {}
            Err((invariant, text)) => world.violated(invariant, text),
        }
        Ok(())
    }

    fn on_written(
        world: &mut World<Self>,
        proc: ProcRef,
        term: u64,
        result: Result<(), RequestError>,
    ) {
        world.on_command_done(proc, term, result.is_ok());
    }

    fn on_read(world: &mut World<Self>, proc: ProcRef, (id, request): Self::Read, proven: bool) {
        if proven {
            world.serve(proc, id, request);
        } else {
            world.close_connection(proc, id);
        }
    }

    fn on_applied(world: &mut World<Self>, proc: ProcRef) {
        world.check_last_tid(proc);
        world.publish(proc);
        world.poll(proc);
    }

    fn on_restored(world: &mut World<Self>, proc: ProcRef) {
        world.publish(proc);
        world.audit(proc);
        if world.workload.store.fast_recovery && world.node(proc).state.has_holes() {
            world.report.count("fastResyncs");
        }
    }

    fn on_role_changed(world: &mut World<Self>, proc: ProcRef, role: RoleKind) {
        if role != RoleKind::Primary {
            world.end_term(proc);
        }
        world.poll(proc);
    }

    fn on_command(world: &mut World<Self>, proc: ProcRef, conn: ConnId, command: Command) {
        world.quiesce_or_execute(proc, conn, command);
    }

    fn on_exit(world: &mut World<Self>, proc: ProcRef) {
        world.close_connections(proc, true);
    }

    fn on_writes_lost(world: &mut World<Self>, kept: Index) {
        let lost = world.workload.model.forget_after(kept);
        world.report.count_many("commitsLostWithApproval", lost);
        world.workload.acknowledged = world.workload.model.last();
        for client in 0..world.workload.clients.len() {
            if world.workload.clients[client].link.is_some() {
                world.disconnect(client);
            }
        }
    }

    fn is_quiescent(_world: &World<Self>) -> bool {
        true
    }

    fn finish(world: &mut World<Self>) {
        world.check_agreement();
    }
}

impl World<Zeo> {
    /// Takes the steps of the store's background threads, at random times.
    fn maintain(&mut self, proc: ProcRef) {
        let checkpoints = self.rng.permille(100);
        let compacts = self.rng.permille(600);
        let maintenance = &self.proc(proc).expect("it has ticked").server.maintenance;
        if checkpoints {
            self.succeed(proc, maintenance.checkpoint());
        }
        if compacts {
            self.succeed(proc, maintenance.compact_step());
        }
        let audited = std::mem::replace(&mut self.node(proc).server.audited, true);
        if !audited || self.rng.permille(10) {
            self.audit(proc);
        }
    }

    fn pack(&mut self, proc: ProcRef) {
        let last = self.node(proc).server.reader.last_tid();
        let starts = !self.clients.stopped && self.rng.permille(self.workload.pack_permille);
        let tid = self
            .workload
            .model
            .earlier(last, self.rng.index(PACK_KEEPS_MAX));
        let steps = 1 + self.rng.index(100);
        let Some(term) = self.node(proc).server.term() else {
            return;
        };
        let stepped = match tid {
            Some(tid) if starts => term.start_pack(tid),
            _ => term.advance_pack(steps),
        };
        self.succeed(proc, stepped);
    }
}
