use bytes::Bytes;
use standby_etcd::pb::mvccpb::Event;

use super::*;

fn after(applied: i64) -> Assembler {
    let mut assembler = Assembler::default();
    assert!(!assembler.continue_after(applied));
    assembler
}

/// A response with one event for each of `revisions`.
fn response(revisions: &[i64], fragment: bool, value_bytes: usize) -> WatchResponse {
    let value = Bytes::from(vec![0; value_bytes]);
    let events = revisions.iter().map(|&mod_revision| Event {
        kv: Some(KeyValue {
            mod_revision,
            value: value.clone(),
            ..KeyValue::default()
        }),
        ..Event::default()
    });
    WatchResponse {
        events: events.collect(),
        fragment,
        ..WatchResponse::default()
    }
}

/// Each revision of the next batch, with its number of changes.
fn batch(assembler: &Assembler) -> Vec<(i64, usize)> {
    assembler
        .batch()
        .map(|measured| (measured.revision, measured.changes.len()))
        .collect()
}

#[test]
fn a_revision_is_returned_only_whole_wherever_the_fragments_end() {
    let events = [2, 3, 3, 3, 4, 5, 5];
    let whole = [(2, 1), (3, 3), (4, 1), (5, 2)];
    for cuts in 0..1_u32 << (events.len() - 1) {
        let mut assembler = after(1);
        let mut start = 0;
        for end in (1..events.len()).filter(|end| cuts >> (end - 1) & 1 == 1) {
            assembler
                .add(response(&events[start..end], true, 0))
                .unwrap();
            // A response without events, such as a progress notification, ends nothing.
            assembler.add(response(&[], false, 0)).unwrap();
            assert!(whole.starts_with(&batch(&assembler)), "{cuts:b}");
            start = end;
        }
        assembler.add(response(&events[start..], false, 0)).unwrap();
        assert_eq!(batch(&assembler), whole, "{cuts:b}");
    }
}

#[test]
fn revisions_stay_until_they_are_applied_and_another_position_restarts_the_watch() {
    let mut assembler = after(1);
    assembler.add(response(&[2, 3, 4], true, 0)).unwrap();
    assert!(assembler.continue_after(1) && assembler.continue_after(2));
    assert_eq!(batch(&assembler), [(3, 1)]);
    assert!(!assembler.continue_after(1));
    assembler.add(response(&[2], false, 0)).unwrap();
    assert_eq!(batch(&assembler), [(2, 1)]);
    assert!(!assembler.continue_after(9));
    assert_eq!((batch(&assembler), assembler.next.revision), (vec![], 10));
}

#[test]
fn a_missing_revision_counts_as_compacted() {
    for (revisions, missing) in [(&[3][..], 2), (&[2, 4], 3)] {
        let added = after(1).add(response(revisions, false, 0));
        assert_eq!(added, Err(compacted(missing)));
    }
}

#[test]
fn a_batch_is_bounded_but_never_empty() {
    let mut assembler = after(1);
    assembler
        .add(response(&[2, 2, 2, 3, 4, 5], false, BATCH_BYTES * 2 / 5))
        .unwrap();
    assert_eq!(batch(&assembler), [(2, 3)]);
    assembler.continue_after(2);
    assert_eq!(batch(&assembler), [(3, 1), (4, 1)]);
    let mut assembler = after(1);
    let many = (2..2_000).collect::<Vec<_>>();
    assembler.add(response(&many, false, 0)).unwrap();
    assert_eq!(batch(&assembler).len(), BATCH_REVISIONS);
}

#[test]
fn fragments_that_exceed_a_log_entry_are_refused() {
    let mut assembler = after(1);
    let half = response(&[2], true, REVISION_BYTES_MAX / 2);
    assembler.add(half.clone()).unwrap();
    assert_eq!(assembler.add(half).unwrap_err().reason, SOURCE_UNSUPPORTED);
}

#[test]
fn only_a_large_backlog_causes_a_warning() {
    assert_eq!(backlog_warning(LARGE_BACKLOG_REVISIONS - 1), None);
    assert!(backlog_warning(60_000).unwrap().contains("60000 revisions"));
}
