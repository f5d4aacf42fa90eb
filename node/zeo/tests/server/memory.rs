//! The memory that clients share. The harness has 8 MiB for replies.

use std::time::Duration;

use standby_interface::limits::{ABORT_AFTER, RELEASE_AFTER};
use standby_zeo::ServerOptions;
use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::Client;
use standby_zeo_transfer::client::{Pending, Revision};

use crate::harness::{Node, data};

const X: Oid = Oid(1);

async fn store_large(client: &mut Client) -> Vec<u8> {
    let large: Vec<u8> = (0..=250).cycle().take(3 << 20).collect();
    client.commit(&[(X, Tid::ZERO, &large)]).await.unwrap();
    large
}

/// A client that has asked for `X`, and does not read.
async fn stall(node: &Node) -> (Client, Pending) {
    let mut client = node.client().await;
    let request = client.request("loadBefore", (X, Tid::MAX));
    client.flush().await.unwrap();
    (client, request)
}

/// The numbers of aborted and of released replies.
fn evictions(node: &Node) -> Vec<f64> {
    let families = node.registry.gather();
    let evictions = families
        .iter()
        .find(|family| family.name().contains("evictions"));
    let counts = evictions.unwrap().get_metric().iter();
    counts
        .map(|metric| metric.get_counter().get_value())
        .collect()
}

#[tokio::test]
async fn stalled_loads_make_way_and_continue_later() {
    let node = Node::start();
    let mut client = node.client().await;
    let large = store_large(&mut client).await;
    let mut stalled = Vec::new();
    for _ in 0..4 {
        stalled.push(stall(&node).await);
    }
    // Two replies fit. A load can overtake stalled ones that the server has not read yet; the first
    // load after all four has displaced three of them.
    let displace = async {
        while evictions(&node)[1] < 3.0 {
            assert!(data(&mut client, X).await.unwrap() == large);
        }
    };
    let displaced = tokio::time::timeout(Duration::from_mins(1), displace).await;
    let counts = evictions(&node);
    assert!(displaced.is_ok() && counts[0] < 1.0, "{counts:?}");
    for (mut client, request) in stalled {
        let reply = client.reply(request).await.unwrap();
        assert!(Revision::from_reply(&reply).unwrap().unwrap().data == large);
    }
}

#[tokio::test]
async fn paused_batches_leave_room_for_a_large_reply() {
    let node = Node::start();
    let mut client = node.client().await;
    let large = store_large(&mut client).await;
    let small = vec![7; 240_000];
    client.commit(&[(Oid(2), Tid::ZERO, &small)]).await.unwrap();
    let mut paused = Vec::new();
    for _ in 0..30 {
        let mut other = node.client().await;
        let request = other.request("loadBefore", (Oid(2), Tid::MAX));
        other.flush().await.unwrap();
        paused.push((other, request));
    }
    assert!(data(&mut client, X).await.unwrap() == large);
    for (mut other, request) in paused {
        let reply = other.reply(request).await.unwrap();
        assert!(Revision::from_reply(&reply).unwrap().unwrap().data == small);
    }
}

#[tokio::test]
async fn a_long_pause_costs_no_batch_while_large_replies_wait_for_each_other() {
    let node = Node::start();
    let mut client = node.client().await;
    let large = store_large(&mut client).await;
    let small = vec![7; 240_000];
    client.commit(&[(Oid(2), Tid::ZERO, &small)]).await.unwrap();
    let request = client.request("loadBefore", (Oid(2), Tid::MAX));
    client.flush().await.unwrap();
    tokio::time::sleep(ABORT_AFTER + RELEASE_AFTER).await;
    // The second lacks memory until the first has fallen behind.
    let _stalled = [stall(&node).await, stall(&node).await];
    assert!(data(&mut node.client().await, X).await.unwrap() == large);
    let reply = client.reply(request).await.unwrap();
    assert!(Revision::from_reply(&reply).unwrap().unwrap().data == small);
}

#[tokio::test]
async fn transactions_without_buffers_are_staged_in_small_pieces() {
    let node = Node::start();
    let content: Vec<u8> = (0..=250).cycle().take(300_000).collect();
    let mut open = Vec::new();
    // Four have buffers.
    for first in (0..6).map(|batch| 100 * batch) {
        let mut client = node.client().await;
        let id = client.begin();
        for (oid, record) in (first..).zip(content.chunks(10_000)) {
            client.store(id, (Oid(oid), Tid::ZERO, record));
        }
        let blob = (Oid(first + 99), Tid::ZERO, &b"blob"[..]);
        client.store_blob(id, blob, &*content).await.unwrap();
        client.last_transaction().await.unwrap();
        open.push((client, id, first));
    }
    for (mut client, id, first) in open {
        client.vote(id).await.unwrap();
        let tid = client.finish(id).await.unwrap();
        let mut blob = Vec::new();
        for (oid, record) in (first..).zip(content.chunks(10_000)) {
            assert!(data(&mut client, Oid(oid)).await.unwrap() == record);
        }
        let loaded = client.load_blob(Oid(first + 99), tid, &mut blob).await;
        assert!(loaded.is_ok() && blob == content);
    }
}

#[tokio::test]
async fn too_many_objects_are_a_conflict_unless_they_never_fit() {
    let node = Node::start();
    let begin = async |objects: u64| {
        let mut client = node.client().await;
        let id = client.begin();
        for oid in 0..objects {
            client.store(id, (Oid(oid), Tid::ZERO, b""));
        }
        client.last_transaction().await.unwrap();
        (client, id)
    };
    // About 280,000 fit.
    let (mut alone, id) = begin(290_000).await;
    let error = alone.vote(id).await.unwrap_err();
    assert!(error.to_string().contains("memory limit"), "{error}");
    let _other = begin(270_000).await;
    let (mut ordinary, id) = begin(20_000).await;
    ordinary.vote(id).await.unwrap();
    let (mut second, id) = begin(40_000).await;
    assert!(second.vote(id).await.unwrap_err().is("ConflictError"));
}

#[tokio::test]
async fn only_the_client_that_is_behind_with_invalidations_is_disconnected() {
    // 100 commits fit.
    let node = Node::within(ServerOptions::default(), Some(4_800));
    let mut writer = node.client().await;
    let mut observer = node.client().await;
    store_large(&mut writer).await;
    observer.next_invalidation().await.unwrap();
    let (mut stalled, request) = stall(&node).await;
    for oid in 2..200 {
        let tid = writer.commit(&[(Oid(oid), Tid::ZERO, b"")]).await.unwrap();
        assert_eq!(observer.next_invalidation().await.unwrap().tid, tid);
    }
    assert!(stalled.reply(request).await.unwrap_err().is_disconnect());
}

#[tokio::test]
async fn abandoned_transaction_iterators_leave_room_for_others() {
    let node = Node::start();
    let mut client = node.client().await;
    for oid in 1..=4 {
        client.commit(&[(Oid(oid), Tid::ZERO, b"x")]).await.unwrap();
    }
    for _ in 0..100 {
        let id = client.call("iterator_start", ()).await.unwrap();
        for _ in 0..2 {
            let transaction = client.call("iterator_next", (&id,)).await.unwrap();
            assert!(transaction.as_slice().is_some());
        }
    }
}
