//! Listings and audits of an archive in a directory.

use std::fs;
use std::path::PathBuf;

use standby_core::Index;
use tempfile::TempDir;

use super::*;
use crate::catalog::tests::{base, log, tip};
use crate::{Catalog, StoreOptions};

const FIRST: Epoch = Epoch(0);

struct Bucket(TempDir);

impl Bucket {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// The archive with these keys, of which the last is current.
    fn open(&self, keys: &[(&str, &str)]) -> Archive {
        let dir = tempfile::tempdir().unwrap();
        for (id, key) in keys {
            fs::write(dir.path().join(id), key.repeat(32)).unwrap();
            fs::write(dir.path().join("current"), id).unwrap();
        }
        let options = StoreOptions {
            url: Some(self.0.path().display().to_string()),
            encryption_dir: keys.first().map(|_| dir.path().to_owned()),
            ..StoreOptions::default()
        };
        Archive::new(Store::open(&options).unwrap(), "c")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

async fn put_base(archive: &Archive, index: u64) -> Base {
    let mut base = base(0, index);
    base.manifest.parts = 2;
    for part in 0..2 {
        let sealed = archive.seal_part(&base, part, 2, vec![0]).await.unwrap();
        base.manifest.bytes += archive.upload(&sealed).await.unwrap();
    }
    archive.complete(&base).await.unwrap();
    base
}

async fn put_logs(archive: &Archive, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let sealed = archive
            .seal_log(FIRST, log(index, index), 2, vec![0], None)
            .await;
        archive.upload(&sealed.unwrap()).await.unwrap();
    }
}

#[tokio::test]
async fn a_base_with_a_missing_or_truncated_part_is_listed_as_damaged() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    let part = bucket.path(&archive.part_name(&put_base(&archive, 1).await, 0));
    let damage = async || {
        let catalog = archive.catalog().await.unwrap();
        assert_eq!(catalog.ranges(), []);
        catalog.newest_damage().unwrap().message.clone()
    };
    fs::write(&part, "short").unwrap();
    assert!(damage().await.contains("bytes instead of"));
    fs::remove_file(&part).unwrap();
    assert!(damage().await.contains("/0000000000 is missing"));
}

#[tokio::test]
async fn a_deleted_base_does_not_return_through_an_empty_prefix_or_a_stray_object() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    let id = put_base(&archive, 1).await.id;
    let stray = bucket.path(&archive.base_name(FIRST, id)).join("notes");
    fs::write(&stray, "kept").unwrap();
    archive.delete_base(FIRST, id).await.unwrap();
    assert_eq!(archive.catalog().await.unwrap(), Catalog::default());
    fs::remove_file(stray).unwrap();
    assert_eq!(archive.catalog().await.unwrap(), Catalog::default());
}

#[tokio::test]
async fn an_archive_without_its_record_is_restored_and_a_foreign_directory_is_ignored() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    put_base(&archive, 1).await;
    fs::create_dir(bucket.path("foreign")).unwrap();
    fs::write(bucket.path("foreign/cluster"), "text").unwrap();
    let found = clusters(archive.store(), None).await.unwrap();
    assert_eq!(
        found.damaged,
        [("c".to_owned(), Error::missing("c/cluster"))]
    );
    let source = find_source(archive.store.clone(), None, None).await;
    let (source, record) = source.unwrap();
    assert_eq!((source.cluster_id(), record), ("c", None));
}

#[tokio::test]
async fn an_archive_of_which_nothing_is_readable_is_an_error_only_if_it_is_alone() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    let id = put_base(&archive, 1).await.id;
    let manifest = archive.base_record(FIRST, id, names::MANIFEST);
    fs::write(bucket.path(&manifest), "torn").unwrap();
    let error = clusters(archive.store(), None).await.unwrap_err();
    assert_eq!(error, Error::missing("c/cluster"));
    successor(&archive, "d", 2).await;
    let source = find_source(archive.store.clone(), None, None).await;
    assert_eq!(source.unwrap().0.cluster_id(), "d");
}

fn record(restored_from: Option<&str>) -> Cluster {
    Cluster {
        interface: "etcd".into(),
        created_unix_ms: u64::MAX,
        restored_from: restored_from.map(str::to_owned),
        ..Cluster::default()
    }
}

/// The archive of a cluster that was restored from `source`, with a base backup at `index`.
async fn successor(source: &Archive, id: &str, index: u64) -> Archive {
    let archive = Archive::new(source.store.clone(), id);
    let created = record(Some(source.cluster_id()));
    archive.create(&created).await.unwrap();
    put_base(&archive, index).await;
    let catalog = source.catalog().await.unwrap();
    source.record_restore(id, &catalog).await.unwrap();
    archive
}

/// The archives c, d and e, each restored from the one before.
async fn chain(bucket: &Bucket) -> [Archive; 3] {
    let first = bucket.open(&[]);
    first.create(&record(None)).await.unwrap();
    put_base(&first, 10).await;
    put_logs(&first, 11..14).await;
    let second = successor(&first, "d", 20).await;
    let third = successor(&second, "e", 30).await;
    [first, second, third]
}

