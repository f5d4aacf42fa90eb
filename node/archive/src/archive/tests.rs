//! Listings and audits of an archive in a directory.

use std::fs;
use std::path::PathBuf;

use standby_core::Index;
use tempfile::TempDir;

use super::*;
use crate::catalog::tests::{base, log};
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
        let sealed = archive.seal_log(FIRST, log(index, index), 2, vec![0]).await;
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
async fn an_archive_without_its_record_is_damaged_and_a_foreign_directory_is_ignored() {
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
    let error = find_source(archive.store.clone(), None, None)
        .await
        .err()
        .unwrap();
    assert_eq!(error.reason, ARCHIVE_DAMAGED);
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
            created_unix_ms: 0,
            restored_from,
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
