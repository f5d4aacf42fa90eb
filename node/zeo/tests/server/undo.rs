//! Undo, with and without merges by the client.

use base64::Engine as _;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::Client;
use standby_zeo_transfer::client::TransactionId;
use standby_zeo_transfer::history::{History, Item};

use crate::harness::{Node, conflict_serials, data, record};
use crate::pack::{FUTURE, object};

const X: Oid = Oid(1);

fn begin_undo(client: &mut Client, tids: &[Tid]) -> TransactionId {
    let id = client.begin();
    for tid in tids {
        let undo_id = base64::engine::general_purpose::STANDARD.encode(tid.to_bytes());
        client.one_way("undoa", (undo_id.as_bytes(), id));
    }
    id
}

/// Commits four different states of `X`.
async fn revisions(client: &mut Client, class: &str) -> Vec<(Tid, Vec<u8>)> {
    let mut revisions = Vec::new();
    let mut serial = Tid::ZERO;
    for state in 0..4 {
        let data = record(class, &[Oid(state)]);
        serial = client.commit(&[(X, serial, &data)]).await.unwrap();
        revisions.push((serial, data));
    }
    revisions
}

#[tokio::test]
async fn undoing_a_blob_change_restores_its_content() {
    let node = Node::start();
    let mut client = node.client().await;
    let mut serial = Tid::ZERO;
    for content in [b"old", b"new"] {
        let id = client.begin();
        client
            .store_blob(id, (X, serial, b"blob"), &content[..])
            .await
            .unwrap();
        client.vote(id).await.unwrap();
        serial = client.finish(id).await.unwrap();
    }
    let id = begin_undo(&mut client, &[serial]);
    assert_eq!(
        client.call("vote", (id,)).await.unwrap(),
        Value::List(vec![X.into()])
    );
    let tid = client.finish(id).await.unwrap();
    let mut content = Vec::new();
    client.load_blob(X, tid, &mut content).await.unwrap();
    assert_eq!(content, b"old");
}

#[tokio::test]
async fn a_second_undo_of_an_object_merges_with_the_result_of_the_first() {
    let node = Node::start();
    let mut client = node.client().await;
    let history = revisions(&mut client, "app\nCounter").await;
    let id = begin_undo(&mut client, &[history[2].0, history[1].0]);
    let serials = conflict_serials(&client.call("vote", (id,)).await.unwrap());
    assert_eq!(serials, (history[3].0, history[2].0));
    client.store(id, (X, serials.0, b"first merge"));

    let (pending, read) = conflict_serials(&client.call("vote", (id,)).await.unwrap());
    assert_eq!(read, history[1].0);
    let loaded = client.call("loadSerial", (X, pending)).await.unwrap();
    assert_eq!(loaded.as_bytes().unwrap(), &b"first merge"[..]);
    client.store(id, (X, pending, b"second merge"));
    client.vote(id).await.unwrap();
    client.finish(id).await.unwrap();
    assert_eq!(data(&mut client, X).await.unwrap(), &b"second merge"[..]);
}

#[tokio::test]
async fn an_impossible_undo_raises_an_undo_error() {
    let node = Node::start();
    let mut client = node.client().await;
    let history = revisions(&mut client, "persistent.mapping\nPersistentMapping").await;
    for tid in [history[0].0, history[2].0, Tid(12345)] {
        let id = begin_undo(&mut client, &[tid]);
        assert!(
            client.vote(id).await.unwrap_err().is("MultipleUndoErrors"),
            "{tid}"
        );
    }
    assert_eq!(data(&mut client, X).await.unwrap(), history[3].1);
}

#[tokio::test]
async fn an_undo_does_not_wait_for_the_memory_of_its_own_vote() {
    let node = Node::start();
    let mut client = node.client().await;
    let revisions = revisions(&mut client, "app\nPage").await;
    let id = client.begin();
    let undo_id = base64::engine::general_purpose::STANDARD.encode(revisions[3].0.to_bytes());
    client.one_way("undoa", (undo_id.as_bytes(), id));
    let padding = Value::Bytes(vec![0; 2 << 20].into());
    let voted = client.call("vote", (id, padding)).await.unwrap();
    assert_eq!(voted, Value::List(vec![X.into()]));
}

/// The transaction whose data the last record of `tid` repeats, according to the iterator.
async fn repeated_by(client: &mut Client, tid: Tid) -> Option<Tid> {
    let mut history = History::open(client, tid, tid).await.unwrap();
    let mut last = None;
    while let Some(item) = history.next(client).await.unwrap() {
        if let Item::Record(record) = item {
            last = Some(record);
        }
    }
    last.unwrap().data_txn
}

#[tokio::test]
async fn the_iterator_names_the_revision_of_an_undo_only_until_it_is_packed() {
    let node = Node::start();
    let mut client = node.client().await;
    let (right, wrong) = (object(&[]), object(&[0]));
    let first = client.commit(&[(Oid::ROOT, Tid::ZERO, &right)]).await;
    let first = first.unwrap();
    let edit = client.commit(&[(Oid::ROOT, first, &wrong)]).await.unwrap();
    let id = begin_undo(&mut client, &[edit]);
    client.call("vote", (id,)).await.unwrap();
    let undo = client.finish(id).await.unwrap();
    assert_eq!(repeated_by(&mut client, undo).await, Some(first));
    client.call("pack", (FUTURE, true)).await.unwrap();
    assert_eq!(repeated_by(&mut client, undo).await, None);
}
