//! A node's ZEO server: connections, reads, invalidations, and the beginning and end of terms.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use standby_zeo_protocol::Tid;
use standby_zeo_store::{
    Command, Committed, Maintenance, Observer, Reader, StoreOptions, ZeoState,
};

use super::Zeo;
use super::messages::{ConnectionId, Request, Response};
use super::quiesce::Quiesce;
use super::term::{Now, Term};
use super::volume::{Directory, Image};
use crate::invariants::Invariant;
use crate::mutant::ZeoMutant;
use crate::net::ConnId;
use crate::time::seconds;
use crate::world::{ProcRef, Process, World};

/// The wall clock at the start of a run.
const UNIX_START: f64 = 1.8e9;
/// A client that has missed more transactions must drop its cache.
const INVALIDATION_QUEUE_SIZE: usize = 100;

/// What the store has reported since the last poll.
#[derive(Default)]
struct Published {
    commits: Vec<Committed>,
    resynced: bool,
}

#[derive(Default)]
struct Mailbox(Mutex<Published>);

impl Mailbox {
    fn with<T>(&self, access: impl FnOnce(&mut Published) -> T) -> T {
        access(&mut self.0.lock().expect("there is one thread"))
    }
}

impl Observer for Mailbox {
    fn committed(&self, commits: &[Committed]) {
        self.with(|published| published.commits.extend_from_slice(commits));
    }

    fn resynced(&self) {
        self.with(|published| published.resynced = true);
    }
}

enum Writer {
    Closed,
    /// `BeginTerm` is submitted.
    Beginning,
    Open(Box<Term>),
}

pub struct Server {
    pub directory: Directory,
    pub reader: Reader,
    pub maintenance: Maintenance,
    mailbox: Arc<Mailbox>,
    /// Whether each registered connection is read-only.
    connections: BTreeMap<ConnectionId, bool>,
    writer: Writer,
    pub quiescing: BTreeMap<ConnId, Quiesce>,
    /// The number of terms that have begun. It tags the writes of the current one.
    terms: u64,
    /// The state was compared with the model since the process started.
    pub audited: bool,
}

impl Server {
    pub fn open(image: &Image, options: StoreOptions) -> (ZeoState, Self) {
        let (mut state, directory) = Directory::open(image, options);
        let mailbox = Arc::new(Mailbox::default());
        state.set_observer(mailbox.clone());
        let server = Self {
            directory,
            reader: state.reader(),
            maintenance: state.maintenance(),
            mailbox,
            connections: BTreeMap::new(),
            writer: Writer::Closed,
            quiescing: BTreeMap::new(),
            terms: 0,
            audited: false,
        };
        (state, server)
    }

    pub fn term(&mut self) -> Option<&mut Term> {
        match &mut self.writer {
            Writer::Open(term) => Some(term),
            _ => None,
        }
    }
}

impl World<Zeo> {
    /// A process that the caller knows to be running.
    pub(super) fn node(&mut self, proc: ProcRef) -> &mut Process<Zeo> {
        self.proc_mut(proc).expect("the process is running")
    }

    /// No simulated fault damages a store, so every error is a bug.
    pub(super) fn succeed<T>(&self, proc: ProcRef, result: Result<T, impl Display>) -> T {
        result.unwrap_or_else(|error| {
            let text = format!("the store of run {} failed: {error}", proc.run);
            self.violated(Invariant::EntriesApply, text)
        })
    }

    /// The wall clocks of any two hosts differ by seconds, but by less than a forced promotion takes.
    /// Otherwise clients that saw lost commits stay ahead of the server until another one commits.
    pub(super) fn clocks(&mut self, proc: ProcRef) -> Now {
        let now = self.now;
        let process = self.node(proc);
        let skew = [0.0, 2.0, -3.0][process.host % 3];
        Now {
            monotonic: Duration::from_micros(process.clock.at(now).0),
            unix: UNIX_START + seconds(now) + skew,
        }
    }

    pub(super) fn on_request(&mut self, proc: ProcRef, id: ConnectionId, request: Request) {
        let Some(process) = self.proc(proc).filter(|_| !self.holds_lost_writes(proc)) else {
            return self.send_to_client(id, Response::Closed);
        };
        match (process.server.connections.get(&id), request) {
            (_, Request::Close) => self.close_connection(proc, id),
            (
                None,
                request @ Request::Register {
                    read_only: false, ..
                },
            )
            | (Some(false), request @ Request::Sync) => self.read_with_proof(proc, (id, request)),
            (None, request @ Request::Register { .. }) | (Some(_), request) => {
                self.serve(proc, id, request);
            }
            (None, _) => self.send_to_client(id, Response::Closed),
        }
        if self.proc(proc).is_some() {
            self.poll(proc);
            self.propose_waiting(proc);
        }
    }

    pub(super) fn serve(&mut self, proc: ProcRef, id: ConnectionId, request: Request) {
        let response = match request {
            Request::Register { read_only, cached } => self.register(proc, id, read_only, cached),
            Request::Sync => Response::Synced,
            Request::Load(oid, at) => Response::Loaded(oid, self.checked_load(proc, oid, at)),
            Request::LoadBlob(oid, tid) => {
                Response::Blob(oid, tid, self.checked_blob(proc, oid, tid))
            }
            write => return self.serve_write(proc, id, write),
        };
        self.send_to_client(id, response);
    }

