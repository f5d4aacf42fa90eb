//! Rewinds of a ZODB database.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use standby_node::limits::DISK_FLOOR_BYTES;
use standby_rewind::zeo::{self, Options, Source};
use standby_rewind::{Report, Result};
use standby_testkit::{ClusterSpec, Interface, Tmpfs};
use standby_zeo_protocol::{Oid, Tid, record};
use standby_zeo_transfer::history::transaction_after;
use standby_zeo_transfer::{Client, PackOptions, pack};

use super::*;
use crate::snapshot::{SHORT_LOG, large_value, wait_released};
use crate::support::{SMALL_SEGMENTS, binary, catch_up, client, shut_down, start, start_with};
use crate::zeo::client::Zeo;

const BLOB: &[u8] = b"cZODB.blob\nBlob\n.N.";
const APPLY: Options = Options {
    apply: true,
    skip_check: false,
    allow_unrelated: false,
    display: DISPLAY,
};

/// The record and blob of every object that the root reaches.
type Contents = BTreeMap<Oid, (Vec<u8>, Option<Vec<u8>>)>;

fn folder(children: impl IntoIterator<Item = Oid>, value: u8) -> Vec<u8> {
    let reference = |oid: Oid| [&b"C\x08"[..], &oid.to_bytes(), b"Q"].concat();
    let references: Vec<_> = children.into_iter().flat_map(reference).collect();
    [&b"capp\nFolder\n.("[..], &references, &[b'K', value], b"t."].concat()
}

fn children(data: &[u8]) -> Vec<Oid> {
    let mut found = Vec::new();
    record::references(data, |oid| found.push(oid)).expect("a valid record");
    found
}

/// An application's connection.
struct Site(Client);

impl Site {
    async fn on(cluster: &LoopbackCluster, at: usize) -> Self {
        Self(client::<Zeo>(cluster, at).await.0)
    }

    async fn state(&mut self) -> (Contents, Tid) {
        let last = self
            .0
            .last_transaction()
            .await
            .expect("the last transaction");
        let mut found = Contents::new();
        let mut pending = vec![Oid::ROOT];
        while let Some(oid) = pending.pop() {
            let revision = self.0.load(oid).await.expect("load").expect("it exists");
            let mut blob = (revision.data == BLOB).then(Vec::new);
            if let Some(blob) = &mut blob {
                self.0
                    .load_blob(oid, revision.start, blob)
                    .await
                    .expect("load the blob");
            }
            pending.extend(children(&revision.data));
            found.insert(oid, (revision.data.to_vec(), blob));
        }
        (found, last)
    }

    async fn commit(&mut self, changes: Contents) -> Tid {
        self.0.last_transaction().await.expect("catch up");
        let id = self.0.begin_with("/site/edit\x1b");
        for (oid, (data, blob)) in changes {
            let serial = self
                .0
                .load(oid)
                .await
                .expect("load")
                .map_or(Tid::ZERO, |record| record.start);
            match blob {
                Some(blob) => {
                    _ = self
                        .0
                        .store_blob(id, (oid, serial, &data), &blob[..])
                        .await
                        .expect("sent");
                }
                None => self.0.store(id, (oid, serial, &data)),
            }
        }
        self.0.vote(id).await.expect("no conflict");
        self.0.finish(id).await.expect("committed")
    }

    async fn set(&mut self, oid: u64, data: Vec<u8>) -> Tid {
        self.commit([(Oid(oid), (data, None))].into()).await
    }

    /// A root with the folder 1, which has the page 2 and the image 3.
    async fn create(&mut self) -> (Contents, Tid) {
        let objects = [
            (folder([Oid(1)], 0), None),
            (folder([Oid(2), Oid(3)], 0), None),
            (folder([], 0), None),
            (BLOB.to_vec(), Some(vec![0; 300_000])),
        ];
        self.commit((0..).map(Oid).zip(objects).collect()).await;
        self.state().await
    }

    /// Changes a blob, or adds to a folder or deletes from it. Few values make some states recur.
    async fn edit(&mut self, rng: &mut StdRng) {
        let (oid, (data, blob)) = self
            .state()
            .await
            .0
            .into_iter()
            .choose(rng)
            .expect("the root");
        let value = rng.random_range(0..3);
        let mut changes = Contents::new();
        let mut children = children(&data);
        let image = (BLOB.to_vec(), Some(vec![value; 300_000]));
        if rng.random_bool(0.25) && oid != Oid::ROOT {
            children.pop();
        } else if blob.is_none() {
            let new = Oid(rng.random_range(100..1 << 40));
            children.insert(0, new);
            changes.insert(
                new,
                if rng.random() {
                    image.clone()
                } else {
                    (folder([], 0), None)
                },
            );
        }
        changes.insert(
            oid,
            if blob.is_some() {
                image
            } else {
                (folder(children, value), None)
            },
        );
        self.commit(changes).await;
    }
}

