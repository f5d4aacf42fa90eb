//! Votes reserve the disk space that their commits take.

use std::sync::atomic::Ordering;

use standby_zeo_protocol::{Oid, Tid};

use crate::harness::Node;

#[tokio::test]
async fn two_votes_are_not_promised_the_same_space() {
    let node = Node::start();
    let record = vec![0; 600_000];
    node.log.free_bytes.store(1_000_000, Ordering::SeqCst);
    let mut first = node.client().await;
    let mut second = node.client().await;
    let id = first.begin();
    first.store(id, (Oid(1), Tid::ZERO, &record));
    first.vote(id).await.unwrap();
    let stores = [(Oid(2), Tid::ZERO, &record[..])];
    let error = second.commit(&stores).await.unwrap_err();
    assert!(error.to_string().contains("too full"), "{error}");
    first.abort(id).await.unwrap();
    second.commit(&stores).await.unwrap();
}

#[tokio::test]
async fn a_vote_counts_the_directories_of_its_blobs() {
    let node = Node::start();
    node.log.free_bytes.store(400_000, Ordering::SeqCst);
    let mut client = node.client().await;
    // Object IDs that differ in their first byte share no directory.
    for (shift, fits) in [(56, false), (0, true)] {
        let id = client.begin();
        for oid in 1..=20 {
            let store = (Oid(oid << shift), Tid::ZERO, &b"record"[..]);
            client.store_blob(id, store, &b""[..]).await.unwrap();
        }
        assert_eq!(client.vote(id).await.is_ok(), fits);
    }
}
