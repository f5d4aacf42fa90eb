//! Pipelined commits, conflicts, invalidations, and large transactions.

use std::time::Duration;

use standby_zeo::ServerOptions;
use standby_zeo_protocol::{Dict, Oid, Tid, Value};
use standby_zeo_transfer::ClientError;

use crate::harness::{Node, await_waiting, conflict_serials, data, length, until};

const X: Oid = Oid(1);
const Y: Oid = Oid(2);

#[tokio::test]
async fn current_and_older_revisions_of_any_size_are_found_by_their_exact_tid() {
    let node = Node::start();
    let mut client = node.client().await;
    for (oid, size) in [(Oid(1), 10), (Oid(2), 400_000)] {
        let (old, new) = (vec![1; size], vec![2; size]);
        let first = client.commit(&[(oid, Tid::ZERO, &old)]).await.unwrap();
        let second = client.commit(&[(oid, first, &new)]).await.unwrap();
        for (tid, data) in [(first, &old), (second, &new)] {
            let loaded = client.call("loadSerial", (oid, tid)).await.unwrap();
            assert!(loaded.as_bytes().unwrap() == data);
            let loaded = client.load_before(oid, tid.next()).await.unwrap();
            assert!(loaded.unwrap().data == data);
        }
        let later = client.call("loadSerial", (oid, second.next())).await;
        assert!(later.unwrap_err().is("POSKeyError"));
        assert_eq!(client.call("getTid", (oid,)).await.unwrap(), second.into());
        assert_eq!(client.history(oid, 2).await.unwrap(), [second, first]);
    }
}

#[tokio::test]
async fn the_lock_is_free_before_a_commit_is_durable_and_nothing_is_visible_until_then() {
    let node = Node::start();
    let mut first = node.client().await;
    let mut second = node.client().await;
    node.log.hold();
    let mut finishes = Vec::new();
    for (client, oid) in [(&mut first, X), (&mut second, Y)] {
        let id = client.begin();
        client.store(id, (oid, Tid::ZERO, b"new"));
        client.vote(id).await.unwrap();
        finishes.push(client.request("tpc_finish", (id,)));
        assert_eq!(data(client, oid).await, None);
        assert!(!client.has_reply(finishes.last().unwrap()));
    }
    node.log.release();
    let later = second
        .reply(finishes.pop().unwrap())
        .await
        .unwrap()
        .as_tid()
        .unwrap();
    let earlier = first
        .reply(finishes.pop().unwrap())
        .await
        .unwrap()
        .as_tid()
        .unwrap();
    assert!(earlier < later);
    assert_eq!(second.take_invalidations()[0].tid, earlier);
    assert_eq!(first.next_invalidation().await.unwrap().oids, [Y]);
}

#[tokio::test]
async fn a_conflict_with_a_queued_commit_follows_its_invalidation_and_keeps_the_lock() {
    let node = Node::start();
    let mut winner = node.client().await;
    let mut loser = node.client().await;
    let mut third = node.client().await;
    let read = winner.commit(&[(X, Tid::ZERO, b"0")]).await.unwrap();
    node.log.hold();
    let id = winner.begin();
    winner.store(id, (X, read, b"1"));
    winner.vote(id).await.unwrap();
    let finish = winner.request("tpc_finish", (id,));
    winner.flush().await.unwrap();
    node.log.holds(1).await;

    let id = loser.begin();
    loser.store(id, (X, read, b"2"));
    let vote = loser.request("vote", (id,));
    loser.flush().await.unwrap();
    let other = third.begin();
    let other_vote = third.request("vote", (other,));
    while third
        .call("server_status", ())
        .await
        .unwrap()
        .get("waiting")
        != Some(&Value::Int(1))
    {
        tokio::task::yield_now().await;
    }
    node.log.release();
    let committed = winner.reply(finish).await.unwrap().as_tid().unwrap();
    assert_eq!(
        conflict_serials(&loser.reply(vote).await.unwrap()),
        (committed, read)
    );
    assert_eq!(loser.take_invalidations().last().unwrap().tid, committed);

    loser.store(id, (X, committed, b"3"));
    loser.vote(id).await.unwrap();
    let merged = loser.finish(id).await.unwrap();
    third.reply(other_vote).await.unwrap();
    assert!(third.finish(other).await.unwrap() > merged);
    assert_eq!(data(&mut third, X).await.unwrap(), &b"3"[..]);
}

#[tokio::test]
async fn a_commit_published_while_a_vote_waits_is_a_conflict() {
    let node = Node::start();
    let mut holder = node.client().await;
    let mut waiter = node.client().await;
    let read = holder.commit(&[(X, Tid::ZERO, b"0")]).await.unwrap();
    let held = holder.begin();
    holder.store(held, (X, read, b"1"));
    holder.vote(held).await.unwrap();
    let id = waiter.begin();
    waiter.one_way("checkCurrentSerialInTransaction", (X, read, id));
    let vote = waiter.request("vote", (id,));
    await_waiting(&mut waiter, 1).await;
    holder.finish(held).await.unwrap();
    assert!(
        waiter
            .reply(vote)
            .await
            .unwrap_err()
            .is("ReadConflictError")
    );
}