fn at(link: &Link) -> zeo::Zeo<Link> {
    zeo::Zeo {
        primary: link.clone(),
        storage: "1".to_owned(),
    }
}

async fn rewind(link: &Link, target: Tid) -> Result<Report> {
    zeo::rewind(at(link), Source::Tid(target.0), APPLY).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_histories_equal_their_target_and_clients_get_one_invalidation() {
    let cluster = start::<Zeo>(1).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let mut states = vec![site.create().await];
    let mut rng = StdRng::seed_from_u64(1);
    for round in 0..6 {
        let (wanted, target) = states[rng.random_range(0..states.len())].clone();
        for _ in 0..6 {
            site.edit(&mut rng).await;
            states.push(site.state().await);
        }
        let (before, last) = site.state().await;
        // A time in seconds is coarser than a transaction ID.
        let source = || {
            if round % 2 == 0 {
                Source::Tid(target.0)
            } else {
                Source::Time(target.to_unix() + 1e-5)
            }
        };
        let preview = zeo::rewind(
            at(&link),
            source(),
            Options {
                apply: false,
                ..APPLY
            },
        )
        .await;
        let preview = preview.expect("compare");
        assert!(preview.transaction_count >= 6 && site.state().await.1 == last);
        assert!(
            preview
                .transactions
                .iter()
                .any(|transaction| transaction.description == r"/site/edit\x1b")
        );
        site.0.take_invalidations();

        let report = zeo::rewind(at(&link), source(), APPLY)
            .await
            .expect("rewind");
        let (found, tid) = site.state().await;
        assert!(found == wanted, "round {round}");
        let [invalidation] = &site.0.take_invalidations()[..] else {
            panic!("not one transaction");
        };
        assert_eq!(report.after, Some(tid.to_string()));
        assert_eq!(
            invalidation.oids.len() as u64,
            report.counts.create + report.counts.update
        );
        assert_eq!(
            Report {
                after: None,
                ..report
            },
            preview
        );
        assert_eq!(rewind(&link, target).await.expect("repeat").after, None);
        if round % 3 == 0 {
            let undo = zeo::rewind(at(&link), Source::Before(tid.0), APPLY);
            undo.await.expect("undo");
            assert!(site.state().await.0 == before, "round {round}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commits_to_other_objects_during_a_rewind_are_rewound_too() {
    let cluster = start::<Zeo>(1).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let (wanted, target) = site.create().await;
    // The first is taken in before the vote. The second is found only under the lock, and the
    // third is a conflict.
    for (request, oid) in [("storea", 2), ("vote", 2), ("vote", 1)] {
        site.set(1, folder([], 1)).await;
        let held = link.hold(request, 0);
        let mut last = Tid::ZERO;
        let commit = async {
            let held = held.await;
            last = site.set(oid, folder([], 2)).await;
            held.send(Then::Pass).expect("it is held");
        };
        let report = with_fault(rewind(&link, target), commit)
            .await
            .expect("rewind");
        let (found, tid) = site.state().await;
        assert!(found == wanted, "{request}");
        let next = transaction_after(&mut site.0, last).await.expect("read");
        assert_eq!(
            (report.before, next.map(|transaction| transaction.tid)),
            (last.to_string(), Some(tid))
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_rewind_commits_once_or_not_at_all() {
    let mut cluster = start::<Zeo>(2).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let (wanted, target) = site.create().await;
    let last = site.set(0, folder([], 1)).await;
    let held = link.hold("tpc_finish", 0);
    tokio::select! {
        _ = held => {}
        result = Box::pin(rewind(&link, target)) => panic!("it ended: {result:?}"),
    }
    assert_eq!(site.state().await.1, last);

    for (loses_reply, kills_primary) in [(true, false), (false, false), (false, true)] {
        let last = site.set(0, folder([], 1)).await;
        let held = link.hold("tpc_finish", 0);
        let fault = async {
            let held = held.await;
            if loses_reply {
                held.send(Then::LoseReply).expect("it is held");
            } else if kills_primary {
                link.fail_over(&mut cluster).await;
            }
        };
        let report = with_fault(rewind(&link, target), fault)
            .await
            .expect("rewind");
        site = Site::on(&cluster, kills_primary.into()).await;
        let (found, tid) = site.state().await;
        assert!(found == wanted);
        assert_eq!(
            (report.before, report.after),
            (last.to_string(), Some(tid.to_string()))
        );
        let next = transaction_after(&mut site.0, last).await.expect("read");
        assert_eq!(next.map(|transaction| transaction.tid), Some(tid));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_brings_back_what_was_deleted_and_packed() {
    let cluster = start::<Zeo>(1).await;
    let copy = start::<Zeo>(1).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let from_copy =
        async |options| zeo::rewind(at(&link), Source::Copy(at(&Link::to(&copy))), options).await;
    let (wanted, target) = site.create().await;
    assert_fails(from_copy(APPLY).await, "Refused", "an empty database");
    Site::on(&copy, 0).await.create().await;

    site.set(0, folder([], 1)).await;
    site.set(0, folder([], 2)).await;
    let all = PackOptions {
        days: Some(0),
        ..PackOptions::default()
    };
    assert_eq!(pack(&mut site.0, &all).await.expect("pack").objects, 3);
    assert_fails(rewind(&link, target).await, "Gone", "packed beyond");
    // The copy has the same objects, but was not restored from this cluster.
    assert_fails(from_copy(APPLY).await, "Refused", "--allow-unrelated");
    let allowed = Options {
        allow_unrelated: true,
        ..APPLY
    };
    // The copy ends with the mistake, and the transaction just before it counts.
    let mistake = Site::on(&copy, 0).await.set(0, folder([], 3)).await;
    let before = async |tid: Tid| {
        let source = Source::CopyBefore(at(&Link::to(&copy)), tid.0);
        zeo::rewind(at(&link), source, allowed).await
    };
    assert_fails(before(target).await, "Future", "has no transaction");
    assert_eq!(before(mistake).await.expect("rewind").counts.create, 3);
    let (found, serial) = site.state().await;
    assert!(found == wanted);

    // An object with a deletion record has that record's serial.
    let id = site.0.begin();
    site.0.one_way("deleteObject", (Oid(3), serial, id));
    site.0.vote(id).await.expect("vote");
    site.0.finish(id).await.expect("committed");
    assert_eq!(
        rewind(&link, serial).await.expect("rewind").counts.create,
        1
    );
    assert!(site.state().await.0 == wanted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_preview_from_a_copy_says_that_packed_transactions_are_missing() {
    let cluster = start::<Zeo>(1).await;
    let copy = start::<Zeo>(1).await;
    let mut copied = Site::on(&copy, 0).await;
    copied.create().await;
    let mistake = copied.set(0, folder([], 1)).await;
    let mut site = Site::on(&cluster, 0).await;
    site.create().await;
    site.set(0, folder([], 2)).await;
    let preview = async || {
        let source = Source::CopyBefore(at(&Link::to(&copy)), mistake.0);
        let options = Options {
            apply: false,
            allow_unrelated: true,
            ..APPLY
        };
        let report = zeo::rewind(at(&Link::to(&cluster)), source, options).await;
        report.expect("compare")
    };
    assert_eq!(preview().await.warnings, [""; 0]);

    let all = PackOptions {
        days: Some(0),
        ..PackOptions::default()
    };
    pack(&mut site.0, &all).await.expect("pack");
    let report = preview().await;
    assert!(
        matches!(&report.warnings[..], [only] if only.contains("incomplete, because a pack")),
        "{report:?}"
    );
    assert_eq!(report.transactions[0].tid, mistake.to_string());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_refused_before_any_write() {
    let cluster = start::<Zeo>(1).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let (_, target) = site.create().await;
    let dangling = site.set(2, folder([Oid(99)], 0)).await;
    let last = site.set(2, folder([], 1)).await;
    assert_fails(rewind(&link, last.next()).await, "Future", "in the future");
    assert_fails(
        rewind(&link, target.next()).await,
        "Future",
        "has no transaction",
    );
    let tomorrow = zeo::rewind(at(&link), Source::Time(last.to_unix() + 86_400.0), APPLY).await;
    assert_fails(tomorrow, "Future", "in the future");
    assert_fails(
        zeo::rewind(at(&link), Source::Before(target.0), APPLY).await,
        "Refused",
        "an empty database",
    );
    assert_fails(
        rewind(&link, dangling).await,
        "Damaged",
        "0x0000000000000063",
    );
    site.0
        .call("set_importing", (true,))
        .await
        .expect("begin an import");
    assert_fails(rewind(&link, target).await, "Refused", "an import");
    site.0
        .call("set_importing", (false,))
        .await
        .expect("end it");

    // The pack waits for the commit lock.
    let id = site.0.begin();
    site.0.vote(id).await.expect("take the lock");
    let packing = site.0.request("pack", (target.to_unix() + 1e-5, true));
    site.0.call("ping", ()).await.expect("it has started");
    assert_fails(
        rewind(&link, dangling).await,
        "Refused",
        "a pack is already running",
    );
    site.0.abort(id).await.expect("release the lock");
    site.0.reply(packing).await.expect("pack");
    assert_eq!(site.state().await.1, last);

    let unchecked = Options {
        skip_check: true,
        ..APPLY
    };
    let report = zeo::rewind(at(&link), Source::Tid(dangling.0), unchecked).await;
    assert_eq!(report.expect("rewind").counts.update, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pack_that_overtakes_a_rewind_aborts_it() {
    let cluster = start::<Zeo>(1).await;
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let (_, target) = site.create().await;
    let last = site.set(0, folder([], 1)).await;
    let held = link.hold("vote", 0);
    let packing = async {
        let held = held.await;
        let all = PackOptions {
            days: Some(0),
            ..PackOptions::default()
        };
        assert_eq!(pack(&mut site.0, &all).await.expect("pack").objects, 3);
        held.send(Then::Pass).expect("it is held");
    };
    assert_fails(
        with_fault(rewind(&link, target), packing).await,
        "Gone",
        "packed beyond",
    );
    assert_eq!(site.state().await.1, last);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_with_a_hole_is_refused() {
    let flags = [&SHORT_LOG[..], &["--zeo-recovery=fast"]].concat();
    let mut cluster = start_with::<Zeo>(3, &flags).await;
    let mut site = Site::on(&cluster, 0).await;
    site.create().await;
    let held = catch_up(&cluster, 2).await;
    shut_down(&mut cluster, 2);
    let skipped = site.set(2, folder([], 1)).await;
    for n in 0..16 {
        site.set(9, large_value(n)).await;
    }
    let whole = site.set(2, folder([], 2)).await;
    wait_released(&cluster, held).await;
    cluster.start_node(2).await.expect("restart");
    cluster.pair_with(2).await.expect("the node is in sync");
    cluster.kill(0).expect("the node is running");
    take_over(&mut cluster, 2, 1).await;

    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 2).await;
    *link.address.lock() = cluster.node(2).client_address();
    let wanted = site.state().await.0;
    site.set(2, folder([], 3)).await;
    assert_fails(rewind(&link, skipped).await, "Gone", "has a hole");
    rewind(&link, whole).await.expect("later targets are whole");
    assert!(site.state().await.0 == wanted);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_the_whole_rewind() {
    let disk = Tmpfs::mount(448);
    let spec = ClusterSpec {
        interface: Interface::Zeo,
        nodes: 1,
        parent: Some(disk.path()),
        flags: &[SMALL_SEGMENTS],
        ..ClusterSpec::default()
    };
    let cluster = LoopbackCluster::start_with(binary(), spec)
        .await
        .expect("start");
    let link = Link::to(&cluster);
    let mut site = Site::on(&cluster, 0).await;
    let (_, target) = site.create().await;
    let last = site.set(0, folder([], 1)).await;
    let ballast = std::fs::File::create(disk.path().join("ballast")).expect("a file");
    let space = rustix::fs::fstatvfs(&ballast).expect("the free space");
    let flags = rustix::fs::FallocateFlags::empty();
    let bytes = space.f_bavail * space.f_frsize;
    rustix::fs::fallocate(&ballast, flags, 0, bytes - (40 << 20)).expect("fill the disk");
    // A measurement from the middle of the allocation can show a full disk whose reserve still
    // admits this commit.
    cluster
        .wait(0, "a full disk without a reserve", |report| {
            report.disk_full && report.disk_free_bytes < DISK_FLOOR_BYTES
        })
        .await
        .expect("it is noticed");
    assert_fails(rewind(&link, target).await, "NoSpace", "too full");
    assert_eq!(site.state().await.1, last);
}
