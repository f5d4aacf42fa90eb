//! Pack and garbage collection.

use std::sync::atomic::Ordering;

use standby_zeo_protocol::{Oid, Tid};
use standby_zeo_transfer::Client;

use crate::harness::{Node, await_waiting, data, record};

const ROOT: Oid = Oid::ROOT;
const FUTURE: f64 = 1e10;

fn object(references: &[u64]) -> Vec<u8> {
    record(
        "app\nObject",
        &references.iter().copied().map(Oid).collect::<Vec<_>>(),
    )
}

/// The root refers to 1. 2 refers to 3, and both are unreachable, like 4.
async fn populate(client: &mut Client) -> Tid {
    let records = [
        object(&[1]),
        object(&[]),
        object(&[3]),
        object(&[2]),
        object(&[1]),
    ];
    let stores: Vec<_> = (0..)
        .zip(&records)
        .map(|(oid, data)| (Oid(oid), Tid::ZERO, &data[..]))
        .collect();
    client.commit(&stores).await.unwrap()
}

async fn existing(client: &mut Client) -> Vec<u64> {
    let mut found = Vec::new();
    for oid in 0..5 {
        found.extend(data(client, Oid(oid)).await.map(|_| oid));
    }
    found
}

#[tokio::test]
async fn a_pack_removes_garbage_and_old_revisions_on_a_full_disk() {
    let node = Node::start();
    let mut client = node.client().await;
    let first = populate(&mut client).await;
    let last = client
        .commit(&[(Oid(1), first, &object(&[0]))])
        .await
        .unwrap();
    node.log.disk_full.store(true, Ordering::SeqCst);
    let refused = client.commit(&[(Oid(1), last, b"more")]).await.unwrap_err();
    assert!(
        refused.to_string().contains("disk is too full"),
        "{refused}"
    );
    client.call("pack", (FUTURE, true)).await.unwrap();
    assert_eq!(existing(&mut client).await, [0, 1]);
    assert_eq!(client.history(Oid(1), 10).await.unwrap(), [last]);
}

#[tokio::test]
async fn a_commit_during_a_pack_saves_the_garbage_that_it_refers_to() {
    let node = Node::start();
    let (mut writer, mut packer) = (node.client().await, node.client().await);
    let first = populate(&mut writer).await;
    let id = writer.begin();
    writer.store(id, (ROOT, first, &object(&[1, 2])));
    writer.vote(id).await.unwrap();
    let pack = packer.request("pack", (FUTURE, true));
    // The pack has found its garbage, and waits for the lock.
    await_waiting(&mut packer, 1).await;
    node.log.hold();
    let finish = writer.request("tpc_finish", (id,));
    writer.flush().await.unwrap();
    node.log.holds(1).await;
    await_waiting(&mut packer, 0).await;
    node.log.release();
    writer.reply(finish).await.unwrap();
    packer.reply(pack).await.unwrap();
    assert_eq!(existing(&mut packer).await, [0, 1, 2, 3]);
}

#[tokio::test]
async fn an_unreadable_record_ends_the_pack_with_nothing_removed() {
    let node = Node::start();
    let mut client = node.client().await;
    let first = populate(&mut client).await;
    client
        .commit(&[(Oid(1), first, b".eencrypted")])
        .await
        .unwrap();
    let error = client.call("pack", (FUTURE, true)).await.unwrap_err();
    assert!(error.to_string().contains("0x0000000000000001"), "{error}");
    assert_eq!(existing(&mut client).await, [0, 1, 2, 3, 4]);
    assert_eq!(node.reader.info().packed, Tid::ZERO);
}
