//! How the work of listings, replays and watchers grows with the state, and states that are too
//! large for one batch.

use std::ops::Range;

use super::*;
use crate::limits::{
    DELETE_KEYS_BYTES, INDEX_LOAD_BYTES, WATCH_HISTORY_BYTES, WATCH_HISTORY_EVENTS_EACH,
    WATCH_INDEX_KEYS_MAX,
};
use crate::memory::Allowance;
use crate::pb::etcdserverpb::WatchCreateRequest;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::state::index::work::steps_of;
use crate::state::index::{KeyIndex, KeyRange};
use crate::watch::{Interest, ItemKind, WatchHub};

fn key(number: usize) -> String {
    format!("k{number:07}")
}

fn put_all(m: &mut Machine, puts: impl Iterator<Item = PutRequest>) {
    let request = TxnRequest {
        success: puts.map(|put| op(Request::RequestPut(put))).collect(),
        ..TxnRequest::default()
    };
    m.txn(request).unwrap();
}

fn put_keys(m: &mut Machine, numbers: impl Iterator<Item = usize>) {
    put_all(m, numbers.map(|number| put(&key(number), "v")));
}

/// Lists all `keys` at `revision` in pages, and returns the steps that it took.
fn list(m: &Machine, revision: i64, keys: usize) -> u64 {
    let mut request = RangeRequest {
        limit: 100,
        revision,
        keys_only: true,
        ..range("k", "l")
    };
    steps_of(|| {
        for left in (1..=keys).rev().step_by(100) {
            let page = m.range(&request).unwrap();
            assert_eq!(usize::try_from(page.count), Ok(left));
            assert_eq!((page.kvs.len(), page.more), (left.min(100), left > 100));
            request.key = [&page.kvs.last().unwrap().key[..], b"\0"].concat().into();
        }
    })
}

#[test]
fn listing_in_pages_takes_linear_work_also_at_a_past_revision() {
    let [small, large] = [2_000, 20_000].map(|keys| {
        let mut m = Machine::new();
        put_keys(&mut m, (0..keys).map(|number| 2 * number));
        let revision = m.revision();
        let current = list(&m, 0, keys);
        // Every leaf gets a key that the past revision does not have.
        put_keys(&mut m, (1..2 * keys).step_by(16));
        m.delete(delete(&key(keys), &key(keys + 500)));
        (current, list(&m, revision, keys))
    });
    assert!(large.0 < 15 * small.0, "{small:?}, {large:?}");
    assert!(large.1 < 15 * small.1, "{small:?}, {large:?}");
}

#[test]
fn replaying_a_recreated_key_takes_nearly_linear_work() {
    let [small, large] = [500, 5_000].map(|generations| {
        let mut m = Machine::new();
        for _ in 0..generations {
            m.put(put("lock", "v")).unwrap();
            m.delete(delete("lock", ""));
        }
        let all = |_: &Bytes| Interest::WithPrevious;
        steps_of(|| {
            let read = m
                .state
                .view()
                .read_history(2, i64::MAX, &all, usize::MAX)
                .unwrap();
            let events = read.revisions.iter().flat_map(|revision| &revision.events);
            let with_previous = events.filter(|event| event.prev_kv.is_some());
            assert_eq!(with_previous.count(), generations);
        })
    });
    assert!(large < 15 * small, "{small}, {large}");
}

#[test]
fn history_read_for_many_watchers_queues_a_bounded_number_of_events() {
    const WATCHERS: usize = 1_000;
    const REVISIONS: i64 = 300;
    let mut m = Machine::new();
    for _ in 0..REVISIONS {
        m.put(put("k", "v")).unwrap();
    }
    let stream = WatchHub::new(m.revision()).open();
    for _ in 0..WATCHERS {
        stream.create(&WatchCreateRequest {
            key: bytes("k"),
            start_revision: 2,
            ..WatchCreateRequest::default()
        });
    }
    // History is read only once the client has taken the responses to its create requests.
    assert_eq!(std::iter::from_fn(|| stream.take()).count(), WATCHERS);
    let mut next = vec![2; WATCHERS];
    while let Some(plan) = stream.plan() {
        let view = m.state.view();
        let read = view.read_history(plan.from, plan.to, &plan, WATCH_HISTORY_BYTES);
        stream.complete_read(&plan, read);
        while let Some(item) = stream.take() {
            let ItemKind::Events(_, events) = item.kind else {
                continue;
            };
            assert!(events.len() < 2 * WATCH_HISTORY_EVENTS_EACH);
            let next = &mut next[usize::try_from(item.watch_id).unwrap()];
            for event in events {
                assert_eq!(event.kv.as_ref().unwrap().mod_revision, *next);
                *next += 1;
            }
        }
    }
    assert_eq!(next, vec![REVISIONS + 2; WATCHERS]);
}

