//! Tests of a node with a memory limit.

use standby_interface::Limit;
use standby_interface::limits::MEMORY_MIN_BYTES;

use super::*;
use crate::error::EtcdError;

/// The index's share of the smallest limit.
const SHARE_BYTES: u64 = 32 << 20;
/// Long keys fill it quickly.
const KEY_BYTES: usize = 256 << 10;

fn limited() -> Fixture {
    Fixture::on(Machine::within(MEMORY_MIN_BYTES), None)
}

fn state_bytes(fixture: &Fixture) -> u64 {
    fixture.node.view().memory().state_bytes()
}

async fn full() -> Fixture {
    let fixture = limited();
    for n in 0..1_000 {
        let key = format!("{n}{}", "k".repeat(KEY_BYTES));
        if let Err(status) = fixture.put(put(&key, "v")).await {
            assert_eq!(status.message(), EtcdError::NoSpace.to_string());
            return fixture;
        }
    }
    panic!("the memory limit was never reached");
}

#[tokio::test]
async fn growth_is_refused_once_the_index_fills_its_share() {
    let fixture = full().await;
    let overshoot = state_bytes(&fixture) - SHARE_BYTES;
    assert!(overshoot < 2 * KEY_BYTES as u64, "{overshoot}");
    assert!(fixture.node.is_out_of_space() && !fixture.node.exceeds_quota(1));
    assert_eq!(
        rejection(fixture.grant(1, 5).await).0,
        Code::ResourceExhausted
    );
    let read = fixture.kv().range(Request::new(range("1", "2"))).await;
    assert!(read.unwrap().into_inner().count > 0);
}

#[tokio::test]
async fn deleting_everything_and_compacting_at_that_revision_frees_the_memory() {
    let fixture = full().await;
    let everything = Request::new(delete("\0", "\0"));
    fixture.kv().delete_range(everything).await.unwrap();
    assert!(fixture.node.is_out_of_space());
    let revision = fixture.node.view().current_revision();
    let physical = true;
    let compaction = Request::new(CompactionRequest { revision, physical });
    fixture.kv().compact(compaction).await.unwrap();
    fixture.put(put("a", "1")).await.unwrap();
    assert!(state_bytes(&fixture) > SHARE_BYTES, "the deletions remain");
    fixture.node.tick_leases().await;
    assert!(state_bytes(&fixture) < 1_000);
    assert_eq!(fixture.node.view().compacted_revision(), revision + 1);
}

#[tokio::test]
async fn range_beyond_the_free_memory_is_refused_and_can_be_read_in_pages() {
    let fixture = limited();
    let value = "v".repeat(1 << 20);
    for n in 0..45 {
        fixture.put(put(&n.to_string(), &value)).await.unwrap();
    }
    let read = async |limit| {
        let request = RangeRequest {
            limit,
            ..range("\0", "\0")
        };
        fixture.kv().range(Request::new(request)).await
    };
    let (code, text) = rejection(read(0).await.map(drop));
    assert_eq!(code, Code::ResourceExhausted);
    assert!(text.contains("with a limit"), "{text}");
    assert_eq!(read(30).await.unwrap().into_inner().kvs.len(), 30);
}

#[tokio::test]
async fn the_keys_of_a_lease_are_refused_beyond_the_free_memory() {
    // Under the smallest limit, the reserve holds all the keys that a lease can have.
    let fixture = Fixture::on(Machine::within(2 * MEMORY_MIN_BYTES), None);
    fixture.grant(7, 3_600).await.unwrap();
    for n in 0..240 {
        let key = format!("{n}{}", "k".repeat(KEY_BYTES));
        let request = PutRequest {
            lease: 7,
            ..put(&key, "")
        };
        fixture.put(request).await.unwrap();
    }
    fixture.node.tick_leases().await;
    let read = async |keys| {
        let request = Request::new(LeaseTimeToLiveRequest { id: 7, keys });
        fixture.lease().lease_time_to_live(request).await
    };
    let refused = read(true).await.map(drop);
    assert_eq!(rejection(refused).0, Code::ResourceExhausted);
    assert_eq!(read(false).await.unwrap().into_inner().granted_ttl, 3_600);
}

#[test]
fn large_writes_in_flight_are_bounded_and_do_not_lock_out_small_ones() {
    let node = limited().node;
    let extensions = http::Extensions::new();
    let admit = |bytes| {
        futures::FutureExt::now_or_never(node.admit(&extensions, None, bytes, Vec::new)).unwrap()
    };
    node.view().memory().record_sample(64 << 20);
    let alone = admit(30 << 20).unwrap();
    assert_eq!(
        admit(1 << 20).unwrap_err(),
        EtcdError::TooManyRequests(Limit::RequestMemory)
    );
    admit(1 << 10).unwrap();
    drop(alone);
    admit(1 << 20).unwrap();
}

#[tokio::test]
async fn a_write_that_would_return_too_much_is_refused_without_effect() {
    let fixture = limited();
    let value = "v".repeat(1 << 20);
    for n in 0..25 {
        fixture.put(put(&n.to_string(), &value)).await.unwrap();
    }
    let mut deletion = delete("0", "a");
    deletion.prev_kv = true;
    let refused = fixture
        .kv()
        .delete_range(Request::new(deletion.clone()))
        .await;
    assert_eq!(rejection(refused.map(drop)).0, Code::ResourceExhausted);
    let txn = |success, failure| TxnRequest {
        compare: Vec::new(),
        success,
        failure,
    };
    let deleting = vec![op(Op::RequestDeleteRange(deletion.clone()))];
    let nested = vec![op(Op::RequestTxn(txn(deleting.clone(), Vec::new())))];
    let refused = fixture
        .kv()
        .txn(Request::new(txn(nested, Vec::new())))
        .await;
    assert_eq!(rejection(refused.map(drop)).0, Code::ResourceExhausted);
    let other_branch = Request::new(txn(Vec::new(), deleting));
    fixture.kv().txn(other_branch).await.unwrap();
    deletion.range_end = bytes("2");
    let part = fixture.kv().delete_range(Request::new(deletion)).await;
    assert_eq!(part.unwrap().into_inner().prev_kvs.len(), 12);
}
