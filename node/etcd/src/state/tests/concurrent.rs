//! Tests readers running concurrently with the apply thread.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use super::*;
use crate::pb::etcdserverpb::response_op::Response;
use crate::state::ReadView;
use crate::watch::{HistoryError, Interest};

const REVISIONS: i64 = 3_000;
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// Writes all keys in each revision, and compacts right behind.
fn write(m: &mut Machine) {
    for n in 0..REVISIONS {
        let puts = KEYS.map(|key| op(Request::RequestPut(put(key, &n.to_string()))));
        let request = TxnRequest {
            success: puts.to_vec(),
            ..TxnRequest::default()
        };
        let group = [
            m.entry(0, request.into()),
            m.entry(1, command::compact(m.revision())),
        ];
        m.state.apply(&group).unwrap();
    }
}

/// Reads the keys as two ranges in one transaction, until `done` is set.
fn transact(view: &ReadView, done: &AtomicBool) {
    let half = |from, to| op(Request::RequestRange(range(from, to)));
    let halves = TxnRequest {
        success: vec![half("a", "c"), half("c", "z")],
        ..TxnRequest::default()
    };
    while !done.load(Ordering::Relaxed) {
        let response = match view.txn(&halves) {
            Ok(response) => response,
            Err(error) => {
                assert_eq!(
                    error,
                    EtcdError::Timeout,
                    "only compactions can fail the read"
                );
                continue;
            }
        };
        let revision = response.header.unwrap().revision;
        for half in response.responses {
            let Some(Response::ResponseRange(half)) = half.response else {
                panic!("{half:?}");
            };
            assert_eq!(half.header.unwrap().revision, revision);
            assert_eq!(half.kvs.len(), if revision == 1 { 0 } else { 2 });
            assert!(half.kvs.iter().all(|kv| kv.mod_revision == revision));
        }
    }
}

/// Stops the readers on drop, even if the writer panics.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn readers_never_see_part_of_a_revision() {
    let mut m = Machine::new();
    let view = m.state.view();
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        let reader = || {
            let mut last = 0;
            while !done.load(Ordering::Relaxed) {
                let response = view
                    .range(&range("a", "z"))
                    .expect("the current revision is readable");
                let revision = response.header.unwrap().revision;
                assert!(revision >= last, "the revision must not decrease");
                last = revision;
                let expected = if revision == 1 { 0 } else { KEYS.len() };
                assert_eq!(response.kvs.len(), expected);
                assert!(response.kvs.iter().all(|kv| kv.mod_revision == revision));
            }
        };
        let watcher = || {
            let all = |_: &Bytes| Interest::WithPrevious;
            while !done.load(Ordering::Relaxed) {
                let from = view.current_revision();
                match view.read_history(from + 1, i64::MAX, &all, usize::MAX) {
                    Ok(chunk) => {
                        assert!(chunk.revisions.iter().all(|r| r.events.len() == KEYS.len()));
                    }
                    Err(HistoryError::Compacted { compacted }) => assert!(compacted > from),
                    Err(error) => panic!("{error}"),
                }
            }
        };
        scope.spawn(reader);
        scope.spawn(|| transact(&view, &done));
        scope.spawn(watcher);
        let _stop_readers = Done(&done);
        write(&mut m);
    });
    assert_eq!(view.current_revision(), REVISIONS + 1);
}
