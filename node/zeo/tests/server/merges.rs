//! Conflicts on BTrees that the server merges.

use std::sync::atomic::Ordering;

use standby_zeo::ServerOptions;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::Client;

use crate::harness::{Node, await_waiting, conflict_serials, data, length};

const X: Oid = Oid(1);
const Y: Oid = Oid(2);

fn set(keys: impl IntoIterator<Item = u16>) -> Vec<u8> {
    let mut record = b"cBTrees.IIBTree\nIISet\n.((".to_vec();
    for key in keys {
        record.push(b'M');
        record.extend(key.to_le_bytes());
    }
    record.extend(b"tt.");
    record
}

/// The counts of merged and of declined conflicts.
fn counts(node: &Node) -> [String; 2] {
    let families = node.registry.gather();
    ["btrees_merged", "btrees_declined"].map(|name| {
        let family = families
            .iter()
            .find(|family| family.name().contains(name))
            .unwrap();
        family.get_metric()[0].get_counter().get_value().to_string()
    })
}

async fn write(client: &mut Client, oids: &[Oid], read: Tid, record: &[u8]) -> Tid {
    let stores: Vec<_> = oids.iter().map(|oid| (*oid, read, record)).collect();
    client.commit(&stores).await.unwrap()
}

#[tokio::test]
async fn the_client_gets_only_the_declined_conflict_and_reloads_the_merged_object() {
    let node = Node::start();
    let mut client = node.client().await;
    let read = write(&mut client, &[X, Y], Tid::ZERO, &set([1])).await;
    let committed = write(&mut client, &[X, Y], read, &set([1, 2])).await;
    let id = client.begin();
    client.store(id, (X, read, &set([1, 3])));
    client.store(id, (Y, read, &set([1, 2])));
    let reply = client.call("vote", (id,)).await.unwrap();
    assert_eq!(conflict_serials(&reply), (committed, read));
    client.store(id, (Y, committed, &set([1, 2, 4])));
    let reply = client.call("vote", (id,)).await.unwrap();
    assert_eq!(reply, Value::List(vec![X.into()]));
    client.finish(id).await.unwrap();
    assert_eq!(data(&mut client, X).await.unwrap(), set([1, 2, 3]));
    assert_eq!(data(&mut client, Y).await.unwrap(), set([1, 2, 4]));
    assert_eq!(counts(&node), ["1", "1"]);
}

#[tokio::test]
async fn the_setting_leaves_btrees_to_the_client_but_not_counters() {
    let node = Node::with(ServerOptions {
        merge_btrees: false,
        ..ServerOptions::default()
    });
    let mut client = node.client().await;
    let stores = [(X, Tid::ZERO, &set([1])[..]), (Y, Tid::ZERO, &length(1))];
    let read = client.commit(&stores).await.unwrap();
    let stores = [(X, read, &set([1, 2])[..]), (Y, read, &length(2))];
    client.commit(&stores).await.unwrap();
    let id = client.begin();
    client.store(id, (X, read, &set([1, 3])));
    client.store(id, (Y, read, &length(2)));
    let reply = client.call("vote", (id,)).await.unwrap();
    conflict_serials(&reply);
    assert_eq!(reply.as_slice().unwrap()[0].get("oid"), Some(&X.into()));
    assert_eq!(counts(&node), ["0", "0"]);
}

#[tokio::test]
async fn a_large_transaction_merges_without_the_lock_and_then_only_what_changed_meanwhile() {
    let node = Node::start();
    let mut editor = node.client().await;
    let mut indexer = node.client().await;
    // Several batches, some of them staged.
    let oids: Vec<_> = (1..=1_500).map(Oid).collect();
    let with = |more: &[u16]| set((0..60).chain(more.iter().copied()));
    let read = write(&mut editor, &oids, Tid::ZERO, &with(&[])).await;
    let edited = write(&mut editor, &oids, read, &with(&[100])).await;
    let held = editor.begin();
    editor.store(held, (X, edited, &with(&[100, 101])));
    editor.vote(held).await.unwrap();

    let id = indexer.begin();
    for oid in &oids {
        let key = if *oid == Y { 100 } else { 200 };
        indexer.store(id, (*oid, read, &with(&[key])));
    }
    let vote = indexer.request("vote", (id,));
    await_waiting(&mut indexer, 1).await;
    assert_eq!(counts(&node), ["1499", "1"]);
    editor.finish(held).await.unwrap();
    let reply = indexer.reply(vote).await.unwrap();
    assert_eq!(conflict_serials(&reply), (edited, read));
    assert_eq!(counts(&node), ["1500", "1"]);

    indexer.store(id, (Y, edited, &with(&[100, 200])));
    let reload = indexer.call("vote", (id,)).await.unwrap();
    assert_eq!(reload.as_slice().unwrap().len(), 1_499);
    indexer.finish(id).await.unwrap();
    assert_eq!(data(&mut indexer, X).await.unwrap(), with(&[100, 101, 200]));
    for oid in &oids[1..] {
        assert_eq!(data(&mut indexer, *oid).await.unwrap(), with(&[100, 200]));
    }
}

#[tokio::test]
async fn a_merge_that_does_not_fit_the_memory_budget_is_left_to_the_client() {
    let node = Node::start();
    let mut client = node.client().await;
    let read = write(&mut client, &[X], Tid::ZERO, &set(0..30_000)).await;
    let committed = write(&mut client, &[X], read, &set(0..30_001)).await;
    let id = client.begin();
    client.store(id, (X, read, &set(0..29_999)));
    let reply = client.call("vote", (id,)).await.unwrap();
    assert_eq!(conflict_serials(&reply), (committed, read));
}

#[tokio::test]
async fn the_vote_claims_disk_space_for_the_merged_records() {
    let node = Node::start();
    let mut client = node.client().await;
    let read = write(&mut client, &[X], Tid::ZERO, &set([0])).await;
    write(&mut client, &[X], read, &set(0..5_000)).await;
    node.log.free_bytes.store(10_000, Ordering::SeqCst);
    let stores = [(X, read, &set([0, 9_999])[..])];
    let error = client.commit(&stores).await.unwrap_err();
    assert!(error.to_string().contains("too full"), "{error}");
}
