//! Loads the records that entries will read into the engine's caches. Applying holds the index's write
//! lock, so a cache miss there would block all reads, and a group's misses would add up.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use standby_core::{Entry, EntryKind};
use standby_store::engine::Engine;

use super::index::Rev;
use super::responses::Responses;
use super::write::Group;
use super::{EtcdState, EventSink, records};
use crate::command::{self, Command};
use crate::limits::{PREFETCH_ENTRIES, PREFETCH_SLOW_US, PREFETCH_THREADS_MAX};
use crate::pb::etcdserverpb::compare::CompareTarget;
use crate::pb::etcdserverpb::request_op::Request;

impl EtcdState {
    /// Prefetches for the first of `entries`. It has no effect on their outcome.
    pub(super) fn prefetch(&self, entries: &[Entry], responses: Responses, group: &Group) {
        if self.shared.space.used() <= group.memory.record_cache_bytes() as u64 {
            return;
        }
        let sink = group.sink.as_deref().filter(|_| group.events.is_some());
        let mut keys = Vec::new();
        for entry in entries
            .iter()
            .take(PREFETCH_ENTRIES)
            .filter(|it| it.kind == EntryKind::Data)
        {
            let decoded = command::decode_with_caller(entry.payload.clone());
            let request = match decoded.map(|(command, _)| responses.prepare(command)) {
                Ok(Command::Put(put)) => Request::RequestPut(put),
                Ok(Command::DeleteRange(delete)) => Request::RequestDeleteRange(delete),
                Ok(Command::Txn(txn)) => Request::RequestTxn(txn),
                _ => continue,
            };
            add_read_keys(request, sink, &mut keys);
        }
        let core = self.shared.core.read();
        let found = keys
            .iter()
            .filter_map(|key| core.index.get(key, self.head.revision));
        let uncached = found
            .map(|it| it.modified)
            .filter(|rev| core.cache.get(*rev).is_none());
        let uncached: Vec<Rev> = uncached.collect();
        drop(core);
        load(&*self.shared.engine, &uncached);
    }
}

/// Adds the keys whose records `request` reads if its compares hold. A range counts as its first key.
fn add_read_keys(request: Request, sink: Option<&dyn EventSink>, keys: &mut Vec<Bytes>) {
    let is_watched = |key| sink.is_some_and(|sink| sink.wants_previous(key));
    let (is_read, key) = match request {
        Request::RequestPut(ref put) => (
            put.prev_kv || put.ignore_value || put.ignore_lease || is_watched(&put.key),
            &put.key,
        ),
        Request::RequestDeleteRange(ref delete) => {
            (delete.prev_kv || is_watched(&delete.key), &delete.key)
        }
        Request::RequestRange(ref range) => (!range.count_only && !range.keys_only, &range.key),
        Request::RequestTxn(txn) => {
            let compares = txn.compare.into_iter();
            let reading = compares
                .filter(|it| matches!(it.target(), CompareTarget::Value | CompareTarget::Lease));
            keys.extend(reading.map(|compare| compare.key));
            for request in txn.success.into_iter().filter_map(|op| op.request) {
                add_read_keys(request, sink, keys);
            }
            return;
        }
    };
    keys.extend(is_read.then(|| key.clone()));
}

/// Reads one record after the other while they come from memory, which is cheaper than a thread.
fn load(engine: &dyn Engine, mut revs: &[Rev]) {
    // Applying repeats a failed read, and reports it.
    let read = |rev: &Rev| drop(engine.get(&records::record_key(*rev)));
    while let Some(rev) = revs.split_off_first() {
        let began = Instant::now();
        read(rev);
        if revs.len() > 1 && began.elapsed() >= Duration::from_micros(PREFETCH_SLOW_US) {
            return thread::scope(|scope| {
                for share in revs.chunks(revs.len().div_ceil(PREFETCH_THREADS_MAX)) {
                    let thread = thread::Builder::new().name("prefetch".into());
                    // Without the thread, applying reads its share.
                    let _ = thread.spawn_scoped(scope, move || share.iter().for_each(read));
                }
            });
        }
    }
}