#[tokio::test]
async fn a_renewed_record_is_young_and_unchanged() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    archive.create(&record(Some("b"))).await.unwrap();
    let path = bucket.path("c/cluster");
    let old = std::time::SystemTime::UNIX_EPOCH;
    fs::File::open(&path).unwrap().set_modified(old).unwrap();
    archive.renew(|record| record).await;
    assert!(path.metadata().unwrap().modified().unwrap() > old);
    assert_eq!(archive.cluster().await.unwrap(), Some(record(Some("b"))));
}

#[tokio::test]
async fn a_time_chooses_among_the_predecessors() {
    let bucket = Bucket::new();
    let [.., newest] = chain(&bucket).await;
    let own = record(Some("d"));
    let listed = newest.predecessors(Some("d".into())).await.unwrap();
    let [(second, later), (first, earlier)] = &listed[..] else {
        panic!("{listed:?}");
    };
    assert_eq!([first, second], ["c", "d"]);
    let catalog = newest.catalog().await.unwrap();
    for (time_ms, expected) in [
        (catalog.ranges()[0].from_ms, None),
        (later[0].from_ms, Some("d")),
        (later[0].from_ms - 1, Some("c")),
        (earlier[0].from_ms - 1, None),
    ] {
        let found = newest.predecessor_at(&own, &catalog, time_ms).await;
        let found = found.unwrap().map(|(archive, ..)| archive.cluster_id);
        assert_eq!(found.as_deref(), expected, "{time_ms}");
    }
    let older = Cluster {
        created_unix_ms: 0,
        ..own
    };
    let expired = newest.predecessor_at(&older, &catalog, later[0].from_ms);
    assert!(expired.await.unwrap().is_none());
}

#[tokio::test]
async fn a_removal_spares_an_archive_in_use_a_link_and_foreign_objects() {
    let bucket = Bucket::new();
    let [first, second, third] = chain(&bucket).await;
    let written_ms = first.catalog().await.unwrap().stored_ms;
    let refusal = async |archive: &Archive, now_ms| archive.remove(now_ms).await.unwrap_err();
    let (in_use, link) = (
        refusal(&first, written_ms + 6 * 3_600_000).await,
        refusal(&second, u64::MAX).await,
    );
    assert!(in_use.message.contains("may still run"), "{in_use}");
    assert!(link.message.ends_with("delete c first"), "{link}");

    fs::write(bucket.path("d/notes"), "kept").unwrap();
    first.remove(u64::MAX).await.unwrap();
    second.remove(u64::MAX).await.unwrap();
    assert!(!bucket.path("c").exists());
    assert_eq!(fs::read_dir(bucket.path("d")).unwrap().count(), 1);
    assert_eq!(third.catalog().await.unwrap().bases().count(), 1);
    let missing = refusal(&first, u64::MAX).await;
    assert!(missing.message.contains("holds no archive"), "{missing}");
}

#[tokio::test]
async fn an_audit_finds_the_stretch_of_log_whose_key_was_replaced_until_it_returns() {
    let bucket = Bucket::new();
    let mut audit = Audit::default();
    put_base(&bucket.open(&[]), 0).await;
    put_logs(&bucket.open(&[]), 1..4).await;
    put_logs(&bucket.open(&[("a", "1")]), 4..7).await;
    put_logs(&bucket.open(&[("b", "2")]), 7..20).await;
    for (key, unreadable, end) in [("9", 3, 3), ("9", 3, 3), ("1", 0, 19)] {
        let archive = bucket.open(&[("a", key), ("b", "2")]);
        let mut catalog = archive.catalog().await.unwrap();
        audit.run(&archive, &mut catalog).await.unwrap();
        let history = &catalog.histories[&FIRST];
        assert_eq!(
            (history.unreadable_logs.len(), catalog.ranges()[0].end.index),
            (unreadable, Index(end))
        );
        assert_eq!(
            (history.plain_bases.len(), history.plain_through),
            (1, Index(3))
        );
    }
}

/// It has a write, a base backup, and another write. Never rewrite it.
#[tokio::test]
async fn stored_tips_and_stamps_keep_their_meaning() {
    let url = fs::canonicalize(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/archives/1-tips"
    ));
    let options = StoreOptions {
        url: Some(url.unwrap().display().to_string()),
        ..StoreOptions::default()
    };
    let archive = Archive::new(Store::open(&options).unwrap(), "standalone");
    let catalog = archive.catalog().await.unwrap();
    let range = catalog.ranges()[0];
    let history = &catalog.histories[&FIRST];
    let manifest = history.bases[&range.from].manifest;
    assert_eq!((manifest.mark, manifest.sequence), (2, 1));
    assert!(manifest.stamp.unwrap().unix_ms.unwrap() < manifest.archiver_unix_ms.unwrap());
    assert_eq!(range.until_ms, history.tips.last().unwrap().unix_ms);
    for (time_ms, index) in [
        (range.from_ms, range.from.index),
        (range.until_ms, range.end.index),
    ] {
        let located = crate::replay::locate(
            &archive,
            &catalog,
            crate::target::Choice::default(),
            time_ms,
            range.until_ms,
        );
        let located = located.await.unwrap();
        assert_eq!((located.indexes, located.is_certain), (vec![index], true));
    }
}

