//! Clients that behave like `ClientStorage` with a persistent cache: they keep their cache and
//! their unused oids across connections, read from a snapshot, and resolve conflicts on counters.

use std::collections::BTreeMap;

use bytes::Bytes;
use standby_zeo_protocol::{Oid, Tid};

use super::Zeo;
use super::application::{Action, Job, Need, Reads, Write};
use super::messages::{ConnectionId, Loaded, Request, Response};
use super::network::Link;
use super::object::Class;
use crate::invariants::Invariant;
use crate::time::{MS, Time};
use crate::workload::keeps_connection;
use crate::world::{Event, World};

/// Delay before a client reconnects.
const RECONNECT_DELAY: Time = 150 * MS;
const CACHED_OBJECTS_MAX: usize = 16;

#[derive(Default)]
pub struct Client {
    /// Connects to any node's read-only port.
    pub read_only: bool,
    pub link: Option<Link>,
    /// One revision of each object.
    cache: BTreeMap<Oid, Loaded>,
    /// The cache has every invalidation up to this tid.
    last: Tid,
    unused_oids: Vec<Oid>,
    transaction: Option<Transaction>,
    /// The highest tid that was acknowledged before the last `register` or `ping` was sent.
    floor: Tid,
}

struct Transaction {
    job: Job,
    /// The tid of its snapshot.
    at: Tid,
    reads: Reads,
    /// Empty until the job has run.
    writes: Vec<Write>,
}

impl Client {
    pub fn new(read_only: bool) -> Self {
        Self {
            read_only,
            ..Self::default()
        }
    }

    fn invalidate(&mut self, tid: Tid, oids: &[Oid]) {
        self.last = tid;
        for oid in oids {
            if let Some(cached) = self.cache.get_mut(oid) {
                cached.end.get_or_insert(tid);
            }
        }
    }

    fn cached(&self, oid: Oid, at: Tid) -> Option<&Loaded> {
        let covers = |cached: &&Loaded| cached.start <= at && cached.end.is_none_or(|end| at < end);
        self.cache.get(&oid).filter(covers)
    }
}

impl World<Zeo> {
    /// Begins the client's next transaction, or connects it first.
    pub(super) fn client_step(&mut self, which: usize) {
        let client = &self.workload.clients[which];
        let busy = client.link.as_ref().map(|link| link.deadline.is_some());
        if busy == Some(true) || (self.clients.stopped && !client.read_only) {
            return;
        }
        if busy.is_none() {
            return self.connect_client(which);
        }
        let always_syncs = self.clients.deposed_primary.is_some();
        if always_syncs || self.rng.permille(300) {
            self.workload.clients[which].floor = self.workload.acknowledged;
            return self.call_node(which, Request::Sync);
        }
        self.begin_transaction(which);
    }

    fn connect_client(&mut self, which: usize) {
        let read_only = self.workload.clients[which].read_only;
        let node = if read_only {
            self.any_node()
        } else {
            self.node_behind_service(which)
        };
        let Some(node) = node else {
            return self.disconnect(which);
        };
        self.open_link(which, node);
        let client = &mut self.workload.clients[which];
        client.floor = self.workload.acknowledged;
        let cached = client.last;
        self.call_node(which, Request::Register { read_only, cached });
    }

    /// Abandons the client's connection and transaction, and reconnects later.
    pub(super) fn disconnect(&mut self, which: usize) {
        self.close_link(which);
        self.workload.clients[which].transaction = None;
        let after = match self.avoided_address(which) {
            Some(_) => 5 * MS,
            None => RECONNECT_DELAY + self.rng.below(RECONNECT_DELAY),
        };
        self.schedule(after, Event::Client(which));
    }

    pub(super) fn on_call_timeout(&mut self, which: usize, deadline: Time) {
        let link = self.workload.clients[which].link.as_ref();
        if link.is_some_and(|link| link.deadline == Some(deadline)) {
            self.report.timed_out += 1;
            self.disconnect(which);
        }
    }

    fn begin_transaction(&mut self, which: usize) {
        self.check_cache(which);
        let stays_behind = self.clients.deposed_primary.is_some() && keeps_connection(which);
        let client = &mut self.workload.clients[which];
        if client.cache.len() > CACHED_OBJECTS_MAX {
            let evicted = client.cache.keys().nth(self.rng.index(client.cache.len()));
            client
                .cache
                .remove(&evicted.copied().expect("the index is in range"));
        }
        client.transaction = Some(Transaction {
            job: Job::draw(&mut self.rng, client.read_only || stays_behind),
            at: client.last,
            reads: Reads::new(),
            writes: Vec::new(),
        });
        self.run_job(which);
    }

