//! Tests of etcd's semantics for puts, ranges, leases, compaction and transactions.

use super::*;
use crate::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::pb::etcdserverpb::response_op::Response;

fn keys(response: &RangeResponse) -> String {
    response
        .kvs
        .iter()
        .map(|kv| String::from_utf8(kv.key.to_vec()).unwrap())
        .collect()
}

#[test]
fn empty_store_is_at_revision_one_and_the_first_write_gets_two() {
    let mut m = Machine::new();
    assert_eq!(m.revision(), 1);
    let response = m.put(put("a", "1")).unwrap();
    assert_eq!(response.header.unwrap().revision, 2);
    assert_eq!(m.revision(), 2);
}

#[test]
fn write_that_changes_nothing_does_not_advance_the_revision() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    let response = m.delete(delete("b", ""));
    assert_eq!(
        (response.deleted, response.header.unwrap().revision),
        (0, 2)
    );
    m.put(put("a", "1")).unwrap();
    assert_eq!(
        m.revision(),
        3,
        "rewriting the same value advances the revision"
    );
}

#[test]
fn version_starts_again_after_a_deletion() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    m.put(put("a", "2")).unwrap();
    m.delete(delete("a", ""));
    m.put(put("a", "3")).unwrap();
    let kv = m.range(&range("a", "")).unwrap().kvs.remove(0);
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (5, 5, 1));
}

#[test]
fn prev_kv_is_returned_on_request() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    let response = m
        .put(PutRequest {
            prev_kv: true,
            ..put("a", "2")
        })
        .unwrap();
    assert_eq!(response.prev_kv.unwrap().value, bytes("1"));
    let response = m.delete(DeleteRangeRequest {
        prev_kv: true,
        ..delete("a", "z")
    });
    assert_eq!(response.prev_kvs[0].value, bytes("2"));
}

#[test]
fn ignore_value_and_ignore_lease_need_an_existing_key() {
    let mut m = Machine::new();
    m.grant(7).unwrap();
    let keep_value = PutRequest {
        ignore_value: true,
        lease: 7,
        ..put("a", "")
    };
    assert_eq!(m.put(keep_value.clone()), Err(EtcdError::KeyNotFound));
    m.put(put("a", "1")).unwrap();
    m.put(keep_value).unwrap();
    let keep_lease = PutRequest {
        ignore_lease: true,
        ..put("a", "2")
    };
    m.put(keep_lease).unwrap();
    let kv = m.range(&range("a", "")).unwrap().kvs.remove(0);
    assert_eq!((kv.value, kv.lease, kv.version), (bytes("2"), 7, 3));
}

#[test]
fn unknown_lease_is_rejected() {
    let mut m = Machine::new();
    assert_eq!(
        m.put(PutRequest {
            lease: 9,
            ..put("a", "1")
        }),
        Err(EtcdError::LeaseNotFound)
    );
    assert_eq!(m.revoke(9), Err(EtcdError::LeaseNotFound));
    m.grant(9).unwrap();
    assert_eq!(m.grant(9), Err(EtcdError::LeaseExists));
}

#[test]
fn revoking_a_lease_deletes_its_keys_in_one_revision() {
    let mut m = Machine::new();
    m.grant(7).unwrap();
    for key in ["b", "a", "c"] {
        m.put(PutRequest {
            lease: 7,
            ..put(key, "1")
        })
        .unwrap();
    }
    m.put(put("c", "detached")).unwrap();
    assert_eq!(m.revision(), 5);
    m.revoke(7).unwrap();
    assert_eq!(m.revision(), 6);
    assert_eq!(keys(&m.range(&range("a", "z")).unwrap()), "c");
    assert_eq!(m.state.view().lease(7), None);
}

#[test]
fn expiry_does_not_revoke_a_newer_lease_with_the_same_id() {
    let mut m = Machine::new();
    m.grant(7).unwrap();
    let first = m.state.view().lease(7).unwrap().grant.index;
    m.revoke(7).unwrap();
    m.grant(7).unwrap();
    m.run(command::expire_lease(7, first, Epoch(1)));
    let again = m
        .state
        .view()
        .lease(7)
        .expect("the new lease is not affected");
    m.run(command::expire_lease(7, again.grant.index, Epoch(1)));
    assert_eq!(m.state.view().lease(7), None);
}

