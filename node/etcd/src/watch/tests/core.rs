//! Example-based tests of the responses to given events and requests.

use super::harness::{Harness, put, revisions};
use crate::limits::{
    WATCH_QUEUE_BYTES, WATCH_QUEUE_LOW_BYTES, WATCH_REORDER_ITEMS_MIN, WATCH_REPLIES_MAX,
};
use crate::memory::{Memory, Purpose};
use crate::pb::etcdserverpb::watch_create_request::FilterType;
use crate::pb::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use crate::pb::mvccpb::Event;
use crate::watch::SharedEvent;
use crate::watch::history::HistoryError;
use crate::watch::history::KeyFilter as _;
use crate::watch::queue::{Item, ItemKind};
use crate::watch::watcher::EventOptions;
use bytes::Buf as _;
use prost::Message as _;
use standby_interface::budget::Budget;
use standby_interface::limits::MEMORY_MIN_BYTES;

fn request(key: &'static str, end: &'static str) -> WatchCreateRequest {
    WatchCreateRequest {
        key: key.into(),
        range_end: end.into(),
        ..WatchCreateRequest::default()
    }
}

#[test]
fn watch_from_now_gets_later_events() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.create("a", "", 0);
    harness.apply("a");
    harness.apply("b");
    harness.apply("-a");
    assert_eq!(harness.drain(), ["0 created @2", "0 a:3 -a:5 @5"]);
}

#[test]
fn a_full_budget_lets_only_one_small_revision_into_each_queue() {
    let mut harness = Harness::new();
    harness.core.limit(Budget::new(|| 0));
    harness.stream = harness.core.open(false, None);
    harness.create("a", "b", 0);
    harness.drain();
    harness.apply("a");
    assert!(harness.core.plan(harness.stream).is_none());
    harness.apply("a");
    assert!(harness.read(2));
    assert_eq!(harness.drain(), ["0 a:2 a:3 @3"]);
    harness.apply(&"a".repeat(5_000));
    assert!(harness.read(2));
}

#[test]
fn long_keys_are_limited_in_total_and_leave_room_for_short_ones() {
    let mut harness = Harness::new();
    let memory = Memory::new(Some(MEMORY_MIN_BYTES));
    let charge = memory.open_account().charge(Purpose::Stream, 0);
    harness.stream = harness.core.open(false, Some(charge));
    let long = WatchCreateRequest {
        key: vec![b'k'; 50 << 20].into(),
        ..WatchCreateRequest::default()
    };
    harness.create_as(&long);
    harness.create_as(&long);
    harness.create("a", "", 0);
    assert_eq!(harness.core.counts().watchers, 2);
    harness.core.cancel(harness.stream, 0);
    harness.core.cancel(harness.stream, 2);
    assert_eq!(memory.client_bytes(), 0);
    harness.create_as(&long);
    assert_eq!(harness.core.counts().watchers, 1);
}

#[test]
fn requests_wait_while_their_replies_are_not_read() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    for _ in 1..WATCH_REPLIES_MAX {
        assert!(harness.core.has_capacity(harness.stream));
        harness.core.progress(harness.stream);
    }
    assert!(!harness.core.has_capacity(harness.stream));
    harness.drain();
    assert!(harness.core.has_capacity(harness.stream));
}

#[test]
fn watch_from_the_past_gets_history_then_live_events() {
    let mut harness = Harness::new();
    for keys in ["a", "b", "a b", "-a", "c"] {
        harness.apply(keys);
    }
    harness.create("a", "c", 3);
    // An event applied before the history read is delivered by it, exactly once.
    harness.apply("a");
    assert_eq!(
        harness.drain(),
        ["0 created @6", "0 b:3 a:4 b:4 @4", "0 -a:5 a:7 @7"]
    );
    harness.apply("b");
    assert_eq!(harness.drain(), ["0 b:8 @8"]);
}

#[test]
fn watch_from_the_future_gets_no_earlier_events_or_progress() {
    let mut harness = Harness::new();
    harness.create_as(&WatchCreateRequest {
        start_revision: 4,
        progress_notify: true,
        ..request("a", "")
    });
    harness.apply("a");
    harness.core.progress(harness.stream);
    harness.core.tick(harness.stream);
    harness.apply("a");
    assert_eq!(harness.drain(), ["0 created @1"]);
    harness.apply("a");
    harness.core.progress(harness.stream);
    assert_eq!(harness.drain(), ["0 a:4 @4", "-1 progress @4"]);
}