    fn end_transaction(&mut self, which: usize) {
        self.workload.clients[which].transaction = None;
        if self.avoided_address(which).is_some() || self.rng.permille(10) {
            return self.disconnect(which);
        }
        let think_time = self.profile.think_time;
        let after = if self.clients.deposed_primary.is_some() {
            self.rng.between(MS, 8 * MS)
        } else {
            // Clients wake together, so that their commits overlap.
            let periods = self.rng.between(1, 3);
            periods * think_time - self.now % think_time + self.rng.below(3 * MS)
        };
        self.schedule(after, Event::Client(which));
    }

    /// Runs the job as far as the cache allows, and makes the next call.
    fn run_job(&mut self, which: usize) {
        let client = &mut self.workload.clients[which];
        let mut transaction = client.transaction.take().expect("a transaction is open");
        let request = loop {
            match transaction.job.run(&transaction.reads, &client.unused_oids) {
                Err(Need::Object(oid)) => {
                    let Some(cached) = client.cached(oid, transaction.at) else {
                        break Request::Load(oid, transaction.at);
                    };
                    transaction
                        .reads
                        .insert(oid, (cached.start, cached.object.clone()));
                }
                Err(Need::Oids) => break Request::NewOids,
                Ok(Action::Commit(writes)) => {
                    let unused = |oid: &Oid| writes.iter().all(|write| write.oid != *oid);
                    client.unused_oids.retain(unused);
                    transaction.writes.clone_from(&writes);
                    break Request::Store(writes);
                }
                Ok(Action::LoadBlob(oid, tid)) => break Request::LoadBlob(oid, tid),
                Ok(Action::CheckSum(0) | Action::Nothing) => {
                    self.report.reads += 1;
                    return self.end_transaction(which);
                }
                Ok(Action::CheckSum(sum)) => {
                    let text =
                        format!("client {which} read a total of {sum} at {}", transaction.at);
                    self.violated(Invariant::SumsHold, text);
                }
            }
        };
        client.transaction = Some(transaction);
        self.call_node(which, request);
    }

    pub(super) fn on_response(&mut self, id: ConnectionId, response: Response) {
        let Some(which) = self.client_of(id) else {
            return;
        };
        let client = &mut self.workload.clients[which];
        if !matches!(response, Response::Invalidate(..) | Response::Closed) {
            client.link.as_mut().expect("it is connected").deadline = None;
            self.report.answered += 1;
        }
        match response {
            Response::Invalidate(tid, oids) => client.invalidate(tid, &oids),
            Response::Closed => self.disconnect(which),
            Response::Registered { last, changed } => self.verify_cache(which, last, changed),
            Response::Synced => {
                self.check_current(which, self.workload.clients[which].last);
                self.begin_transaction(which);
            }
            Response::Loaded(oid, loaded) => self.on_loaded(which, oid, loaded),
            Response::Blob(oid, tid, content) => self.on_blob(which, oid, tid, content.as_ref()),
            Response::Oids(oids) => self.on_oids(which, oids),
            // Some clients crash between their calls.
            Response::Stored | Response::Voted(_) if self.rng.permille(5) => self.disconnect(which),
            Response::Stored => self.call_node(which, Request::Vote),
            Response::Voted(conflicts) => self.on_voted(which, &conflicts),
            Response::Finished(tid) => self.on_finished(which, tid),
            Response::Aborted => {
                self.report.refused += 1;
                self.end_transaction(which);
            }
        }
    }

    fn verify_cache(&mut self, which: usize, last: Tid, changed: Option<Vec<Oid>>) {
        self.check_current(which, last);
        let client = &mut self.workload.clients[which];
        if last < client.last {
            self.report.count("serverBehindClient");
            return self.disconnect(which);
        }
        client.last = last;
        if let Some(changed) = changed {
            client.cache.retain(|oid, _| !changed.contains(oid));
            self.report.count("cachesVerified");
        } else {
            client.cache.clear();
            self.report.count("cachesDropped");
        }
        self.begin_transaction(which);
    }

