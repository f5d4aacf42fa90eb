//! Tests of reads that race with other operations. A history read must detect a concurrent restore,
//! and a write must not wait for a reader.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_store::engine::{
    Batch, Content, EngineError, EngineSnapshot, Pair, PairIter, Reclaimed,
};

use super::*;
use crate::limits::{READ_ATTEMPTS, RECORD_CACHE_BYTES, RECORDS_PER_PART};
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::response_op::Response;
use crate::watch::{HistoryChunk, HistoryError, Interest, ItemKind, WatchHub, WatchStream};

type Hook = Box<dyn FnOnce() + Send>;

/// An engine that runs one-shot hooks at chosen points.
#[derive(Default)]
struct HookedEngine {
    engine: MemoryEngine,
    /// One hook runs before each `get`, in order.
    before_gets: Mutex<VecDeque<Hook>>,
    before_range: Mutex<Option<Hook>>,
    before_write: Mutex<Option<Hook>>,
    after_resync: Mutex<Option<Hook>>,
    disk_full: AtomicBool,
    /// The contents after each write.
    versions: Mutex<Vec<Arc<Content>>>,
}

fn run_hook(hook: &Mutex<Option<Hook>>) {
    let hook = hook.lock().take();
    if let Some(hook) = hook {
        hook();
    }
}

