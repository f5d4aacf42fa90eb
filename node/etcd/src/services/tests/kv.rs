//! Tests of the KV service.

use super::*;

#[tokio::test]
async fn only_linearizable_reads_wait_for_a_barrier() {
    let fixture = Fixture::new();
    fixture.put(put("b", "1")).await.unwrap();
    let before = fixture.node.view().applied();
    let barriers = || fixture.replication.barriers.load(Ordering::Relaxed);
    let stale = RangeRequest {
        serializable: true,
        ..range("a", "")
    };
    fixture
        .kv()
        .range(Request::new(stale.clone()))
        .await
        .unwrap();
    let read = |range| TxnRequest {
        success: vec![op(Op::RequestRange(range))],
        ..TxnRequest::default()
    };
    fixture.txn(read(stale)).await.unwrap();
    assert_eq!(barriers(), 0);
    fixture
        .kv()
        .range(Request::new(range("a", "")))
        .await
        .unwrap();
    fixture.txn(read(range("a", ""))).await.unwrap();
    assert_eq!(barriers(), 2);
    // A compare-only transaction checks lock ownership, so it must be linearizable.
    fixture.txn(TxnRequest::default()).await.unwrap();
    assert_eq!(barriers(), 3);
    assert_eq!(
        fixture.node.view().applied(),
        before,
        "reads are not logged"
    );
}

#[tokio::test]
async fn node_that_has_applied_nothing_rejects_serializable_reads() {
    let fixture = Fixture::new();
    let stale = || RangeRequest {
        serializable: true,
        ..range("a", "")
    };
    fixture.set_role(Role::Follower);
    let (code, _) = rejection(fixture.kv().range(Request::new(stale())).await);
    assert_eq!(code, Code::Unavailable);
    fixture.set_role(Role::Primary);
    fixture.put(put("a", "1")).await.unwrap();
    fixture.set_role(Role::Follower);
    let response = fixture.kv().range(Request::new(stale())).await.unwrap();
    assert_eq!(response.into_inner().count, 1);
}

#[tokio::test]
async fn invalid_requests_get_etcd_errors() {
    let fixture = Fixture::new();
    let expected = [
        (put("", "1"), "key is not provided"),
        (
            PutRequest {
                ignore_value: true,
                ..put("a", "1")
            },
            "value is provided",
        ),
        (
            PutRequest {
                ignore_lease: true,
                lease: 1,
                ..put("a", "1")
            },
            "lease is provided",
        ),
        (
            PutRequest {
                lease: 1,
                ..put("a", "1")
            },
            "requested lease not found",
        ),
        (
            put("a", &"x".repeat(MAX_REQUEST_BYTES)),
            "request is too large",
        ),
    ];
    for (request, text) in expected {
        assert_eq!(
            rejection(fixture.put(request).await).1,
            format!("etcdserver: {text}")
        );
    }
    let sorted = RangeRequest {
        sort_order: 9,
        ..range("a", "")
    };
    let response = fixture.kv().range(Request::new(sorted)).await;
    assert_eq!(rejection(response).1, "etcdserver: invalid sort option");
}

fn success(ops: Vec<Op>) -> TxnRequest {
    TxnRequest {
        success: ops.into_iter().map(op).collect(),
        ..TxnRequest::default()
    }
}

fn puts(key: &str) -> Op {
    Op::RequestPut(put(key, "1"))
}

fn deletes(key: &str, end: &str) -> Op {
    Op::RequestDeleteRange(delete(key, end))
}

fn either(then: Vec<Op>, otherwise: Vec<Op>) -> Op {
    let failure = otherwise.into_iter().map(op).collect();
    Op::RequestTxn(TxnRequest {
        failure,
        ..success(then)
    })
}

#[tokio::test]
async fn no_key_is_changed_twice_in_a_transaction() {
    let nest = |op| either(vec![op], Vec::new());
    let duplicates = [
        vec![puts("a"), puts("a")],
        vec![puts("a"), deletes("a", "")],
        vec![deletes("a", "c"), puts("b")],
        vec![puts("a"), nest(puts("a"))],
        vec![nest(puts("a")), nest(puts("a"))],
        vec![deletes("a", "z"), nest(puts("b"))],
        vec![nest(deletes("a", "z")), puts("b")],
        vec![nest(deletes("b", "")), puts("b")],
    ];
    for ops in duplicates {
        let request = success(ops);
        let response = Fixture::new().txn(request.clone()).await;
        assert_eq!(
            rejection(response).1,
            "etcdserver: duplicate key given in txn request",
            "{request:?}"
        );
    }
    let allowed = [
        vec![puts("a"), deletes("b", "c")],
        vec![deletes("a", "c"), deletes("b", "z")],
        vec![either(vec![puts("a")], vec![puts("a")])],
        // As in etcd, an open-ended deletion is not checked for overlap.
        vec![deletes("a", "\0"), puts("b")],
    ];
    for ops in allowed {
        Fixture::new().txn(success(ops)).await.unwrap();
    }
}