#[tokio::test]
async fn finishing_after_an_unresolved_vote_commits_nothing() {
    let node = Node::start();
    let mut client = node.client().await;
    let stale = client.commit(&[(X, Tid::ZERO, b"0")]).await.unwrap();
    let last = client.commit(&[(X, stale, b"1")]).await.unwrap();
    let id = client.begin();
    client.store(id, (X, stale, b"2"));
    conflict_serials(&client.call("vote", (id,)).await.unwrap());
    assert!(
        client
            .finish(id)
            .await
            .unwrap_err()
            .is("StorageTransactionError")
    );
    assert_eq!(client.last_transaction().await.unwrap(), last);
}

#[tokio::test]
async fn the_server_adds_up_concurrent_changes_of_a_length() {
    let node = Node::start();
    let mut client = node.client().await;
    let read = client.commit(&[(X, Tid::ZERO, &length(10))]).await.unwrap();
    client.commit(&[(X, read, &length(11))]).await.unwrap();
    let id = client.begin();
    client.store(id, (X, read, &length(15)));
    // Pushes the counter's record into the stage.
    client.store(id, (Y, Tid::ZERO, &vec![0; 600_000]));
    assert_eq!(
        client.call("vote", (id,)).await.unwrap(),
        Value::List(vec![X.into()])
    );
    client.finish(id).await.unwrap();
    assert_eq!(data(&mut client, X).await.unwrap(), length(16));
}

#[tokio::test]
async fn large_records_and_blobs_are_staged_and_read_back() {
    let node = Node::start();
    let mut writer = node.client().await;
    let mut reader = node.client().await;
    // Larger than the budget for large messages.
    let large: Vec<u8> = (0..=250).cycle().take(5 << 20).collect();
    let id = writer.begin();
    writer.store(id, (X, Tid::ZERO, &large));
    writer
        .store_blob(id, (Y, Tid::ZERO, b"blob"), &large[..700_000])
        .await
        .unwrap();
    writer
        .store_blob(id, (Oid(3), Tid::ZERO, b"blob"), &b""[..])
        .await
        .unwrap();
    writer.vote(id).await.unwrap();
    let tid = writer.finish(id).await.unwrap();

    let (first, second) = tokio::join!(data(&mut writer, X), data(&mut reader, X));
    assert!(first.unwrap() == large && second.unwrap() == large);
    let mut content = Vec::new();
    reader.load_blob(Y, tid, &mut content).await.unwrap();
    assert!(content == large[..700_000]);
    assert_eq!(
        reader.load_blob(Oid(3), tid, &mut content).await.unwrap(),
        0
    );
    assert!(
        reader
            .load_blob(X, tid, &mut content)
            .await
            .unwrap_err()
            .is("POSKeyError")
    );
}

#[tokio::test]
async fn a_disconnect_drops_the_stages_and_releases_the_lock() {
    let node = Node::start();
    let mut client = node.client().await;
    let id = client.begin();
    client.store(id, (X, Tid::ZERO, &vec![0; 600_000]));
    client
        .store_blob(id, (Y, Tid::ZERO, b"blob"), &b"content"[..])
        .await
        .unwrap();
    client.vote(id).await.unwrap();
    assert_eq!(node.staged_files(), 2);
    drop(client);
    node.client()
        .await
        .commit(&[(X, Tid::ZERO, b"other")])
        .await
        .unwrap();
    until(|| node.staged_files() == 0).await;
}

#[tokio::test]
async fn a_client_that_does_not_finish_in_time_is_disconnected() {
    let node = Node::with(ServerOptions {
        transaction_timeout: Duration::from_millis(300),
        ..ServerOptions::default()
    });
    let mut slow = node.client().await;
    let mut next = node.client().await;
    let id = slow.begin();
    slow.store(id, (X, Tid::ZERO, b"slow"));
    slow.vote(id).await.unwrap();
    let other = next.begin();
    next.vote(other).await.unwrap();
    assert!(matches!(
        slow.finish(id).await,
        Err(ClientError::Closed | ClientError::Io(_))
    ));
    assert_eq!(node.reader.last_tid(), Tid::ZERO);
}

#[tokio::test]
async fn a_pipelined_copy_stops_at_the_first_refused_transaction() {
    let node = Node::start();
    let mut client = node.client().await;
    let mut finishes = Vec::new();
    for tid in (1..=100).chain([50, 101]).map(Tid) {
        client.one_way("tpc_begin", (1_i64, "", "", Dict(&[]), tid, " "));
        client.one_way("restorea", (X, tid, &b"data"[..], Value::None, 1_i64));
        drop(client.request("vote", (1_i64,)));
        finishes.push(client.request("tpc_finish", (1_i64,)));
    }
    let mut committed = Vec::new();
    for finish in finishes {
        committed.extend(client.reply(finish).await.ok().and_then(|tid| tid.as_tid()));
    }
    assert_eq!(committed, (1..=100).map(Tid).collect::<Vec<_>>());
    let info = node.reader.info();
    assert_eq!((info.last, info.objects), (Tid(100), 1));
}

#[test]
fn the_manual_lists_every_metric() {
    let manual = include_str!("../../../../docs/monitoring.md");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let families = runtime.block_on(async { Node::start().registry.gather() });
    assert!(!families.is_empty());
    for family in families {
        assert!(
            manual.contains(&format!("`{}`", family.name())),
            "{}",
            family.name()
        );
    }
}