impl Engine for HookedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let hook = self.before_gets.lock().pop_front();
        if let Some(hook) = hook {
            hook();
        }
        self.engine.get(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        run_hook(&self.before_range);
        self.engine.range(from, to)
    }

    fn last(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Result<Option<Pair>, EngineError> {
        self.engine.last(from, to)
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        run_hook(&self.before_write);
        self.engine.write(batch)?;
        self.versions.lock().push(self.engine.content());
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.engine.persist()
    }

    fn snapshot(&self) -> Box<dyn EngineSnapshot> {
        self.engine.snapshot()
    }

    fn begin_resync(&self) -> Result<(), EngineError> {
        self.engine.begin_resync()
    }

    fn write_resync(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine.write_resync(batch)
    }

    fn finish_resync(&self) -> Result<(), EngineError> {
        self.engine.finish_resync()?;
        run_hook(&self.after_resync);
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn retained_bytes(&self) -> u64 {
        self.engine.retained_bytes()
    }

    fn free_bytes(&self) -> u64 {
        if self.disk_full.load(Ordering::Relaxed) {
            return 0;
        }
        self.engine.free_bytes()
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.engine.reclaim()
    }
}

type Read = Result<HistoryChunk, HistoryError>;

/// A state with revisions 2 and 3, on an engine with hooks.
fn written() -> (Machine, Arc<HookedEngine>) {
    let engine = Arc::new(HookedEngine::default());
    let mut m = Machine::on(Arc::<HookedEngine>::clone(&engine));
    m.put(put("a", "1")).unwrap();
    m.put(put("b", "2")).unwrap();
    (m, engine)
}

fn read(view: &crate::state::ReadView) -> Read {
    let all = |_: &Bytes| Interest::Events;
    view.read_history(2, 3, &all, usize::MAX)
}

#[test]
fn history_is_unreadable_until_the_restore_finishes() {
    let (mut m, engine) = written();
    let view = m.state.view();
    let result: Arc<Mutex<Option<Read>>> = Arc::default();
    let for_reader = Arc::clone(&result);
    *engine.after_resync.lock() = Some(Box::new(move || *for_reader.lock() = Some(read(&view))));
    m.state.begin_restore().unwrap();
    m.state
        .finish_restore(Position::new(Epoch(1), Index(9)))
        .unwrap();
    let seen = result.lock().take().expect("the hook ran");
    assert!(matches!(seen, Err(HistoryError::Replaced)), "{seen:?}");
}

/// Starts a restore on a disk that cannot hold the old state too.
fn discard(state: &mut EtcdState, engine: &HookedEngine) {
    let chunk = state.snapshot().unwrap().next_chunk().unwrap().unwrap();
    engine.disk_full.store(true, Ordering::Relaxed);
    state.begin_restore().unwrap();
    state.restore_chunk(chunk).unwrap();
}

#[test]
fn history_read_detects_a_concurrent_restore() {
    for whole in [false, true] {
        let (m, engine) = written();
        let view = m.state.view();
        assert_eq!(read(&view).unwrap().revisions.len(), 2);
        let mut state = m.state;
        let disk = Arc::clone(&engine);
        *engine.before_range.lock() = Some(Box::new(move || {
            discard(&mut state, &disk);
            if whole {
                let position = Position::new(Epoch(1), Index(9));
                state.finish_restore(position).unwrap();
            }
        }));
        let seen = read(&view);
        assert!(matches!(seen, Err(HistoryError::Replaced)), "{seen:?}");
    }
}

#[test]
fn discarded_state_reports_its_old_position_and_serves_nothing() {
    let (mut m, engine) = written();
    let view = m.state.view();
    let before = (view.current_revision(), view.applied());
    discard(&mut m.state, &engine);
    assert!(m.state.snapshot().is_err());
    assert!(!m.state.suspend_restore().unwrap());
    assert_eq!((view.current_revision(), view.applied()), before);
    let result = view.range(&range("a", ""));
    assert_eq!(result, Err(EtcdError::NotApplied));
}

/// A generous timeout.
const LIMIT: Duration = Duration::from_secs(10);

/// Runs `action` on another thread before each of the next `times` record fetches. Only the reader
/// could block it.
fn before_records(m: Machine, engine: &HookedEngine, times: usize, action: fn(&mut Machine)) {
    let m = Arc::new(Mutex::new(m));
    for _ in 0..times {
        let m = Arc::clone(&m);
        let hook = move || {
            let (done, waits) = mpsc::channel();
            thread::spawn(move || {
                action(&mut m.lock());
                done.send(())
            });
            let done = waits.recv_timeout(LIMIT);
            done.expect("a write does not wait for a reader");
        };
        engine.before_gets.lock().push_back(Box::new(hook));
    }
}

/// Reads both keys if the first still has its original value, and otherwise only the first.
fn read_txn() -> TxnRequest {
    let reads = |keys: &[&str]| -> Vec<RequestOp> {
        let reads = keys.iter().map(|key| Request::RequestRange(range(key, "")));
        reads.map(op).collect()
    };
    let value = TargetUnion::Value(bytes("1"));
    TxnRequest {
        compare: vec![compare(
            "a",
            CompareTarget::Value,
            CompareResult::Equal,
            value,
        )],
        success: reads(&["a", "b"]),
        failure: reads(&["a"]),
    }
}

/// Returns the response's revision, and the revision and first value byte of each range.
fn summarize(response: &TxnResponse) -> (i64, Vec<(i64, Bytes)>) {
    let reads = response.responses.iter().map(|read| match &read.response {
        Some(Response::ResponseRange(read)) => {
            let value = read.kvs[0].value.slice(..1);
            (read.header.unwrap().revision, value)
        }
        other => panic!("{other:?}"),
    });
    (response.header.unwrap().revision, reads.collect())
}

#[test]
fn slow_read_transaction_neither_blocks_nor_sees_a_write() {
    let (mut m, engine) = written();
    // Empty the record cache.
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 1, |m| drop(m.put(put("a", "3")).unwrap()));
    let response = view.txn(&read_txn()).unwrap();
    assert_eq!(view.current_revision(), 4);
    let reads = vec![(3, bytes("1")), (3, bytes("2"))];
    assert_eq!(summarize(&response), (3, reads));
}

/// Overwrites the first key with a value too large to cache, and compacts all earlier versions.
fn overwrite_and_compact(m: &mut Machine) {
    let value = "3".repeat(RECORD_CACHE_BYTES);
    m.put(put("a", &value)).unwrap();
    m.compact(m.revision()).unwrap();
    m.run(command::sweep());
}

#[test]
fn read_transaction_retries_after_a_concurrent_compaction() {
    let (mut m, engine) = written();
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 1, overwrite_and_compact);
    let response = view.txn(&read_txn()).unwrap();
    assert!(
        !response.succeeded,
        "the compare uses the later revision too"
    );
    assert_eq!(summarize(&response), (4, vec![(4, bytes("3"))]));
}

