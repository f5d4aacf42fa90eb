//! What happens in the middle of a read: a snapshot begins to replace the state, and whoever watches must not
//! take what is missing then for nothing. Or somebody writes, and must not wait for the reader.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use standby_store::engine::{Batch, EngineError, EngineSnapshot, PairIter, Reclaimed};

use super::*;
use crate::limits::{READ_ATTEMPTS, RECENT_BYTES};
use crate::pb::etcdserverpb::response_op::Response;
use crate::watch::{History, HistoryChunk, HistoryError, Want};

type Happens = Box<dyn FnOnce() + Send>;

/// An engine in which something happens at a chosen moment, once.
#[derive(Default)]
struct Interrupted {
    engine: MemoryEngine,
    /// One after the other, each before a record is fetched.
    before_gets: Mutex<VecDeque<Happens>>,
    before_range: Mutex<Option<Happens>>,
    once_replaced: Mutex<Option<Happens>>,
}

fn happen(what: &Mutex<Option<Happens>>) {
    let what = what.lock().take();
    if let Some(what) = what {
        what();
    }
}

impl Engine for Interrupted {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let what = self.before_gets.lock().pop_front();
        if let Some(what) = what {
            what();
        }
        self.engine.get(key)
    }

    fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> PairIter<'_> {
        happen(&self.before_range);
        self.engine.range(from, to)
    }

    fn write(&self, batch: Batch) -> Result<(), EngineError> {
        self.engine.write(batch)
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
        happen(&self.once_replaced);
        Ok(())
    }

    fn disk_bytes(&self) -> u64 {
        self.engine.disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.engine.free_bytes()
    }

    fn reclaim(&self) -> Result<Reclaimed, EngineError> {
        self.engine.reclaim()
    }
}

type Read = Result<HistoryChunk, HistoryError>;

/// A state with revisions 2 and 3, on an engine that can be interrupted.
fn written() -> (Machine, Arc<Interrupted>) {
    let engine = Arc::new(Interrupted::default());
    let mut m = Machine::on(Arc::<Interrupted>::clone(&engine));
    m.put(put("a", "1")).unwrap();
    m.put(put("b", "2")).unwrap();
    (m, engine)
}

fn read(view: &crate::state::ReadView) -> Read {
    let all = |_: &Bytes| Want::Events;
    view.read(2, 3, &all, usize::MAX)
}

#[test]
fn nothing_is_read_from_an_engine_that_has_just_been_replaced() {
    let (mut m, engine) = written();
    let view = m.state.view();
    let noted: Arc<Mutex<Option<Read>>> = Arc::default();
    let for_reader = Arc::clone(&noted);
    *engine.once_replaced.lock() = Some(Box::new(move || *for_reader.lock() = Some(read(&view))));
    m.state.begin_restore().unwrap();
    m.state
        .finish_restore(Position::new(Epoch(1), Index(9)))
        .unwrap();
    let seen = noted.lock().take().expect("it was read at that moment");
    assert!(matches!(seen, Err(HistoryError::Replaced)), "{seen:?}");
}

#[test]
fn a_snapshot_that_begins_or_is_taken_in_whole_while_history_is_read_is_noticed() {
    for whole in [false, true] {
        let (m, engine) = written();
        let view = m.state.view();
        assert_eq!(read(&view).unwrap().revisions.len(), 2);
        let mut state = m.state;
        *engine.before_range.lock() = Some(Box::new(move || {
            state.begin_restore().unwrap();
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
fn while_a_snapshot_is_taken_in_a_node_says_how_far_it_had_come() {
    let (mut m, _) = written();
    let view = m.state.view();
    let before = (view.current_revision(), view.applied());
    m.state.begin_restore().unwrap();
    assert_eq!((view.current_revision(), view.applied()), before);
    let refused = view.range(&range("a", ""));
    assert_eq!(refused, Err(EtcdError::NotApplied));
}

/// Far longer than it takes.
const LIMIT: Duration = Duration::from_secs(10);

/// Has the machine do something before each of the next records is fetched, on a thread that waits for nobody
/// but the reader.
fn before_records(m: Machine, engine: &Interrupted, times: usize, act: fn(&mut Machine)) {
    let m = Arc::new(Mutex::new(m));
    for _ in 0..times {
        let m = Arc::clone(&m);
        let happens = move || {
            let (done, waits) = mpsc::channel();
            thread::spawn(move || {
                act(&mut m.lock());
                done.send(())
            });
            let done = waits.recv_timeout(LIMIT);
            done.expect("whoever writes does not wait for a reader");
        };
        engine.before_gets.lock().push_back(Box::new(happens));
    }
}

/// Reads both keys if the first has the value that it had before anything happened.
fn reading() -> TxnRequest {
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

/// The revision of the answer and of each read in it, and the values.
fn read_in(answer: &TxnResponse) -> (i64, Vec<(i64, Bytes)>) {
    let reads = answer.responses.iter().map(|read| match &read.response {
        Some(Response::ResponseRange(read)) => {
            let value = read.kvs[0].value.slice(..1);
            (read.header.unwrap().revision, value)
        }
        other => panic!("{other:?}"),
    });
    (answer.header.unwrap().revision, reads.collect())
}

#[test]
fn a_transaction_that_waits_for_the_disk_keeps_nobody_from_writing_and_sees_nothing_of_it() {
    let (mut m, engine) = written();
    // So that nothing of it is in memory.
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 1, |m| drop(m.put(put("a", "3")).unwrap()));
    let answer = view.txn(&reading()).unwrap();
    assert_eq!(view.current_revision(), 4);
    let reads = vec![(3, bytes("1")), (3, bytes("2"))];
    assert_eq!(read_in(&answer), (3, reads));
}

/// Writes the first key anew, too large to stay in memory, and takes away all before.
fn overtake(m: &mut Machine) {
    let value = "3".repeat(RECENT_BYTES);
    m.put(put("a", &value)).unwrap();
    m.compact(m.revision()).unwrap();
    m.run(command::sweep());
}

#[test]
fn a_transaction_that_a_compaction_overtakes_is_answered_at_a_later_revision() {
    let (mut m, engine) = written();
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 1, overtake);
    let answer = view.txn(&reading()).unwrap();
    assert!(!answer.succeeded, "the compare is of that revision too");
    assert_eq!(read_in(&answer), (4, vec![(4, bytes("3"))]));
}

#[test]
fn reads_that_compactions_keep_overtaking_come_to_an_end() {
    let (mut m, engine) = written();
    m.reopen();
    let view = m.state.view();
    before_records(m, &engine, 2 * READ_ATTEMPTS + 1, overtake);
    assert_eq!(view.txn(&reading()), Err(EtcdError::Timeout));
    let answer = view.range(&range("a", "")).unwrap();
    assert_eq!(answer.kvs.len(), 1);
}