#[test]
fn watch_ids_count_up_from_zero_and_skip_used_ones() {
    let mut harness = Harness::new();
    harness.create_as(&WatchCreateRequest {
        watch_id: 1,
        ..request("a", "")
    });
    for _ in 0..2 {
        harness.create("a", "", 0);
    }
    harness.create_as(&WatchCreateRequest {
        watch_id: 2,
        ..request("a", "")
    });
    harness.core.cancel(harness.stream, 0);
    harness.core.cancel(harness.stream, 0);
    harness.create("a", "", 0);
    assert_eq!(
        harness.drain(),
        [
            "1 created @1",
            "0 created @1",
            "2 created @1",
            "-1 refused @1: mvcc: duplicate watch ID provided on the WatchStream",
            "0 canceled @1",
            "3 created @1",
        ]
    );
}

#[test]
fn invalid_create_is_rejected_with_the_etcd_reason() {
    let cases = [
        (request("b", "a"), "mvcc: watcher range is empty"),
        (request("b", "b"), "mvcc: watcher range is empty"),
        (
            WatchCreateRequest {
                start_revision: -1,
                ..request("b", "a")
            },
            "etcdserver: mvcc: required revision has been compacted",
        ),
    ];
    for (request, reason) in cases {
        let mut harness = Harness::new();
        harness.create_as(&request);
        assert_eq!(harness.drain(), [format!("-1 refused @1: {reason}")]);
    }
}

#[test]
fn compacted_watch_ends_and_keeps_its_id_until_canceled() {
    let mut harness = Harness::new();
    for _ in 0..4 {
        harness.apply("a");
    }
    harness.history.compacted = 4;
    harness.create("a", "", 3);
    harness.create("a", "", 4);
    assert_eq!(
        harness.drain(),
        [
            "0 created @5",
            "1 created @5",
            "0 compacted 4 @0",
            "1 a:4 a:5 @5"
        ]
    );
    harness.create("a", "", 0);
    harness.core.cancel(harness.stream, 0);
    assert_eq!(harness.drain(), ["2 created @5", "0 canceled @5"]);
    // The compacted watch does not block progress for the others.
    harness.core.progress(harness.stream);
    assert_eq!(harness.drain(), ["-1 progress @5"]);
}

#[test]
fn filtered_out_events_produce_no_response() {
    let mut harness = Harness::new();
    for (id, filter) in [(7, FilterType::Noput), (8, FilterType::Nodelete)] {
        let filters = vec![filter.into()];
        harness.create_as(&WatchCreateRequest {
            watch_id: id,
            filters,
            ..request("a", "z")
        });
    }
    harness.drain();
    harness.apply("a");
    harness.apply("-a");
    harness.apply("b -c");
    assert_eq!(harness.drain(), ["8 a:2 @2", "7 -a:3 -c:4 @4", "8 b:4 @4"]);
}

#[test]
fn stream_progress_is_sent_only_when_all_watchers_are_synced() {
    let mut harness = Harness::new();
    harness.core.progress(harness.stream);
    assert!(
        harness.drain().is_empty(),
        "a stream without watches has no progress"
    );
    harness.apply("a");
    harness.create("a", "", 0);
    harness.create("b", "", 2);
    harness.core.progress(harness.stream);
    assert_eq!(harness.drain(), ["0 created @2", "1 created @2"]);
    harness.apply("a");
    harness.core.progress(harness.stream);
    assert_eq!(harness.drain(), ["0 a:3 @3", "-1 progress @3"]);
}

#[test]
fn periodic_progress_goes_only_to_idle_watchers_that_requested_it() {
    let mut harness = Harness::new();
    harness.create_as(&WatchCreateRequest {
        progress_notify: true,
        ..request("a", "")
    });
    harness.create("a", "", 0);
    harness.core.tick(harness.stream);
    harness.apply("a");
    harness.core.tick(harness.stream);
    harness.core.tick(harness.stream);
    assert_eq!(
        harness.drain(),
        [
            "0 created @1",
            "1 created @1",
            "0 progress @1",
            "0 a:2 @2",
            "1 a:2 @2",
            "0 progress @2"
        ]
    );
}

#[test]
fn nothing_follows_a_cancel() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    harness.apply("a");
    harness.core.cancel(harness.stream, 0);
    harness.apply("a");
    assert_eq!(
        harness.drain(),
        ["0 created @1", "0 a:2 @2", "0 canceled @2"]
    );
}

#[test]
fn history_read_for_a_canceled_watch_is_dropped_even_if_its_id_is_reused() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.create_as(&WatchCreateRequest {
        watch_id: 5,
        start_revision: 2,
        ..request("a", "")
    });
    let plan = harness.core.plan(harness.stream).unwrap();
    harness.core.cancel(harness.stream, 5);
    harness.create_as(&WatchCreateRequest {
        watch_id: 5,
        start_revision: 0,
        ..request("a", "")
    });
    let chunk = harness
        .history
        .read(plan.from, plan.to, &|key| plan.interest(key), 10)
        .unwrap();
    let read = Ok(plan.distribute(&chunk));
    harness.core.complete_read(&plan, read);
    assert_eq!(
        harness.drain(),
        ["5 created @2", "5 canceled @2", "5 created @2"]
    );
}