#[tokio::test]
async fn nested_transactions_share_the_operation_limit() {
    let many = |count: usize| {
        (0..count)
            .map(|n| puts(&format!("k{n}")))
            .collect::<Vec<_>>()
    };
    Fixture::new()
        .txn(success(many(MAX_TXN_OPS)))
        .await
        .unwrap();
    let mut nested = many(MAX_TXN_OPS - 1);
    nested.push(either(vec![puts("x"), puts("y")], Vec::new()));
    for ops in [many(MAX_TXN_OPS + 1), nested] {
        let response = Fixture::new().txn(success(ops)).await;
        assert_eq!(
            rejection(response).1,
            "etcdserver: too many operations in txn request"
        );
    }
    let empty = TxnRequest {
        success: vec![crate::pb::etcdserverpb::RequestOp::default()],
        ..TxnRequest::default()
    };
    assert_eq!(
        rejection(Fixture::new().txn(empty).await).1,
        "etcdserver: key not found"
    );
}

#[tokio::test]
async fn only_writes_that_free_space_succeed_over_quota() {
    let fixture = Fixture::with_quota(Some(1));
    let no_space = "etcdserver: mvcc: database space exceeded";
    assert_eq!(rejection(fixture.put(put("a", "1")).await).1, no_space);
    assert_eq!(rejection(fixture.grant(0, 10).await).1, no_space);
    assert_eq!(
        rejection(fixture.txn(success(vec![puts("a")])).await).1,
        no_space
    );
    fixture.txn(success(vec![deletes("a", "")])).await.unwrap();
    fixture
        .kv()
        .delete_range(Request::new(delete("a", "")))
        .await
        .unwrap();
    assert!(fixture.node.is_out_of_space());
    fixture.fail_with(ReplicationError::DiskFull {
        free_bytes: 1,
        needed_bytes: 2,
    });
    fixture
        .kv()
        .delete_range(Request::new(delete("a", "")))
        .await
        .unwrap();
}

#[tokio::test]
async fn physical_compaction_waits_for_its_deletions() {
    let fixture = Fixture::new();
    for n in 0..3_000 {
        fixture.put(put(&format!("k{n}"), "1")).await.unwrap();
    }
    let compact = |physical: bool| {
        let revision = fixture.node.view().current_revision() - i64::from(!physical);
        CompactionRequest { revision, physical }
    };
    fixture
        .kv()
        .compact(Request::new(compact(false)))
        .await
        .unwrap();
    assert!(fixture.node.view().is_sweeping());
    fixture
        .kv()
        .compact(Request::new(compact(true)))
        .await
        .unwrap();
    assert!(!fixture.node.view().is_sweeping());
}

#[tokio::test]
async fn streamed_range_matches_the_unary_range() {
    let fixture = Fixture::new();
    for n in 0..50 {
        fixture.put(put(&format!("k{n:02}"), "1")).await.unwrap();
    }
    for limit in [0, 1, 10, 25, 50, 60] {
        let request = RangeRequest {
            limit,
            ..range("k", "l")
        };
        let whole = fixture
            .kv()
            .range(Request::new(request.clone()))
            .await
            .unwrap()
            .into_inner();
        let stream = fixture
            .kv()
            .range_stream(Request::new(request))
            .await
            .unwrap()
            .into_inner();
        let chunks: Vec<_> = stream
            .map(|chunk| chunk.unwrap().range_response.unwrap())
            .collect()
            .await;
        let last = chunks.last().unwrap();
        assert_eq!(
            (last.header, last.more, last.count),
            (whole.header, whole.more, whole.count)
        );
        assert!(
            chunks[..chunks.len() - 1]
                .iter()
                .all(|p| p.header.is_none() && p.count == 0)
        );
        let kvs: Vec<_> = chunks.into_iter().flat_map(|chunk| chunk.kvs).collect();
        assert_eq!(kvs, whole.kvs, "limit {limit}");
    }
}

#[tokio::test]
async fn ignore_value_put_counts_the_current_value_against_limits() {
    let fixture = Fixture::new();
    let keep = |key| PutRequest {
        ignore_value: true,
        ..put(key, "")
    };
    for key in ["a", "b"] {
        fixture.put(put(key, &"v".repeat(1 << 20))).await.unwrap();
        fixture.put(keep(key)).await.unwrap();
    }
    let both = success(vec![Op::RequestPut(keep("a")), Op::RequestPut(keep("b"))]);
    assert_eq!(
        rejection(fixture.txn(both).await).1,
        "etcdserver: request is too large"
    );
    fixture
        .node
        .set_quota(fixture.node.view().retained_bytes() + 10_000);
    assert_eq!(
        rejection(fixture.put(keep("a")).await).0,
        Code::ResourceExhausted
    );
}

#[tokio::test]
async fn scan_limit_applies_across_nested_transactions() {
    let fixture = Fixture::new();
    let square = |side| success(vec![either(vec![deletes("a", "z"); side], vec![]); side]);
    fixture.txn(square(16)).await.unwrap();
    assert!(
        rejection(fixture.txn(square(17)).await)
            .1
            .contains("too many operations")
    );
}
