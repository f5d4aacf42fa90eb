//! Terms, the read-only port, step-downs and forced promotions.

use standby_interface::Role;
use standby_zeo::Access;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::{Client, ClientError};

use crate::harness::{Node, await_waiting, data};

const X: Oid = Oid(1);

async fn assert_closes(client: &mut Client) {
    let error = loop {
        if let Err(error) = client.next_invalidation().await {
            break error;
        }
    };
    assert!(matches!(error, ClientError::Closed), "{error}");
}

#[tokio::test]
async fn the_read_only_port_never_writes_and_keeps_its_clients_through_role_changes() {
    let node = Node::start();
    assert!(
        node.connect(Access::ReadOnly, false)
            .await
            .err()
            .unwrap()
            .is("ReadOnlyError")
    );
    let mut reader = node.connect(Access::ReadOnly, true).await.unwrap();
    let mut writer = node.client().await;
    assert!(reader.new_oids(1).await.unwrap_err().is("ReadOnlyError"));
    assert!(
        reader
            .call("pack", (1e10, true))
            .await
            .unwrap_err()
            .is("ReadOnlyError")
    );
    let used = writer.new_oids(100).await.unwrap();

    node.log.set_role(Role::Follower);
    assert_closes(&mut writer).await;
    assert_eq!(reader.last_transaction().await.unwrap(), Tid::ZERO);
    node.log.set_role(Role::Primary);
    let mut writer = node.client().await;
    assert!(writer.new_oids(1).await.unwrap()[0] > used[99]);
    let tid = writer.commit(&[(X, Tid::ZERO, b"new")]).await.unwrap();
    assert_eq!(reader.next_invalidation().await.unwrap().tid, tid);
    assert_eq!(data(&mut reader, X).await.unwrap(), &b"new"[..]);
}

#[tokio::test]
async fn a_quiesce_lets_the_holder_finish_and_starts_no_other_vote() {
    let node = Node::start();
    let mut holder = node.client().await;
    let mut waiter = node.client().await;
    let held = holder.begin();
    let waiting = waiter.begin();
    holder.vote(held).await.unwrap();
    let vote = waiter.request("vote", (waiting,));
    await_waiting(&mut waiter, 1).await;
    let ((), finished) = tokio::join!(biased; node.server.quiesce(), holder.finish(held));
    node.log.set_role(Role::SteppedDown);
    assert_eq!(node.reader.last_tid(), finished.unwrap());
    assert!(matches!(waiter.reply(vote).await, Err(ClientError::Closed)));
}

#[tokio::test]
async fn a_primary_that_cannot_confirm_its_role_closes_its_read_write_clients() {
    let node = Node::start();
    let mut client = node.client().await;
    node.cut_off();
    assert_closes(&mut client).await;
}

#[tokio::test]
async fn after_a_forced_promotion_only_caches_of_surviving_transactions_are_kept() {
    let node = Node::start();
    let mut client = node.client().await;
    let first = client.commit(&[(X, Tid::ZERO, b"1")]).await.unwrap();
    let survivor = client.commit(&[(X, first, b"2")]).await.unwrap();
    node.log.force_promotion();
    assert_closes(&mut client).await;

    let mut client = node.client().await;
    let last = client.last_transaction().await.unwrap();
    assert!(last > survivor);
    let changes = |oids: &[Oid]| {
        Value::Tuple(vec![
            last.into(),
            Value::List(oids.iter().map(|oid| (*oid).into()).collect()),
        ])
    };
    for (cached, expected) in [
        (first, changes(&[X])),
        (first.next(), changes(&[X])),
        (survivor, changes(&[])),
        (survivor.next(), Value::None),
        (Tid(survivor.0 + 2), Value::None),
    ] {
        assert_eq!(
            client.call("getInvalidations", (cached,)).await.unwrap(),
            expected,
            "{cached}"
        );
    }
}