/// A change to the request for all keys, and the expected keys, `more` and count.
type RangeCase = (fn(&mut RangeRequest), &'static str, bool, i64);

const RANGE_CASES: [RangeCase; 13] = [
    (|_| {}, "abc", false, 3),
    (|r| r.limit = 2, "ab", true, 3),
    (|r| r.limit = 3, "abc", false, 3),
    (|r| r.revision = 3, "ab", false, 2),
    (|r| (r.count_only, r.limit) = (true, 1), "", false, 3),
    (|r| r.min_mod_revision = 4, "bc", false, 3),
    (|r| (r.max_mod_revision, r.limit) = (4, 1), "a", true, 3),
    (
        |r| (r.min_create_revision, r.max_create_revision) = (3, 3),
        "b",
        false,
        3,
    ),
    (|r| r.set_sort_order(SortOrder::Descend), "cba", false, 3),
    (
        |r| by(r, SortTarget::Value, SortOrder::Ascend),
        "cba",
        false,
        3,
    ),
    (
        |r| {
            by(r, SortTarget::Value, SortOrder::Ascend);
            r.limit = 1;
        },
        "c",
        true,
        3,
    ),
    (
        |r| by(r, SortTarget::Mod, SortOrder::Descend),
        "bca",
        false,
        3,
    ),
    // With a target but no order, sorting happens after the limit.
    (
        |r| {
            by(r, SortTarget::Value, SortOrder::None);
            r.limit = 1;
        },
        "b",
        true,
        3,
    ),
];

fn by(request: &mut RangeRequest, target: SortTarget, order: SortOrder) {
    request.set_sort_target(target);
    request.set_sort_order(order);
}

#[test]
fn range_limits_counts_filters_and_sorts_as_etcd_does() {
    let mut m = Machine::new();
    for (key, value) in [("a", "3"), ("b", "2"), ("c", "1"), ("b", "2")] {
        m.put(put(key, value)).unwrap();
    }
    for (modify, found, more, count) in RANGE_CASES {
        let mut request = range("a", "z");
        modify(&mut request);
        let response = m.range(&request).unwrap();
        let actual = (keys(&response), response.more, response.count);
        assert_eq!(actual, (found.to_owned(), more, count), "{request:?}");
        let revision = response.header.unwrap().revision;
        assert_eq!(revision, 5, "the header has the newest revision");
    }
}

#[test]
fn keys_only_strips_values_and_keeps_leases() {
    let mut m = Machine::new();
    m.grant(7).unwrap();
    m.put(PutRequest {
        lease: 7,
        ..put("a", "1")
    })
    .unwrap();
    let kv = m
        .range(&RangeRequest {
            keys_only: true,
            ..range("a", "")
        })
        .unwrap()
        .kvs
        .remove(0);
    assert_eq!(
        (kv.value, kv.version, kv.mod_revision),
        (Bytes::new(), 1, 2)
    );
    assert_eq!(kv.lease, 7);
    m.put(put("a", "2")).unwrap();
    for (revision, lease) in [(2, 7), (3, 0)] {
        let request = RangeRequest {
            keys_only: true,
            revision,
            ..range("a", "")
        };
        let kv = m.range(&request).unwrap().kvs.remove(0);
        assert_eq!((kv.value.len(), kv.lease), (0, lease));
    }
}

#[test]
fn compacted_and_future_revisions_are_rejected() {
    let mut m = Machine::new();
    for value in ["1", "2", "3"] {
        m.put(put("a", value)).unwrap();
    }
    let at = |revision| RangeRequest {
        revision,
        ..range("a", "")
    };
    assert_eq!(m.range(&at(5)).unwrap_err(), EtcdError::FutureRevision);
    assert_eq!(m.compact(5), Err(EtcdError::FutureRevision));
    m.compact(3).unwrap();
    assert_eq!(
        m.revision(),
        4,
        "a compaction does not advance the revision"
    );
    assert_eq!(m.compact(3), Err(EtcdError::Compacted));
    assert_eq!(m.range(&at(2)).unwrap_err(), EtcdError::Compacted);
    assert_eq!(m.range(&at(3)).unwrap().kvs[0].value, bytes("2"));
}

#[test]
fn compaction_within_a_group_keeps_the_newest_revision_readable() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    let group = [
        m.entry(0, put("a", "2").into()),
        m.entry(1, command::compact(3)),
    ];
    m.state.apply(&group).unwrap();
    assert_eq!(m.get("a").as_deref(), Some("2"));
    m.run(command::sweep());
    assert!(!m.state.view().is_sweeping());
    assert_eq!(m.get("a").as_deref(), Some("2"));
}

fn if_version(key: &str, version: i64) -> Compare {
    compare(
        key,
        CompareTarget::Version,
        CompareResult::Equal,
        TargetUnion::Version(version),
    )
}