#[test]
fn reads_terminate_under_repeated_compactions() {
    let (mut m, engine) = written();
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 2 * READ_ATTEMPTS + 1, overwrite_and_compact);
    assert_eq!(view.txn(&read_txn()), Err(EtcdError::Timeout));
    let response = view.range(&range("a", "")).unwrap();
    assert_eq!(response.kvs.len(), 1);
}

#[test]
fn crash_between_the_parts_of_a_large_entry_leaves_none_of_it() {
    let (mut m, engine) = written();
    let puts = (0..=RECORDS_PER_PART).map(|n| op(Request::RequestPut(put(&n.to_string(), ""))));
    let large = TxnRequest {
        success: puts.collect(),
        ..TxnRequest::default()
    };
    m.txn(large).unwrap();
    let [.., before, partial, after] = &engine.versions.lock()[..] else {
        panic!("the entry was written in two parts");
    };
    assert!(partial.len() > RECORDS_PER_PART as usize && partial.len() < after.len() + 1);
    for (content, expected, revision) in [(partial, before, 3), (after, after, 4)] {
        let restarted = Arc::new(MemoryEngine::with_content(Arc::clone(content)));
        let m = Machine::on(Arc::<MemoryEngine>::clone(&restarted));
        assert_eq!(m.revision(), revision);
        assert!(restarted.content() == *expected);
    }
}

#[test]
fn reads_see_the_old_state_while_a_part_of_a_large_deletion_is_written() {
    let (mut m, engine) = written();
    let puts = (0..RECORDS_PER_PART).map(|n| op(Request::RequestPut(put(&n.to_string(), ""))));
    let large = TxnRequest {
        success: puts.collect(),
        ..TxnRequest::default()
    };
    m.txn(large).unwrap();
    let (view, all) = (m.state.view(), i64::from(RECORDS_PER_PART) + 2);
    let (sender, counted) = std::sync::mpsc::channel();
    *engine.before_write.lock() = Some(Box::new(move || {
        assert!(!view.shared.core.is_locked_exclusive());
        let request = RangeRequest {
            key: bytes("\0"),
            range_end: bytes("\0"),
            ..RangeRequest::default()
        };
        sender.send(view.range(&request).unwrap().count).unwrap();
    }));
    assert_eq!(m.delete(delete("\0", "\0")).deleted, all);
    assert_eq!(counted.try_recv(), Ok(all));
}

/// Returns the number of records that `action` fetches from the engine, up to 10.
fn fetches(engine: &HookedEngine, action: impl FnOnce()) -> usize {
    *engine.before_gets.lock() = (0..10).map(|_| Box::new(|| ()) as Hook).collect();
    action();
    10 - std::mem::take(&mut *engine.before_gets.lock()).len()
}

fn watch(stream: &WatchStream, key: &str, prev_kv: bool) {
    stream.create(&WatchCreateRequest {
        key: bytes(key),
        prev_kv,
        ..WatchCreateRequest::default()
    });
    assert_eq!(stream.take().unwrap().kind, ItemKind::Created);
}

/// The state of [`written`] with an empty record cache and a watch hub.
fn watched() -> (Machine, Arc<HookedEngine>, WatchHub) {
    let (mut m, engine) = written();
    m.reopen();
    let hub = WatchHub::new(m.revision());
    m.state.set_event_sink(Arc::new(hub.clone()));
    (m, engine, hub)
}

#[test]
fn old_values_are_fetched_only_for_watchers_that_asked_for_them() {
    for (key, prev_kv, expected) in [("other", true, 0), ("a", false, 0), ("a", true, 1)] {
        let (mut m, engine, hub) = watched();
        let stream = hub.open();
        watch(&stream, key, prev_kv);
        assert_eq!(
            fetches(&engine, || drop(m.delete(delete("a", "z")))),
            expected
        );
        assert_eq!(stream.take().is_some(), key == "a");
        assert_eq!(hub.revision(), 4);
    }
}

