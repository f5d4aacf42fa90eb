//! Loads the records that log entries will read into the engine's caches, before the entries are
//! applied. Applying holds the index's write lock, so each cache miss there would block all reads.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use standby_store::engine::Engine;

use super::index::Rev;
use super::responses::Responses;
use super::write::Group;
use super::{EtcdState, EventSink, records};
use crate::command::Command;
use crate::limits::{PREFETCH_SLOW_US, PREFETCH_THREADS_MAX};
use crate::pb::etcdserverpb::compare::CompareTarget;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};

impl EtcdState {
    /// Prefetches for `commands`. It has no effect on their outcome.
    pub(super) fn prefetch<'a>(
        &self,
        commands: impl Iterator<Item = &'a Command>,
        responses: Responses,
        group: &Group,
    ) {
        // A state this small is likely to be cached already.
        if self.shared.space.used() <= group.memory.record_cache_bytes() as u64 {
            return;
        }
        let mut reads = Reads {
            sink: group.sink.as_deref(),
            responds: matches!(responses, Responses::Wanted),
            keys: Vec::new(),
        };
        for command in commands {
            match command {
                Command::Put(put) => reads.put(put),
                Command::DeleteRange(delete) => reads.delete(delete),
                Command::Txn(txn) => reads.txn(txn),
                _ => {}
            }
        }
        let keys = reads.keys;
        let core = self.shared.core.read();
        let found = keys
            .iter()
            .filter_map(|key| core.index.get(key, self.head.revision));
        let uncached = found
            .map(|located| located.modified)
            .filter(|rev| core.cache.get(*rev).is_none());
        let uncached: Vec<Rev> = uncached.collect();
        drop(core);
        load(&*self.shared.engine, &uncached);
    }
}

/// The keys whose records commands read if their compares hold. A range counts as its first key.
struct Reads<'a> {
    sink: Option<&'a dyn EventSink>,
    /// Whether a client waits for the responses.
    responds: bool,
    keys: Vec<Bytes>,
}

impl Reads<'_> {
    fn change(&mut self, key: &Bytes, is_read: bool) {
        if is_read || self.sink.is_some_and(|sink| sink.wants_previous(key)) {
            self.keys.push(key.clone());
        }
    }

    fn put(&mut self, put: &PutRequest) {
        let is_read = (put.prev_kv && self.responds) || put.ignore_value || put.ignore_lease;
        self.change(&put.key, is_read);
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) {
        self.change(&delete.key, delete.prev_kv && self.responds);
    }

    fn txn(&mut self, txn: &TxnRequest) {
        let compares = txn.compare.iter();
        let reading = compares.filter(|compare| {
            matches!(
                compare.target(),
                CompareTarget::Value | CompareTarget::Lease
            )
        });
        self.keys.extend(reading.map(|compare| compare.key.clone()));
        for request in txn.success.iter().filter_map(|op| op.request.as_ref()) {
            match request {
                Request::RequestPut(put) => self.put(put),
                Request::RequestDeleteRange(delete) => self.delete(delete),
                Request::RequestTxn(txn) => self.txn(txn),
                Request::RequestRange(range) => {
                    let is_read = self.responds && !range.count_only && !range.keys_only;
                    self.keys.extend(is_read.then(|| range.key.clone()));
                }
            }
        }
    }
}

/// Reads the records one by one as long as they come from memory, which is cheaper than starting
/// threads. After the first slow read, it reads the rest in parallel.
fn load(engine: &dyn Engine, mut revs: &[Rev]) {
    // An error can be ignored, because applying repeats the read and reports it.
    let read = |rev: &Rev| drop(engine.get(&records::lookup_key(*rev)));
    while let Some(rev) = revs.split_off_first() {
        let began = Instant::now();
        read(rev);
        if revs.len() > 1 && began.elapsed() >= Duration::from_micros(PREFETCH_SLOW_US) {
            return thread::scope(|scope| {
                for share in revs.chunks(revs.len().div_ceil(PREFETCH_THREADS_MAX)) {
                    let thread = thread::Builder::new().name("prefetch".into());
                    // If the thread cannot start, its records are read when the entries are
                    // applied.
                    let _ = thread.spawn_scoped(scope, move || share.iter().for_each(read));
                }
            });
        }
    }
}