#[test]
fn missing_key_compares_as_zeros_and_fails_value_compares() {
    let mut m = Machine::new();
    let empty = TargetUnion::Value(Bytes::new());
    let expected = [
        (if_version("a", 0), true),
        (
            compare(
                "a",
                CompareTarget::Create,
                CompareResult::Less,
                TargetUnion::CreateRevision(1),
            ),
            true,
        ),
        (
            compare(
                "a",
                CompareTarget::Lease,
                CompareResult::Equal,
                TargetUnion::Lease(0),
            ),
            true,
        ),
        (
            compare(
                "a",
                CompareTarget::Value,
                CompareResult::Equal,
                empty.clone(),
            ),
            false,
        ),
        (
            compare("a", CompareTarget::Value, CompareResult::NotEqual, empty),
            false,
        ),
    ];
    for (compare, holds) in expected {
        let request = TxnRequest {
            compare: vec![compare.clone()],
            ..TxnRequest::default()
        };
        assert_eq!(m.txn(request).unwrap().succeeded, holds, "{compare:?}");
    }
    assert_eq!(m.revision(), 1);
}

#[test]
fn compare_over_a_range_holds_for_every_key() {
    let mut m = Machine::new();
    for key in ["a", "b", "b"] {
        m.put(put(key, "x")).unwrap();
    }
    for (version, holds) in [(1, false), (2, false)] {
        let compare = Compare {
            range_end: bytes("z"),
            ..if_version("a", version)
        };
        let request = TxnRequest {
            compare: vec![compare],
            ..TxnRequest::default()
        };
        assert_eq!(m.txn(request).unwrap().succeeded, holds);
    }
}

#[test]
fn nested_compares_see_the_initial_state_and_ranges_see_earlier_writes() {
    let mut m = Machine::new();
    let nested = TxnRequest {
        compare: vec![if_version("a", 0)],
        success: vec![op(Request::RequestRange(range("a", "")))],
        ..TxnRequest::default()
    };
    let request = TxnRequest {
        success: vec![
            op(Request::RequestPut(put("a", "1"))),
            op(Request::RequestTxn(nested)),
        ],
        ..TxnRequest::default()
    };
    let response = m.txn(request).unwrap();
    assert_eq!(response.header.unwrap().revision, 2);
    let Some(Response::ResponseTxn(nested)) = &response.responses[1].response else {
        panic!()
    };
    assert!(nested.succeeded, "the compare saw the state before");
    assert_eq!(
        nested.header.unwrap().revision,
        0,
        "nested headers are empty in etcd too"
    );
    let Some(Response::ResponseRange(range)) = &nested.responses[0].response else {
        panic!()
    };
    assert_eq!((range.count, range.header.unwrap().revision), (1, 2));
}

#[test]
fn transaction_that_fails_a_check_changes_nothing() {
    let mut m = Machine::new();
    let request = TxnRequest {
        success: vec![
            op(Request::RequestPut(put("a", "1"))),
            op(Request::RequestPut(PutRequest {
                lease: 5,
                ..put("b", "1")
            })),
        ],
        ..TxnRequest::default()
    };
    assert_eq!(m.txn(request), Err(EtcdError::LeaseNotFound));
    assert_eq!((m.revision(), m.get("a")), (1, None));
    let future = TxnRequest {
        success: vec![
            op(Request::RequestPut(put("a", "1"))),
            op(Request::RequestRange(RangeRequest {
                revision: 2,
                ..range("a", "")
            })),
        ],
        ..TxnRequest::default()
    };
    assert_eq!(m.txn(future), Err(EtcdError::FutureRevision));
    assert_eq!(m.revision(), 1);
}

#[test]
fn read_only_transaction_is_served_without_the_log() {
    let mut m = Machine::new();
    m.put(put("a", "1")).unwrap();
    let request = TxnRequest {
        compare: vec![if_version("a", 1)],
        success: vec![op(Request::RequestRange(range("a", "")))],
        ..TxnRequest::default()
    };
    let response = m.state.view().txn(&request).unwrap();
    assert!(response.succeeded);
    assert_eq!(
        Ok(response),
        m.txn(request),
        "applying it from the log gives the same response"
    );
}

#[test]
#[should_panic(expected = "entries must be applied exactly once")]
fn applying_an_entry_twice_panics() {
    let mut m = Machine::new();
    let entry = m.entry(0, put("a", "1").into());
    m.state.apply(std::slice::from_ref(&entry)).unwrap();
    let _ = m.state.apply(&[entry]);
}