    fn on_loaded(&mut self, which: usize, oid: Oid, loaded: Option<Loaded>) {
        let client = &mut self.workload.clients[which];
        let transaction = client.transaction.as_mut().expect("a transaction is open");
        let resolving = transaction.writes.iter_mut().find(|write| write.oid == oid);
        match (loaded, resolving) {
            (Some(loaded), Some(write)) => {
                (write.serial, write.object) = (loaded.start, loaded.object.plus(1));
                let request = Request::Store(vec![write.clone()]);
                self.report.count("conflictsResolvedByClients");
                self.call_node(which, request);
            }
            (Some(loaded), None) => {
                transaction
                    .reads
                    .insert(oid, (loaded.start, loaded.object.clone()));
                client.cache.insert(oid, loaded);
                self.run_job(which);
            }
            (None, Some(_)) => self.call_node(which, Request::Abort),
            (None, None) if oid == Oid::ROOT && !client.read_only => {
                transaction.job = Job::Install;
                self.run_job(which);
            }
            (None, None) => self.end_transaction(which),
        }
    }

    fn on_blob(&mut self, which: usize, oid: Oid, tid: Tid, content: Option<&Bytes>) {
        let model = &self.workload.model;
        let expected = model
            .revision(oid, tid)
            .and_then(|(_, object)| object.blob());
        // The node has checked that it may lack the blob.
        if content.is_some() && content != expected.as_ref() {
            let text = format!("client {which} got another blob than that of {oid} at {tid}");
            self.violated(Invariant::ResponsesMatchModel, text);
        }
        self.report.count("blobsLoaded");
        self.end_transaction(which);
    }

    fn on_oids(&mut self, which: usize, oids: Vec<Oid>) {
        for oid in &oids {
            if *oid == Oid::ROOT || !self.workload.issued_oids.insert(*oid) {
                let text = format!("client {which} got oid {oid}, which is taken");
                self.violated(Invariant::OidsAreUnique, text);
            }
        }
        self.workload.clients[which].unused_oids.extend(oids);
        self.run_job(which);
    }

    fn on_voted(&mut self, which: usize, conflicts: &[(Oid, Tid)]) {
        let transaction = self.workload.clients[which].transaction.as_ref();
        let writes = &transaction.expect("a transaction is open").writes;
        let request = match (conflicts, &writes[..]) {
            ([], _) => Request::Finish,
            ([(oid, committed)], [write]) if write.object.class == Class::Counter => {
                Request::Load(*oid, *committed)
            }
            _ => Request::Abort,
        };
        self.call_node(which, request);
    }

    fn on_finished(&mut self, which: usize, tid: Tid) {
        if !self.workload.model.has_transaction(tid) {
            let text = format!("client {which} was told that {tid} is committed, but it is not");
            self.violated(Invariant::CommitsAreKept, text);
        }
        self.workload.acknowledged = self.workload.acknowledged.max(tid);
        self.report.acknowledged += 1;
        let client = &mut self.workload.clients[which];
        let transaction = client.transaction.take().expect("a transaction is open");
        client.last = tid;
        for Write { oid, object, .. } in transaction.writes {
            // The server may have changed a length.
            if object.class == Class::Length {
                client.cache.remove(&oid);
            } else {
                let start = tid;
                let end = None;
                client.cache.insert(oid, Loaded { object, start, end });
            }
        }
        self.end_transaction(which);
    }

    /// V5: the read-write port shows every commit that was acknowledged before the call.
    fn check_current(&mut self, which: usize, last: Tid) {
        let client = &self.workload.clients[which];
        if client.read_only || last >= client.floor {
            return;
        }
        // Read leases are only safe while clock drift stays within the documented bound.
        if self.profile.allows_stale_reads() {
            self.report.stale_with_excessive_drift += 1;
            return;
        }
        let text = format!(
            "client {which} is at {last} after {} was acknowledged",
            client.floor
        );
        self.violated(Invariant::NoStaleResponses, text);
    }

    fn check_cache(&self, which: usize) {
        let client = &self.workload.clients[which];
        for (oid, cached) in &client.cache {
            if let Err(problem) = self.workload.model.check_range(*oid, cached, client.last) {
                let text = format!("in the cache of client {which}, {problem}");
                self.violated(Invariant::CachesAreCurrent, text);
            }
        }
    }
}