    fn register(
        &mut self,
        proc: ProcRef,
        id: ConnectionId,
        read_only: bool,
        cached: Tid,
    ) -> Response {
        let server = &mut self.node(proc).server;
        if !read_only && !server.term().is_some_and(|term| term.serves()) {
            return Response::Closed;
        }
        server.connections.insert(id, read_only);
        let reader = &server.reader;
        let last = server.reader.last_tid();
        // A client that is up to date does not ask.
        let changed = if cached == last {
            Ok(Some(Vec::new()))
        } else {
            reader.changed_since(cached, last, INVALIDATION_QUEUE_SIZE, |_| true)
        };
        let mut changed = self.succeed(proc, changed);
        if cached != Tid::ZERO && cached < last && !self.workload.model.has_transaction(cached) {
            self.report.count("cachesWithLostCommits");
            if self.workload.mutant == Some(ZeoMutant::CacheKeptAfterLoss) {
                changed = Some(Vec::new());
            }
        }
        Response::Registered { last, changed }
    }

    fn serve_write(&mut self, proc: ProcRef, id: ConnectionId, request: Request) {
        let now = self.clocks(proc);
        let volume = self.node(proc).volume;
        let disk_full = self.volumes[volume].full;
        let term = self.node(proc).server.term();
        let term = term.expect("read-write connections end with their term");
        match request {
            Request::NewOids => term.request_oids(id),
            Request::Store(_) | Request::Vote if disk_full => term.abort(id, now),
            Request::Store(writes) => term.store(id, writes),
            Request::Vote => term.vote(id),
            Request::Finish => term.finish(id, now),
            _ => term.abort(id, now),
        }
    }

    pub(super) fn close_connection(&mut self, proc: ProcRef, id: ConnectionId) {
        let now = self.clocks(proc);
        let server = &mut self.node(proc).server;
        server.connections.remove(&id);
        if let Some(term) = server.term() {
            term.forget(id, now);
        }
        self.send_to_client(id, Response::Closed);
    }

    /// Closes the read-write connections, and optionally the read-only ones.
    pub(super) fn close_connections(&mut self, proc: ProcRef, read_only_too: bool) {
        for (id, read_only) in self.node(proc).server.connections.clone() {
            if read_only_too || !read_only {
                self.close_connection(proc, id);
            }
        }
    }

    pub(super) fn end_term(&mut self, proc: ProcRef) {
        let process = self.node(proc);
        process.server.writer = Writer::Closed;
        process.waiting.clear();
        self.close_connections(proc, false);
    }

    /// A command that was submitted in term `number` was applied, or has failed.
    pub(super) fn on_command_done(&mut self, proc: ProcRef, number: u64, applied: bool) {
        let now = self.clocks(proc);
        let mutant = self.workload.mutant;
        let server = &mut self.node(proc).server;
        match &mut server.writer {
            _ if number != server.terms => {}
            Writer::Closed => {}
            _ if !applied => self.end_term(proc),
            Writer::Open(term) => term.unapplied -= 1,
            Writer::Beginning => {
                let term = Term::new(server.reader.clone(), now, mutant);
                let term = self.succeed(proc, term);
                self.node(proc).server.writer = Writer::Open(Box::new(term));
            }
        }
    }

    /// Sends what the store has published, in commit order.
    pub(super) fn publish(&mut self, proc: ProcRef) {
        let blind = self.workload.mutant == Some(ZeoMutant::ReadersNotInvalidated);
        let published = self.node(proc).server.mailbox.with(std::mem::take);
        if published.resynced {
            self.close_connections(proc, true);
        }
        for commit in published.commits {
            let server = &mut self.node(proc).server;
            let committer = server.term().and_then(|term| term.publish(&commit));
            let Committed { tid, oids } = commit;
            for (id, read_only) in server.connections.clone() {
                let response = if Some(id) == committer {
                    Response::Finished(tid)
                } else if read_only && blind {
                    Response::Invalidate(tid, Vec::new())
                } else {
                    Response::Invalidate(tid, oids.to_vec())
                };
                self.send_to_client(id, response);
            }
        }
    }

    /// Begins a term if the node has become primary, or continues the current one. Commands are only
    /// queued, because this may run while the core's outputs are being executed.
    pub(super) fn poll(&mut self, proc: ProcRef) {
        let now = self.clocks(proc);
        let term = self.node(proc).server.term();
        if term.is_some_and(|term| term.step_down_is_overdue(now)) {
            self.end_term(proc);
        }
        let process = self.node(proc);
        let server = &mut process.server;
        if matches!(server.writer, Writer::Closed) && process.replica.accepts_proposals() {
            server.terms += 1;
            server.writer = Writer::Beginning;
            process
                .waiting
                .push_back((Command::BeginTerm.encode(), server.terms));
        }
        let number = server.terms;
        let Some(term) = server.term() else { return };
        let polled = term.poll(now);
        let effects = std::mem::take(&mut term.effects);
        for (command, intent) in effects.commands {
            let payload = command.encode();
            if let Some(intent) = intent {
                self.workload.model.submitted(payload.clone(), intent);
            }
            self.node(proc).waiting.push_back((payload, number));
        }
        for (id, response) in effects.responses {
            self.send_to_client(id, response);
        }
        for what in effects.counted {
            self.report.count(what);
        }
        if let Some(timed_out) = self.succeed(proc, polled) {
            self.close_connection(proc, timed_out);
        }
    }
}
