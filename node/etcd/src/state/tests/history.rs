//! Tests of live events and history reads.

use std::collections::HashSet;
use std::sync::Mutex;

use super::*;
use crate::limits::WATCH_SEARCH_REVISIONS_MIN;
use crate::pb::mvccpb::event::EventType;
use crate::state::EventSink;
use crate::watch::{HistoryError, Interest, KeyFilter, KeyRange, RevisionEvents};

#[derive(Default)]
struct RecordingSink(Mutex<Vec<RevisionEvents>>);

impl EventSink for RecordingSink {
    fn applied(&self, revisions: &[RevisionEvents]) {
        self.0.lock().unwrap().extend_from_slice(revisions);
    }

    fn jumped(&self, _: i64) {}

    fn restored(&self, _: i64) {}
}

/// A state whose sink received a put, a two-key transaction and a deletion.
fn machine() -> (Machine, Arc<RecordingSink>) {
    let sink = Arc::new(RecordingSink::default());
    let mut m = Machine::new();
    m.state.set_event_sink(Arc::<RecordingSink>::clone(&sink));
    m.put(put("a", "1")).unwrap();
    let request = TxnRequest {
        success: vec![
            op(Request::RequestPut(put("a", "2"))),
            op(Request::RequestPut(put("b", "1"))),
        ],
        ..TxnRequest::default()
    };
    m.txn(request).unwrap();
    m.delete(delete("a", ""));
    (m, sink)
}

fn history(
    m: &Machine,
    from: i64,
    limit_bytes: usize,
) -> Result<Vec<RevisionEvents>, HistoryError> {
    let all = |_: &Bytes| Interest::WithPrevious;
    m.state
        .view()
        .read_history(from, i64::MAX, &all, limit_bytes)
        .map(|chunk| chunk.revisions)
}