#[test]
fn events_count_as_pending_for_each_watcher_until_they_are_sent() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    harness.create("a", "", 0);
    harness.apply("a");
    assert_eq!(harness.core.counts().pending_events, 2);
    harness.drain();
    assert_eq!(harness.core.counts().pending_events, 0);
}

#[test]
fn slow_watcher_becomes_unsynced_and_misses_nothing() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    let keys = "a";
    let mut revisions = 0;
    while harness.core.counts().unsynced == 0 {
        harness.apply(keys);
        revisions += 1;
        assert!(revisions < 10 * WATCH_QUEUE_BYTES, "the queue is unbounded");
    }
    for _ in 0..10 {
        harness.apply(keys);
    }
    harness.core.progress(harness.stream);
    let events: usize = harness
        .drain()
        .iter()
        .map(|line| line.matches("a:").count())
        .sum();
    assert_eq!(events, revisions + 10);
    assert_eq!(harness.core.counts().unsynced, 0);
    harness.core.progress(harness.stream);
    assert_eq!(harness.drain().len(), 1);
}

#[test]
fn slow_watcher_whose_history_is_compacted_ends() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    while harness.core.counts().unsynced == 0 {
        harness.apply("a");
    }
    harness.apply("a");
    let compacted = harness.core.revision();
    harness.history.compacted = compacted;
    let lines = harness.drain();
    assert_eq!(lines.last(), Some(&format!("0 compacted {compacted} @0")));
}

#[test]
fn watchers_read_missed_events_from_history_after_a_restore() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.create("a", "", 0);
    harness.create("a", "", 5);
    harness.create("a", "", 9);
    harness.drain();
    harness.apply("a");
    for revision in 4..=6 {
        let events = vec![put("a", revision)];
        harness
            .history
            .revisions
            .push(crate::watch::RevisionEvents { revision, events });
    }
    harness.core.restored(6, &mut Vec::new());
    assert_eq!(
        harness.drain(),
        [
            "0 a:3 @3",
            "0 a:4 a:5 @5",
            "1 a:5 @5",
            "0 a:6 @6",
            "1 a:6 @6"
        ]
    );
    assert_eq!(harness.core.counts().unsynced, 0);
}

#[test]
fn history_read_is_retried_after_the_restore_finishes() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.create("a", "", 2);
    let replaced = || Err(HistoryError::Replaced);
    let plan = harness.core.plan(harness.stream).unwrap();
    harness.core.complete_read(&plan, replaced());
    assert!(
        harness.core.plan(harness.stream).is_none(),
        "retrying before the restore finishes would spin"
    );
    let mut woken = Vec::new();
    harness.core.restored(3, &mut woken);
    assert_eq!(woken, [harness.stream]);
    // The next restore finishes before the read's result arrives.
    let plan = harness.core.plan(harness.stream).unwrap();
    harness.core.restored(4, &mut woken);
    harness.core.complete_read(&plan, replaced());
    assert_eq!(harness.drain(), ["0 created @2", "0 a:2 @4"]);
}

#[test]
fn compacted_watch_is_not_counted() {
    let mut harness = Harness::new();
    for _ in 0..3 {
        harness.apply("a");
    }
    harness.history.compacted = 4;
    for start in [2, 2, 0] {
        harness.create("a", "", start);
    }
    harness.drain();
    assert_eq!(harness.core.counts().watchers, 1);
    harness.core.cancel(harness.stream, 0);
    assert_eq!(harness.core.counts().watchers, 1);
    harness.core.close(harness.stream);
    assert_eq!(harness.core.counts(), crate::watch::WatchCounts::default());
}

#[test]
fn watcher_reads_skipped_revisions_from_history() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    harness.apply_without_events("a");
    harness.apply("a");
    assert_eq!(harness.drain(), ["0 created @1", "0 a:2 a:3 @3"]);
    assert_eq!(harness.core.counts().unsynced, 0);
}

#[test]
fn watcher_that_is_created_after_an_event_was_dropped_reads_it_from_history() {
    let mut harness = Harness::new();
    harness.core.omit(&"a".into());
    harness.create("a", "", 0);
    harness.apply_without_events("b");
    assert_eq!(harness.core.counts().unsynced, 1);
}

#[test]
fn closed_stream_leaves_nothing_behind() {
    let mut harness = Harness::new();
    for (key, end) in [("a", ""), ("a", "z"), ("a", "\0")] {
        harness.create(key, end, 0);
    }
    harness.core.close(harness.stream);
    assert_eq!(harness.core.counts(), crate::watch::WatchCounts::default());
    harness.apply("a");
}

