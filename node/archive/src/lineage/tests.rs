use standby_core::Epoch;

use super::*;
use crate::Catalog;
use crate::catalog::tests::{catalog, tip};

/// Archives with their sources. None has grown since a restore.
fn lineage(archives: &[(&str, Option<&str>)]) -> Lineage {
    let mut clusters = Clusters::default();
    let mut extents = BTreeMap::new();
    let end = idle(1).end();
    for &(id, from) in archives {
        let cluster = Cluster {
            interface: "etcd".into(),
            restored_from: from.map(str::to_owned),
            ..Cluster::default()
        };
        clusters.intact.push((id.to_owned(), cluster));
        let successors = archives.iter().filter(|(_, from)| *from == Some(id));
        let extent = Extent {
            end,
            until_ms: Some(1_000),
            restores: successors
                .map(|(successor, _)| ((*successor).to_owned(), end))
                .collect(),
        };
        extents.insert(id.to_owned(), extent);
    }
    Lineage { clusters, extents }
}

/// A log that ends at index 20, with a tip whose time goes backwards.
fn idle(sequence: u64) -> Catalog {
    let mut catalog = catalog(&[10], &[(11, 20)]);
    let tips = &mut catalog.history_mut(Epoch(0)).tips;
    tips.insert(tip(20, sequence, 900 - sequence));
    catalog
}

fn chosen(lineage: &Lineage, named: Option<&str>) -> Result<String> {
    let source = lineage.source(named, Some("new"), "url");
    source.map(|(id, _)| id.to_owned())
}

#[track_caller]
fn assert_refused(result: Result<String>, reason: &str, text: &str) {
    let error = result.unwrap_err();
    assert!(
        error.reason == reason && error.message.contains(text),
        "{error}"
    );
}

const CHAIN: [(&str, Option<&str>); 3] = [("a", None), ("b", Some("a")), ("c", Some("b"))];

#[test]
fn the_source_is_the_named_archive_or_the_end_of_the_chain() {
    assert_eq!(chosen(&lineage(&CHAIN), None).unwrap(), "c");
    assert_eq!(chosen(&lineage(&CHAIN[1..]), None).unwrap(), "c");
    assert_eq!(chosen(&lineage(&CHAIN), Some("a")).unwrap(), "a");
    let mistaken = lineage(&CHAIN);
    let mistaken = mistaken.source(None, Some("b"), "url");
    assert_refused(
        mistaken.map(|(id, _)| id.to_owned()),
        ARCHIVE_AMBIGUOUS,
        "a new ID",
    );

    let fork = lineage(&[CHAIN[0], CHAIN[1], ("c", Some("a"))]);
    assert_refused(chosen(&fork, None), ARCHIVE_AMBIGUOUS, "cluster-id: b (");
    assert_refused(chosen(&fork, None), ARCHIVE_AMBIGUOUS, "superseded one: a");
    let unrelated = lineage(&[CHAIN[0], ("c", None)]);
    assert_refused(chosen(&unrelated, None), ARCHIVE_AMBIGUOUS, "c (since 1970");
    let unknown = chosen(&unrelated, Some("x"));
    assert_refused(unknown, ARCHIVE_NOT_FOUND, "cluster x, only of a");
    let empty = chosen(&lineage(&[]), None);
    assert_refused(empty, ARCHIVE_NOT_FOUND, "url holds no archive");
}

#[test]
fn an_archive_that_grew_after_a_restore_is_not_superseded() {
    let written = idle(1).with(0, &[], &[(21, 21)]);
    let after_gap = idle(1).with(0, &[40], &[]);
    let promoted = idle(1).with(7, &[15], &[]);
    for grown in [written, after_gap, promoted, idle(2)] {
        for (id, successor) in [("a", "b"), ("b", "c")] {
            let mut lineage = lineage(&CHAIN);
            lineage.extents.get_mut(id).unwrap().end = grown.end();
            let cause = format!("and {id} kept running after {successor} was restored");
            assert_refused(chosen(&lineage, None), ARCHIVE_AMBIGUOUS, &cause);
            assert_refused(chosen(&lineage, None), ARCHIVE_AMBIGUOUS, "01.000Z), c (");
            assert_eq!(chosen(&lineage, Some(id)).unwrap(), id);
        }
    }
}

#[test]
fn an_archive_without_a_base_backup_supersedes_nothing() {
    let mut lineage = lineage(&CHAIN);
    lineage.extents.get_mut("c").unwrap().until_ms = None;
    let cause = "c, which was restored from b, has no backup";
    assert_refused(chosen(&lineage, None), ARCHIVE_AMBIGUOUS, cause);
}

#[test]
fn a_restore_without_a_record_supersedes_nothing() {
    let mut lineage = lineage(&CHAIN);
    lineage.extents.get_mut("a").unwrap().restores.clear();
    let cause = "no record shows whether a kept running";
    assert_refused(chosen(&lineage, None), ARCHIVE_AMBIGUOUS, cause);
}

#[test]
fn an_archive_without_its_record_counts_unless_it_is_superseded() {
    let mut lineage = lineage(&CHAIN);
    let error = Error::missing("a/cluster");
    lineage.clusters.intact.remove(0);
    lineage.clusters.damaged.push(("a".into(), error.clone()));
    assert_eq!(chosen(&lineage, None).unwrap(), "c");
    lineage.extents.get_mut("a").unwrap().end = idle(2).end();
    assert_refused(chosen(&lineage, None), error.reason, "a/cluster is missing");
    assert_eq!(chosen(&lineage, Some("a")).unwrap(), "a");
}

#[test]
fn a_refusal_lists_the_newest_archives() {
    let many = ["1", "2", "3", "4", "5", "6", "7", "8"].map(|id| (id, None));
    let refusal = chosen(&lineage(&many), None);
    assert_refused(refusal, ARCHIVE_AMBIGUOUS, "cluster-id: 2 older, 3 (");
}

#[test]
fn an_origin_supersedes_the_archives_that_it_replaces() {
    let mut lineage = lineage(&[CHAIN[0], CHAIN[1], ("c", Some("a"))]);
    lineage.clusters.intact[2].1.origin = Some(standby_core::lineage::Origin {
        replaces: [("b".to_owned(), idle(1).end())].into(),
        ..Default::default()
    });
    assert_eq!(chosen(&lineage, None).unwrap(), "c");
    lineage.extents.get_mut("b").unwrap().end = idle(2).end();
    assert_refused(chosen(&lineage, None), ARCHIVE_AMBIGUOUS, "cluster-id: b (");
}