#[test]
fn watcher_created_while_a_revision_is_applied_gets_its_events() {
    let (mut m, engine, hub) = watched();
    let first = hub.open();
    let late = Arc::new(hub.open());
    watch(&first, "b", true);
    // The deletion of `a` has been skipped when the old value of `b` is fetched.
    let stream = Arc::clone(&late);
    let create = move || watch(&stream, "a", true);
    engine.before_gets.lock().push_back(Box::new(create));
    m.delete(delete("a", "z"));
    let plan = late.plan().expect("the watcher reads history");
    late.complete_read(
        &plan,
        m.state.view().read_history(plan.from, plan.to, &plan, 1),
    );
    let ItemKind::Events(_, events) = late.take().unwrap().kind else {
        panic!("no events");
    };
    assert_eq!(events[0].prev_kv.as_ref().unwrap().value, bytes("1"));
    assert_eq!(hub.counts().unsynced, 0);
}

#[test]
fn sorted_range_fetches_only_the_records_that_it_returns() {
    let (m, engine, _) = watched();
    let newest = RangeRequest {
        limit: 1,
        sort_order: SortOrder::Descend.into(),
        sort_target: SortTarget::Create.into(),
        ..range("a", "z")
    };
    let read = || assert_eq!(m.range(&newest).unwrap().kvs[0].key, bytes("b"));
    assert_eq!(fetches(&engine, read), 1);
}

#[test]
fn previous_values_of_a_large_state_are_fetched_before_the_index_is_locked() {
    let (mut m, engine) = written();
    m.put(put("c", &"v".repeat(RECORD_CACHE_BYTES))).unwrap();
    m.put(put("d", "4")).unwrap();
    m.reopen();
    let locked = Arc::new(Mutex::new(Vec::new()));
    for _ in 0..6 {
        let shared = Arc::clone(&m.state.shared);
        let locked = Arc::clone(&locked);
        engine.before_gets.lock().push_back(Box::new(move || {
            std::thread::sleep(std::time::Duration::from_micros(
                crate::limits::PREFETCH_SLOW_US,
            ));
            locked.lock().push(shared.core.is_locked());
        }));
    }
    let entry = |(n, key)| {
        m.entry(
            n,
            PutRequest {
                prev_kv: key != "c",
                ..put(key, "")
            }
            .into(),
        )
    };
    let group: Vec<Entry> = (0..).zip(["a", "b", "c", "d"]).map(entry).collect();
    m.state.apply(&group).unwrap();
    assert_eq!(*locked.lock(), [false, false, false, true, true, true]);
}

#[test]
fn a_sweep_waits_for_a_listing_and_then_finishes_without_entries() {
    let (mut m, engine) = written();
    let records = || {
        engine
            .range(Bound::Unbounded, Bound::Excluded(b"l"))
            .count()
    };
    m.put(put("a", "3")).unwrap();
    let listing = m.state.shared.pins.add(3, Instant::now());
    m.compact(4).unwrap();
    m.put(put("c", "4")).unwrap();
    assert!(!m.state.clean_up().unwrap());
    assert_eq!(records(), 4);
    let before = (m.state.applied(), m.state.digest().unwrap());

    m.state.shared.pins.remove(listing);
    assert!(m.state.clean_up().unwrap());
    assert!(!m.state.clean_up().unwrap());
    assert_eq!(records(), 3);
    m.reopen();
    assert!(!m.state.view().is_sweeping());
    assert_eq!((m.state.applied(), m.state.digest().unwrap()), before);
}

#[test]
fn a_sweep_does_not_wait_while_the_keys_outgrow_their_memory() {
    let (mut m, engine) = written();
    let memory = Memory::new(Some(128 << 20));
    m.state = EtcdState::open_within(engine.clone(), memory.clone()).unwrap();
    let (shared, now) = (&m.state.shared, Instant::now());
    shared.pins.add(2, now + Duration::from_hours(1));
    let grow = |m: &mut Machine| {
        let key = format!("{}{}", m.revision(), "k".repeat(1 << 20));
        m.put(put(&key, "")).unwrap();
    };
    m.compact(3).unwrap();
    while !m.state.clean_up().unwrap() {
        assert!(memory.state_bytes() < memory.state_max() + (10 << 20));
        grow(&mut m);
    }
    assert!(memory.is_full());
}