#[test]
fn nearly_full_queue_reads_no_history() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    while harness.core.counts().unsynced == 0 {
        harness.apply("a");
    }
    assert!(
        !harness.read(1),
        "the queue holds more than {WATCH_QUEUE_LOW_BYTES} bytes"
    );
}

/// Encodes and decodes the events.
fn responses(events: &[Event], options: EventOptions, fragment_bytes: usize) -> Vec<WatchResponse> {
    let events = events
        .iter()
        .map(|event| SharedEvent::new(event.clone(), None));
    let item = Item::plain(3, 9, ItemKind::Events(options, events.collect()));
    let mut wire = item.encode(ResponseHeader::default(), fragment_bytes);
    let mut found = Vec::new();
    while wire.has_remaining() {
        assert_eq!(wire.get_u8(), 0);
        let length = wire.get_u32() as usize;
        found.push(WatchResponse::decode(wire.copy_to_bytes(length)).unwrap());
    }
    found
}

#[test]
fn large_response_is_fragmented_between_events() {
    let events: Vec<_> = (2..=9).map(|revision| put("key", revision)).collect();
    let options = |fragment| EventOptions {
        prev_kv: true,
        fragment,
    };
    let [whole] = responses(&events, options(false), 1).try_into().unwrap();
    assert_eq!(whole.events, events);
    for limit in [1, 50, 100, 10_000] {
        let chunks = responses(&events, options(true), limit);
        let (last, others) = chunks.split_last().unwrap();
        assert!(
            !last.fragment && others.iter().all(|chunk| chunk.fragment),
            "limit {limit}"
        );
        let joined: Vec<i64> = chunks.iter().flat_map(revisions).collect();
        assert_eq!(joined, revisions(&whole), "limit {limit}");
        assert!(
            chunks
                .iter()
                .all(|chunk| !chunk.events.is_empty() && chunk.watch_id == 3)
        );
        if limit == 1 {
            assert_eq!(chunks.len(), 8, "an event is never split");
        }
    }
}

#[test]
fn prev_kv_is_sent_only_on_request_and_never_for_a_creation() {
    let mut created = put("a", 4);
    created.kv.as_mut().unwrap().create_revision = 4;
    let cases = [
        (put("a", 4), false, false),
        (put("a", 4), true, true),
        (created, true, false),
    ];
    for (event, requested, expected) in cases {
        let options = EventOptions {
            prev_kv: requested,
            fragment: false,
        };
        let response = responses(&[event], options, usize::MAX).remove(0);
        assert_eq!(response.events[0].prev_kv.is_some(), expected);
    }
}

#[test]
fn watch_that_saw_no_lost_revision_continues_after_data_loss() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.create("a", "", 0);
    harness.create("a", "", 3);
    harness.jump(20);
    harness.apply("a");
    let lines = ["0 created @2", "1 created @2", "0 a:21 @21", "1 a:21 @21"];
    assert_eq!(harness.drain(), lines);
}

#[test]
fn watch_from_a_lost_revision_ends_as_compacted() {
    let mut harness = Harness::new();
    harness.apply("a");
    // Both clients have seen revision 3, which is discarded.
    harness.create("a", "", 4);
    harness.jump(20);
    harness.apply("a");
    harness.create("a", "", 4);
    assert_eq!(
        harness.drain(),
        [
            "0 created @2",
            "1 created @21",
            "0 compacted 20 @0",
            "1 compacted 20 @0",
        ]
    );
}

#[test]
fn watch_from_after_the_jump_gets_later_events() {
    let mut harness = Harness::new();
    harness.apply("a");
    harness.jump(20);
    harness.create("a", "", 21);
    harness.apply("a");
    assert_eq!(harness.drain(), ["0 created @20", "0 a:21 @21"]);
}

#[test]
fn in_a_long_queue_events_pass_those_of_other_watchers_but_no_progress() {
    let mut harness = Harness::new();
    harness.create("a", "", 0);
    harness.create("b", "", 0);
    harness.drain();
    for keys in ["a", "b"].iter().cycle().take(WATCH_REORDER_ITEMS_MIN + 2) {
        harness.apply(keys);
    }
    harness.core.progress(harness.stream);
    for keys in ["a", "b", "a"] {
        harness.apply(keys);
    }
    let responses = harness.drain();
    assert_eq!(responses[..3], ["0 a:2 @2", "1 b:3 @3", "0 a:4 @4"]);
    let expected = [
        "0 a:128 a:130 @130",
        "1 b:129 b:131 @131",
        "-1 progress @131",
        "0 a:132 a:134 @134",
        "1 b:133 @133",
    ];
    assert_eq!(responses[WATCH_REORDER_ITEMS_MIN - 2..], expected);
}
