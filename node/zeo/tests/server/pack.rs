//! Pack and garbage collection.

use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_interface::Role;
use standby_zeo::ServerOptions;
use standby_zeo_protocol::{Oid, Tid, Value};
use standby_zeo_transfer::{Client, PackOptions, end_import, pack};

use crate::harness::{Node, await_waiting, data, record, until};

const ROOT: Oid = Oid::ROOT;
pub const FUTURE: f64 = 1e10;

pub fn object(references: &[u64]) -> Vec<u8> {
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
    let mut writer = node.client().await;
    let mut packer = node.client().await;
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

fn everything() -> PackOptions {
    PackOptions {
        days: Some(0),
        ..PackOptions::default()
    }
}

#[tokio::test]
async fn a_dangling_reference_fails_the_pack_until_the_object_is_restored() {
    let node = Node::start();
    let mut client = node.client().await;
    let first = populate(&mut client).await;
    let last = client
        .commit(&[(Oid(1), first, &object(&[9]))])
        .await
        .unwrap();
    let cause = format!(
        "object {} in transaction {last} refers to object {}",
        Oid(1),
        Oid(9)
    );
    // The referrer's revision is before the first pack time, and after the second.
    for time in [FUTURE, first.to_unix().midpoint(last.to_unix())] {
        let error = client.call("pack", (time, true)).await.unwrap_err();
        assert!(error.to_string().contains(&cause), "{error}");
    }
    assert!(node.server.status().pack_failure.unwrap().contains(&cause));
    assert_eq!(node.reader.info().packed, Tid::ZERO);

    client
        .commit(&[(Oid(9), Tid::ZERO, &object(&[2]))])
        .await
        .unwrap();
    client.call("pack", (FUTURE, true)).await.unwrap();
    assert_eq!(existing(&mut client).await, [0, 1, 2, 3]);
    assert_eq!(node.server.status().pack_failure, None);
}

/// Links object 1 to a new page 7, which refers to `targets`, and deletes the page again. Returns a
/// pack time before that, and the serial of object 1.
async fn add_and_delete_page(client: &mut Client, targets: &[u64]) -> (f64, Tid) {
    let first = populate(client).await;
    let link = object(&[7]);
    let page = object(targets);
    let stores = [(Oid(1), first, &link[..]), (Oid(7), Tid::ZERO, &page)];
    let added = client.commit(&stores).await.unwrap();
    let deleted = client.commit(&[(Oid(1), added, &object(&[]))]).await;
    (first.to_unix().midpoint(added.to_unix()), deleted.unwrap())
}

#[tokio::test]
async fn a_dangling_reference_in_deleted_content_does_not_fail_the_pack() {
    // The page refers to the missing object itself, or through a revision from before the pack time.
    for target in [9, 8] {
        let node = Node::start();
        let mut client = node.client().await;
        let old = [(Oid(8), Tid::ZERO, &object(&[9])[..])];
        client.commit(&old).await.unwrap();
        let (time, _) = add_and_delete_page(&mut client, &[target, 2]).await;
        client.call("pack", (time, true)).await.unwrap();
        assert_eq!(existing(&mut client).await, [0, 1, 2, 3]);
    }
}

#[tokio::test]
async fn a_dangling_reference_that_becomes_reachable_during_the_pack_fails_it() {
    let node = Node::start();
    let mut writer = node.client().await;
    let mut packer = node.client().await;
    let (time, serial) = add_and_delete_page(&mut writer, &[9]).await;
    let id = writer.begin();
    writer.store(id, (Oid(1), serial, &object(&[7])));
    writer.vote(id).await.unwrap();
    let running = packer.request("pack", (time, true));
    await_waiting(&mut packer, 1).await;
    writer.finish(id).await.unwrap();
    let error = packer.reply(running).await.unwrap_err().to_string();
    assert!(error.contains(&format!("object {} in", Oid(7))), "{error}");
    assert_eq!(existing(&mut packer).await, [0, 1, 2, 3, 4]);
}

#[tokio::test]
async fn deleting_a_reachable_object_makes_nothing_else_garbage() {
    for deleted in [ROOT, Oid(1)] {
        let node = Node::start();
        let mut client = node.client().await;
        let first = populate(&mut client).await;
        let id = client.begin();
        client.one_way("deleteObject", (deleted, first, id));
        client.vote(id).await.unwrap();
        client.finish(id).await.unwrap();
        let packed = client.call("pack", (FUTURE, true)).await;
        assert_eq!(packed.is_ok(), deleted == ROOT);
        assert_eq!(existing(&mut client).await.len(), 4);
    }
}

#[tokio::test]
async fn the_flag_or_the_call_allows_dangling_references() {
    for by_flag in [false, true] {
        let node = Node::with(ServerOptions {
            pack_allow_dangling_references: by_flag,
            ..ServerOptions::default()
        });
        let mut client = node.client().await;
        let first = populate(&mut client).await;
        client
            .commit(&[(Oid(1), first, &object(&[9, 9]))])
            .await
            .unwrap();
        let options = PackOptions {
            allow_dangling_references: !by_flag,
            ..everything()
        };
        let report = pack(&mut client, &options).await.unwrap();
        assert_eq!((report.objects, report.missing_objects), (3, 1));
        assert_eq!(existing(&mut client).await, [0, 1]);
    }
}

#[tokio::test]
async fn a_dry_run_counts_what_the_pack_then_removes() {
    let node = Node::start();
    let mut client = node.client().await;
    let first = populate(&mut client).await;
    let id = client.begin();
    client.store(id, (Oid(1), first, &object(&[1])));
    client
        .store_blob(id, (Oid(4), first, &object(&[])), &[7; 1000][..])
        .await
        .unwrap();
    client.vote(id).await.unwrap();
    client.finish(id).await.unwrap();
    let dry_run = PackOptions {
        dry_run: true,
        ..everything()
    };
    let mut planned = pack(&mut client, &dry_run).await.unwrap();
    let bytes = 1000 + 2 * object(&[]).len() + 3 * object(&[1]).len();
    assert_eq!(
        (
            planned.objects,
            planned.revisions,
            planned.blobs,
            planned.bytes
        ),
        (3, 5, 1, bytes as u64)
    );
    assert_eq!(node.reader.info().packed, Tid::ZERO);
    let within_a_week = pack(&mut client, &PackOptions::default()).await.unwrap();
    assert_eq!(within_a_week.revisions, 0);

    planned.dry_run = false;
    assert_eq!(pack(&mut client, &everything()).await.unwrap(), planned);
    assert_eq!(pack(&mut client, &dry_run).await.unwrap().revisions, 0);
}

#[tokio::test]
async fn an_import_stops_a_pack_that_is_already_running() {
    let node = Node::start();
    let mut writer = node.client().await;
    let mut packer = node.client().await;
    populate(&mut writer).await;
    let id = writer.begin();
    writer.vote(id).await.unwrap();
    let running = packer.request("pack", (FUTURE, true));
    await_waiting(&mut packer, 1).await;
    writer.call("set_importing", (true,)).await.unwrap();
    drop(writer);
    let error = packer.reply(running).await.unwrap_err();
    assert!(
        error.to_string().contains("import is in progress"),
        "{error}"
    );
    assert_eq!(node.reader.info().packed, Tid::ZERO);
    assert_eq!(node.server.status().pack_failure, None);

    assert!(end_import(&mut packer).await.unwrap());
    until(|| !node.server.status().importing).await;
    packer.call("pack", (FUTURE, true)).await.unwrap();
    assert_eq!(existing(&mut packer).await, [0, 1]);
}

#[tokio::test]
async fn a_switchover_during_a_pack_is_no_failure() {
    let node = Node::start();
    let mut writer = node.client().await;
    let mut packer = node.client().await;
    populate(&mut writer).await;
    let id = writer.begin();
    writer.vote(id).await.unwrap();
    let running = packer.request("pack", (FUTURE, true));
    await_waiting(&mut packer, 1).await;
    node.log.set_role(Role::Follower);
    assert!(packer.reply(running).await.unwrap_err().is_disconnect());

    node.log.set_role(Role::Primary);
    let mut packer = node.client().await;
    assert_eq!(node.server.status().pack_failure, None);
    packer.call("pack", (FUTURE, true)).await.unwrap();
    assert_eq!(existing(&mut packer).await, [0, 1]);
}

#[tokio::test]
async fn a_new_primary_makes_up_for_a_scheduled_pack() {
    let due = jiff::Timestamp::now() + Duration::from_secs(2);
    let node = Node::with(ServerOptions {
        pack_schedule: Some(
            due.strftime("%-S %-M %-H * * *")
                .to_string()
                .parse()
                .unwrap(),
        ),
        pack_keep_days: 0,
        ..ServerOptions::default()
    });
    let last = populate(&mut node.client().await).await;
    node.log.set_role(Role::Follower);
    // Nothing shows that a follower has seen the time pass. It first looks after 5 s.
    tokio::time::sleep(Duration::from_secs(6)).await;
    node.log.set_role(Role::Primary);
    until(|| node.reader.info().packed == last).await;
    // The garbage follows the pack's time in an entry of its own.
    until(|| node.reader.info().objects == 2).await;
    assert_eq!(existing(&mut node.client().await).await, [0, 1]);
}

/// Commits as `copyTransactionsFrom` does.
async fn copy_root(client: &mut Client, tid: Tid) {
    client.one_way("tpc_begin", (1, "", "", Value::dict([]), tid, " "));
    client.one_way("restorea", (ROOT, tid, object(&[]), Value::None, 1));
    client.vote(1).await.unwrap();
    client.finish(1).await.unwrap();
}

#[tokio::test]
async fn a_client_that_copies_transactions_holds_off_the_packs_of_others() {
    let node = Node::start();
    let mut copier = node.client().await;
    let mut other = node.client().await;
    copy_root(&mut copier, Tid(10)).await;
    let error = other.call("pack", (FUTURE, true)).await.unwrap_err();
    assert!(error.to_string().contains("copying"), "{error}");
    copier.call("pack", (FUTURE, true)).await.unwrap();
    assert!(node.server.status().importing);
    copier.commit(&[]).await.unwrap();
    other.call("pack", (FUTURE, true)).await.unwrap();
}

#[tokio::test]
async fn a_transaction_id_in_the_future_is_reported() {
    let node = Node::start();
    let mut client = node.client().await;
    let now = populate(&mut client).await.to_unix();
    assert_eq!(node.server.status().tid_ahead_seconds, 0);
    copy_root(&mut client, Tid::from_unix(now + 1e6)).await;
    assert!((900_000..=1_000_000).contains(&node.server.status().tid_ahead_seconds));
}