#[tokio::test]
async fn the_first_record_of_a_restore_counts_while_it_is_intact() {
    let bucket = Bucket::new();
    let source = bucket.open(&[]);
    let successor = Archive::new(source.store.clone(), "d");
    for (archive, restored_from) in [(&source, None), (&successor, Some("c".to_owned()))] {
        let cluster = Cluster {
            interface: "etcd".to_owned(),
            restored_from,
            ..Cluster::default()
        };
        archive.create(&cluster).await.unwrap();
        put_base(archive, 1).await;
    }
    let restore = async || {
        let catalog = source.catalog().await.unwrap();
        source.record_restore("d", &catalog).await.unwrap();
    };
    let chosen = async || match find_source(source.store.clone(), None, None).await {
        Ok((archive, _)) => archive.cluster_id,
        Err(error) => error.message,
    };
    assert!(chosen().await.contains("no record shows"));
    restore().await;
    assert_eq!(chosen().await, "d");
    let record = bucket.path("c/restores/d");
    let stored = include_str!("../../../tests/archives/1-restores/c/restores/d");
    assert_eq!(fs::read_to_string(&record).unwrap(), stored);

    put_logs(&source, 2..3).await;
    restore().await;
    assert!(chosen().await.contains("and c kept running"));
    fs::write(record, stored.replace(":1,", ":2,")).unwrap();
    assert!(chosen().await.contains("no record shows"));
}

#[tokio::test]
async fn directories_without_an_object_are_no_archive() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    fs::create_dir_all(bucket.path(&archive.name(FIRST, names::LOGS))).unwrap();
    fs::create_dir_all(bucket.path("c/restores")).unwrap();
    assert!(!has_archive(archive.store()).await.unwrap());
    put_logs(&archive, 1..2).await;
    assert!(has_archive(archive.store()).await.unwrap());
}

#[tokio::test]
async fn only_the_last_run_to_start_closes_an_archive_and_spares_a_removal_the_wait() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    archive.create(&record(None)).await.unwrap();
    put_base(&archive, 1).await;
    let end = archive.catalog().await.unwrap().end();
    let first = archive.open_run().await.unwrap();
    let second = archive.open_run().await.unwrap();
    archive.close_run(first, end).await.unwrap();
    archive.remove(0).await.unwrap_err();
    archive.close_run(second, end).await.unwrap();
    archive.mark_fork(FIRST).await.unwrap();
    archive.remove(0).await.unwrap();
    assert!(!bucket.path("c").exists());
}

#[tokio::test]
async fn the_end_is_found_without_a_whole_listing() {
    let bucket = Bucket::new();
    let archive = bucket.open(&[]);
    put_base(&archive, 8).await;
    let mut known = archive.catalog().await.unwrap().end();
    let mut assert_has_grown = async || {
        let end = archive.catalog().await.unwrap().end();
        assert!(end > known);
        assert_eq!(archive.end_after(known).await.unwrap(), end);
        known = end;
        assert!(!archive.has_grown(known).await.unwrap());
    };
    put_logs(&archive, 9..12).await;
    assert_has_grown().await;
    for (history, sequence) in [(FIRST, 1), (FIRST, 2), (Epoch(7), 1)] {
        archive
            .put_tip(history, tip(11, sequence, 0))
            .await
            .unwrap();
        assert_has_grown().await;
    }
}

/// It has an origin, two linked log objects, a closing mark and the mark of a fork. Never rewrite it.
#[tokio::test]
async fn stored_origins_links_and_marks_keep_their_meaning() {
    let url = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/archives/1-runs");
    let options = StoreOptions {
        url: Some(fs::canonicalize(url).unwrap().display().to_string()),
        ..StoreOptions::default()
    };
    let archive = Archive::new(Store::open(&options).unwrap(), "standalone");
    let record = archive.cluster().await.unwrap().unwrap();
    let catalog = archive.catalog().await.unwrap();
    let activity = archive.activity(Some(&record), &catalog).await.unwrap();
    assert_eq!(
        (activity.closed_at, activity.interval_ms),
        (Some(catalog.end()), 50)
    );
    assert_eq!(record.origin.unwrap().bootstraps, ["key"]);
    assert_eq!(catalog.forks, [FIRST].into());
    let logs: Vec<_> = catalog.histories[&FIRST].logs.keys().copied().collect();
    let stamp = archive.stamp_of(FIRST, logs[0]).await.unwrap();
    let link = archive.read_log(FIRST, logs[1]).await.unwrap().link;
    assert_eq!(link.unwrap().follows, Some(stamp));
    let fingerprint = archive.fingerprint(FIRST, Index(5));
    assert_eq!(fingerprint, "2dc04c6774d5fd5b11f76894");
}