#[test]
fn sink_receives_whole_revisions_with_previous_values() {
    let (_, sink) = machine();
    let sink = sink.0.lock().unwrap();
    let revisions: Vec<i64> = sink.iter().map(|events| events.revision).collect();
    assert_eq!(revisions, [2, 3, 4]);
    let second = &sink[1].events;
    assert_eq!(second.len(), 2);
    assert_eq!(second[0].prev_kv.as_ref().unwrap().value, bytes("1"));
    assert_eq!(second[1].prev_kv, None);
    let deletion = &sink[2].events[0];
    let kv = deletion.kv.as_ref().unwrap();
    assert_eq!(deletion.r#type(), EventType::Delete);
    assert_eq!((kv.mod_revision, kv.version, kv.value.len()), (4, 0, 0));
    assert_eq!(deletion.prev_kv.as_ref().unwrap().value, bytes("2"));
}

#[test]
fn history_matches_the_live_events() {
    let (mut m, sink) = machine();
    assert_eq!(history(&m, 2, 1 << 20).unwrap(), *sink.0.lock().unwrap());
    m.reopen();
    assert_eq!(history(&m, 2, 1 << 20).unwrap(), *sink.0.lock().unwrap());
}

#[test]
fn history_read_stops_at_a_revision_boundary() {
    let (m, _) = machine();
    let all = |_: &Bytes| Interest::Events;
    let chunk = m.state.view().read_history(3, 4, &all, 1).unwrap();
    assert_eq!((chunk.revisions.len(), chunk.covered), (1, 3));
    assert_eq!(chunk.revisions[0].events.len(), 2);
}

#[test]
fn history_read_without_matches_stops_at_the_scan_limit() {
    let mut m = Machine::new();
    let value = "x".repeat(1 << 20);
    for _ in 0..20 {
        m.put(put("a", &value)).unwrap();
    }
    let nothing = |_: &Bytes| Interest::Skip;
    let read = |from| m.state.view().read_history(from, 21, &nothing, 1).unwrap();
    let first = read(2);
    assert_eq!(first.revisions, []);
    assert!((2..21).contains(&first.covered), "{}", first.covered);
    assert_eq!(read(first.covered + 1).covered, 21);
}

#[test]
fn history_below_the_compacted_revision_is_rejected() {
    let (mut m, sink) = machine();
    m.compact(3).unwrap();
    m.run(command::sweep());
    assert!(matches!(
        history(&m, 2, 1 << 20),
        Err(HistoryError::Compacted { compacted: 3 })
    ));
    let later = history(&m, 4, 1 << 20).unwrap();
    assert_eq!(
        later,
        sink.0.lock().unwrap()[2..],
        "later events keep their previous values"
    );
}

#[test]
fn watch_from_the_compacted_revision_sees_the_deletion_there() {
    let (mut m, _) = machine();
    m.compact(4).unwrap();
    m.run(command::sweep());
    m.reopen();
    let events = history(&m, 4, 1 << 20).unwrap();
    assert_eq!(events[0].events[0].r#type(), EventType::Delete);
}

/// A filter that matches the events in known key ranges.
struct RangeFilter(HashSet<KeyRange>);

impl KeyFilter for RangeFilter {
    fn interest(&self, key: &Bytes) -> Interest {
        let wanted = self.0.iter().any(|range| range.contains(key));
        if wanted {
            Interest::Events
        } else {
            Interest::Skip
        }
    }

    fn ranges(&self) -> Option<&HashSet<KeyRange>> {
        Some(&self.0)
    }
}

#[test]
fn history_read_takes_only_the_matching_changes() {
    const END: i64 = 5 + WATCH_SEARCH_REVISIONS_MIN;
    // 2: a, 3: a and b, 4: a is deleted.
    let (mut m, _) = machine();
    for _ in 5..=END {
        m.put(put("busy", "")).unwrap();
    }
    let read = |from, key: &str, end: &str| {
        let range = KeyRange::of_request(&bytes(key), &bytes(end)).unwrap();
        let filter = RangeFilter([range].into());
        let chunk = m.state.view().read_history(from, END, &filter, 1).unwrap();
        let revisions = chunk.revisions.iter().map(|events| events.revision);
        (revisions.collect::<Vec<_>>(), chunk.covered)
    };
    assert_eq!(read(5, "a", ""), (vec![], END));
    assert_eq!(read(4, "a", ""), (vec![4], END), "a deletion is a change");
    assert_eq!(read(5, "a", "bb"), (vec![], END), "neither key has changed");
    assert_eq!(read(3, "a", "bb"), (vec![3], 3));
    assert_eq!(read(5, "b", "\0"), (vec![5], 5));
    m.compact(10).unwrap();
    let filter = RangeFilter([KeyRange::Key(bytes("a"))].into());
    let result = m.state.view().read_history(5, END, &filter, 1);
    assert!(matches!(
        result,
        Err(HistoryError::Compacted { compacted: 10 })
    ));
}

#[test]
fn next_change_skips_nothing_after_a_compaction() {
    let (mut m, _) = machine();
    m.compact(4).unwrap();
    for value in ["5", "6"] {
        m.put(put("b", value)).unwrap();
    }
    let next = |after| m.state.view().next_change(b"b", b"", after).unwrap();
    assert_eq!([3, 4, 5, 6].map(next), [Some(4), Some(5), Some(6), None]);
}

#[test]
fn history_read_counts_what_its_events_take_on_the_wire() {
    use prost::Message as _;
    let mut m = Machine::new();
    m.grant(i64::MAX).unwrap();
    for _ in 0..500 {
        let lease = i64::MAX;
        m.put(PutRequest {
            lease,
            ..put("a", "")
        })
        .unwrap();
    }
    let revisions = history(&m, 2, 1_000).unwrap();
    let events = revisions.iter().flat_map(|revision| &revision.events);
    let wire_bytes: usize = events.map(|event| event.encoded_len() + 2).sum();
    assert!((1..=1_000).contains(&wire_bytes), "{wire_bytes}");
}

#[test]
fn large_revision_is_read_apart_from_earlier_ones() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    m.put(put("b", &"x".repeat(3_000))).unwrap();
    let all = |_: &Bytes| Interest::Events;
    for from in [2, 3] {
        let chunk = m.state.view().read_history(from, 3, &all, 1_000).unwrap();
        assert_eq!((chunk.revisions.len(), chunk.covered), (1, from));
    }
}