/// Keys of 1 KiB fill batches quickly.
fn long_keys(numbers: Range<usize>, lease: i64) -> impl Iterator<Item = PutRequest> {
    numbers.map(move |number| PutRequest {
        lease,
        ..put(&format!("{}{}", key(number), "x".repeat(1_016)), "v")
    })
}

#[test]
fn restart_rebuilds_versions_and_leases_that_span_batches() {
    let keys = 2 * (INDEX_LOAD_BYTES.start() >> 10);
    let mut m = Machine::new();
    m.grant(7).unwrap();
    put_all(&mut m, long_keys(0..keys, 7));
    put_all(&mut m, long_keys(10..keys, 0));
    m.delete(delete(&key(5), &key(20)));
    let observe = |m: &Machine| {
        let at = |revision| RangeRequest {
            revision,
            ..range("k", "l")
        };
        let view = m.state.view();
        let ranges = [2, 3, 4].map(|revision| m.range(&at(revision)).unwrap());
        (ranges, view.lease(7).unwrap(), view.memory().state_bytes())
    };
    let before = observe(&m);
    assert_eq!(before.1.keys.len(), 5);
    m.reopen();
    assert!(observe(&m) == before);
}

#[test]
fn range_is_deleted_in_parts_at_one_revision() {
    let keys = 3 * (DELETE_KEYS_BYTES >> 10);
    let mut m = Machine::new();
    put_all(&mut m, long_keys(0..keys + 1, 0));
    let deleted = m.delete(delete("k", &key(keys))).deleted;
    assert_eq!((usize::try_from(deleted), m.revision()), (Ok(keys), 3));
    assert_eq!(m.range(&range("k", "l")).unwrap().count, 1);
}

#[test]
fn sorted_range_with_a_limit_needs_memory_only_for_its_result() {
    let mut m = Machine::within(0);
    put_keys(&mut m, 0..2_000);
    m.put(put(&key(700), "newest")).unwrap();
    let read = |request| (m.state.view()).range_within(&request, &mut Allowance::up_to(64 << 10));
    let newest = |limit| RangeRequest {
        limit,
        sort_target: SortTarget::Mod.into(),
        sort_order: SortOrder::Descend.into(),
        ..range("k", "l")
    };
    let response = read(newest(2)).unwrap();
    let keys: Vec<_> = response.kvs.iter().map(|kv| kv.key.clone()).collect();
    assert_eq!(
        (keys, response.count),
        (vec![key(700).into(), key(0).into()], 2_000)
    );
    let refused = steps_of(|| assert_eq!(read(newest(0)), Err(EtcdError::ResponseTooLarge)));
    assert!(refused < 500, "the search stops early: {refused}");
}

#[test]
fn resuming_a_watch_on_quiet_keys_does_not_search_them() {
    let steps = [3_000, 30_000].map(|keys| {
        let mut m = Machine::new();
        put_keys(&mut m, 0..keys);
        put_keys(&mut m, 7..8);
        let core = m.state.shared.core.read();
        let quiet = std::iter::once(KeyRange::new(b"k", b"l"));
        steps_of(|| {
            let (revs, to) = KeyIndex::changes(|| Some(&core.index), quiet, 3, 9, 1_000).unwrap();
            assert_eq!((revs.len(), to), (1, 9));
        })
    });
    assert!(steps[1] < 2 * steps[0], "{steps:?}");
}

#[test]
fn scattered_changes_to_a_large_prefix_are_found_in_the_index() {
    let mut m = Machine::new();
    put_keys(&mut m, 0..30_000);
    put_keys(&mut m, (0..30_000).step_by(75));
    let core = m.state.shared.core.read();
    let changes = |max| {
        let prefix = std::iter::once(KeyRange::new(b"k", b"l"));
        KeyIndex::changes(|| Some(&core.index), prefix, 3, 9, max)
    };
    let (revs, to) = changes(WATCH_INDEX_KEYS_MAX).expect("no scan of the history is needed");
    assert_eq!((revs.len(), to), (400, 9));
    assert_eq!(changes(400), None, "unchanged keys still count");
}

#[test]
fn a_long_search_for_changes_lets_writes_pass() {
    let mut m = Machine::new();
    put_keys(&mut m, 0..30_000);
    put_keys(&mut m, (0..30_000).step_by(10));
    let core = &m.state.shared.core;
    let locks = std::cell::Cell::new(0);
    let lock = || {
        assert!(!core.is_locked());
        locks.set(locks.get() + 1);
        Some(parking_lot::RwLockReadGuard::map(core.read(), |it| {
            &it.index
        }))
    };
    let prefix = std::iter::once(KeyRange::new(b"k", b"l"));
    let (revs, _) = KeyIndex::changes(lock, prefix, 3, 9, WATCH_INDEX_KEYS_MAX).unwrap();
    assert_eq!((revs.len(), locks.get()), (3_000, 3));
}
