//! Tests of writes whose responses or events are large for the memory limit.

use standby_interface::limits::MEMORY_MIN_BYTES;

use super::*;
use crate::limits::WATCH_HISTORY_BYTES;
use crate::memory::Allowance;
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::watch::{ItemKind, WatchHub, WatchStream};

/// The keys `a0`, `a1` and so on, with 1 MiB each. Responses may take 80 MiB, and count values twice.
fn filled(keys: usize) -> Machine {
    let mut m = Machine::within(MEMORY_MIN_BYTES);
    let value = "v".repeat(1 << 20);
    for n in 0..keys {
        m.put(put(&format!("a{n}"), &value)).unwrap();
    }
    m
}

fn all_of(ops: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: ops.into_iter().map(op).collect(),
        ..TxnRequest::default()
    }
}

fn with_previous(range_end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        prev_kv: true,
        ..delete("a0", range_end)
    }
}

#[test]
fn a_committed_write_takes_effect_even_if_its_response_does_not_fit() {
    let mut m = filled(45);
    let read_then_put = all_of([
        Request::RequestRange(range("a", "b")),
        Request::RequestPut(put("b", "1")),
    ]);
    assert_eq!(m.txn(read_then_put).err(), Some(EtcdError::ResponseDropped));
    assert_eq!(m.get("b").as_deref(), Some("1"));
    let touch = |n| {
        Request::RequestPut(PutRequest {
            prev_kv: true,
            ignore_value: true,
            ..put(&format!("a{n}"), "")
        })
    };
    assert_eq!(
        m.txn(all_of((0..45).map(touch))).err(),
        Some(EtcdError::ResponseDropped)
    );
    assert!(matches!(
        m.run(with_previous("b")),
        Outcome::DeleteRange(Err(EtcdError::ResponseDropped))
    ));
    assert_eq!(
        (m.range(&range("a", "b")).unwrap().count, m.revision()),
        (0, 49)
    );
}

#[test]
fn one_previous_value_is_returned_while_reads_hold_all_memory() {
    let mut m = filled(1);
    let mut reads = m.state.view().memory().budget().reservation();
    reads.resize(MEMORY_MIN_BYTES);
    assert_eq!(m.delete(with_previous("")).prev_kvs.len(), 1);
}

#[test]
fn the_ranges_of_a_read_only_transaction_add_up() {
    let view = filled(1).state.view();
    let read = |times| view.txn(&all_of(vec![Request::RequestRange(range("a", "b")); times]));
    assert_eq!(
        (read(30).err(), read(45).err()),
        (None, Some(EtcdError::ResponseTooLarge))
    );
}

/// Catches a stream up. Returns each watch's number of events, or the revision that ended it.
fn received(m: &Machine, stream: &WatchStream) -> Vec<(i64, Result<usize, i64>)> {
    let view = m.state.view();
    let mut found = Vec::new();
    while let Some(mut plan) = stream.plan() {
        plan.limit_memory(Allowance::up_to(view.memory().half_response_max()));
        stream.complete_read(
            &plan,
            view.read_history(plan.from, plan.to, &plan, WATCH_HISTORY_BYTES),
        );
        while let Some(item) = stream.take() {
            match item.kind {
                ItemKind::Events(_, events) => found.push((item.watch_id, Ok(events.len()))),
                ItemKind::Compacted(revision) => found.push((item.watch_id, Err(revision))),
                _ => {}
            }
        }
    }
    found
}

#[test]
fn a_large_revision_ends_only_the_watches_whose_events_do_not_fit() {
    for (keys, outcome) in [(10, Ok(10)), (25, Err(28))] {
        let mut m = filled(keys);
        let hub = WatchHub::new(m.revision());
        m.state.set_event_sink(Arc::new(hub.clone()));
        let stream = hub.open();
        let watch = |range_end, prev_kv| WatchCreateRequest {
            key: bytes("a0"),
            range_end: bytes(range_end),
            prev_kv,
            ..WatchCreateRequest::default()
        };
        let only_puts = WatchCreateRequest {
            filters: vec![FilterType::Nodelete.into()],
            ..watch("b", true)
        };
        for request in [
            watch("b", true),
            watch("b", false),
            watch("", true),
            only_puts,
        ] {
            stream.create(&request);
        }
        m.delete(delete("a", "b"));
        assert_eq!(
            received(&m, &stream),
            [(0, outcome), (1, Ok(keys)), (2, Ok(1))]
        );
        let counts = hub.counts();
        assert_eq!(
            (counts.watchers, counts.unsynced),
            (3 + usize::from(outcome.is_ok()), 0)
        );
    }
}

#[test]
fn a_large_deletion_and_a_compaction_leave_the_watches_of_other_keys_alone() {
    let mut m = filled(10);
    let hub = WatchHub::new(m.revision());
    m.state.set_event_sink(Arc::new(hub.clone()));
    let watch = |key, range_end| {
        let stream = hub.open();
        stream.create(&WatchCreateRequest {
            key: bytes(key),
            range_end: bytes(range_end),
            prev_kv: true,
            ..WatchCreateRequest::default()
        });
        stream.take().unwrap();
        stream
    };
    let deleted = watch("a", "b");
    // The second lies between two deleted keys.
    let others = ["0", "a5x", "z"].map(|key| (key, watch(key, "")));
    m.delete(delete("a", "b"));
    assert_eq!(hub.counts().unsynced, 1);
    assert_eq!(received(&m, &deleted), [(0, Ok(10))]);
    m.put(put("b", "")).unwrap();
    m.run(crate::command::compact(m.revision()));
    for (key, stream) in [("a0", deleted)].iter().chain(&others) {
        m.put(put(key, "new")).unwrap();
        let item = stream.take().unwrap();
        assert!(matches!(item.kind, ItemKind::Events(..)), "{key}");
    }
}
