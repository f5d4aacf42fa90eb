mod memory;
mod model;

use super::*;

const ALL: SweepBounds = bounds(usize::MAX, usize::MAX);

const fn bounds(keys: usize, versions: usize) -> SweepBounds {
    SweepBounds { keys, versions }
}

fn rev(main: i64, sub: u32) -> Rev {
    Rev { main, sub }
}

fn every_key() -> KeyRange<'static> {
    KeyRange::new(b"", b"\0")
}

/// Builds an index from keys with their revision, creation revision and version.
fn loaded<'a>(records: impl IntoIterator<Item = (&'a [u8], Rev, i64, i64)>) -> KeyIndex {
    let mut batch = LoadBatch::default();
    for (key, rev, created, version) in records {
        let change = Change {
            rev,
            created,
            version,
        };
        batch.push(key, change);
    }
    let mut index = KeyIndex::default();
    index.load(&batch);
    index
}

/// A key put at 2 and 4, deleted at 6, put again at 8.
fn index() -> KeyIndex {
    let mut index = KeyIndex::default();
    index.put(b"k", rev(2, 0));
    index.put(b"k", rev(4, 1));
    index.delete(b"k", rev(6, 0));
    index.put(b"k", rev(8, 0));
    index
}

fn at(index: &KeyIndex, revision: i64) -> Option<(i64, i64, i64)> {
    let located = index.get(b"k", revision)?;
    Some((located.modified.main, located.created, located.version))
}

#[test]
fn existing_keys_are_counted_through_deletions_and_sweeps() {
    let mut index = index();
    index.put(b"other", rev(9, 0));
    index.put(b"other", rev(10, 0));
    assert_eq!(index.existing(), 2);
    index.delete(b"k", rev(11, 0));
    assert_eq!(index.existing(), 1);
    index.sweep(12, None, ALL, &mut Vec::new(), |_, _, _| {});
    assert_eq!(index.existing(), 1);
}

#[test]
fn lookup_returns_the_version_at_each_revision() {
    let index = index();
    let expected = [
        (1, None),
        (2, Some((2, 2, 1))),
        (3, Some((2, 2, 1))),
        (4, Some((4, 2, 2))),
        (5, Some((4, 2, 2))),
        (6, None),
        (7, None),
        (8, Some((8, 8, 1))),
        (99, Some((8, 8, 1))),
    ];
    for (revision, found) in expected {
        assert_eq!(at(&index, revision), found, "at {revision}");
    }
}

#[test]
fn compaction_keeps_readable_versions() {
    // The compacted revision, and the revisions dropped.
    let expected: [(i64, &[i64]); 7] = [
        (1, &[]),
        (2, &[]),
        (4, &[2]),
        (5, &[2]),
        (6, &[2, 4]),
        (7, &[2, 4, 6]),
        (9, &[2, 4, 6]),
    ];
    for (revision, expected_dropped) in expected {
        let mut compacted = index();
        let mut dropped = Vec::new();
        assert_eq!(
            compacted.sweep(revision, None, ALL, &mut dropped, |_, _, _| {}),
            Swept::All
        );
        let dropped: Vec<i64> = dropped.into_iter().map(|rev| rev.main).collect();
        assert_eq!(dropped, expected_dropped, "compacted at {revision}");
        for later in revision..10 {
            assert_eq!(
                at(&compacted, later),
                at(&index(), later),
                "{revision}, read at {later}"
            );
        }
    }
}

#[test]
fn tombstone_at_the_compacted_revision_survives_until_the_next_compaction() {
    let mut index = KeyIndex::default();
    index.put(b"k", rev(2, 0));
    index.delete(b"k", rev(3, 0));
    let mut dropped = Vec::new();
    index.sweep(3, None, ALL, &mut dropped, |_, _, _| {});
    assert_eq!(dropped, [rev(2, 0)]);
    let first = index.first_change(every_key(), 3);
    assert_eq!(first, Some(3), "a watch from 3 must see the deletion");
    index.sweep(4, None, ALL, &mut dropped, |_, _, _| {});
    assert_eq!(dropped, [rev(2, 0), rev(3, 0)]);
    assert!(index.root.get(b"k").is_none());
}

#[test]
fn sweep_resumes_at_its_cursor() {
    let mut index = KeyIndex::default();
    for key in [b"a", b"b", b"c"] {
        index.put(key, rev(2, 0));
        index.put(key, rev(3, 0));
    }
    let mut dropped = Vec::new();
    let swept = index.sweep(3, None, bounds(2, 10), &mut dropped, |_, _, _| {});
    assert_eq!(swept, Swept::UpTo(Some(Key::from(&b"b"[..]))));
    assert_eq!(dropped.len(), 2);
    let Swept::UpTo(after) = swept else { return };
    assert_eq!(
        index.sweep(3, after, bounds(2, 10), &mut dropped, |_, _, _| {}),
        Swept::All
    );
    assert_eq!(dropped.len(), 3);
}

#[test]
fn key_with_many_versions_is_swept_in_parts() {
    let mut whole = Vec::new();
    index().sweep(7, None, ALL, &mut whole, |_, _, _| {});
    let mut index = index();
    let mut parts = Vec::new();
    for part in 1.. {
        let mut dropped = Vec::new();
        let swept = index.sweep(7, None, bounds(10, 1), &mut dropped, |_, _, _| {});
        assert!(dropped.len() <= 1);
        parts.extend(dropped);
        assert_eq!(at(&index, 7), None);
        assert_eq!(at(&index, 8), Some((8, 8, 1)));
        if swept == Swept::All {
            break;
        }
        assert_eq!(swept, Swept::UpTo(None), "part {part}");
    }
    assert_eq!(parts, whole, "oldest first");
}

#[test]
fn rebuilt_index_matches_the_original() {
    // The put at 2 was compacted; the other changes have records.
    let records = [(rev(4, 1), 2, 2), (rev(6, 0), 0, 0), (rev(8, 0), 8, 1)];
    let rebuilt = loaded(records.map(|(rev, created, version)| (&b"k"[..], rev, created, version)));
    for revision in 4..10 {
        assert_eq!(
            at(&rebuilt, revision),
            at(&index(), revision),
            "at {revision}"
        );
    }
}

#[test]
fn range_end_is_exclusive() {
    let mut index = KeyIndex::default();
    for (sub, key) in [b"a", b"b", b"c"].into_iter().enumerate() {
        index.put(key, rev(2, u32::try_from(sub).unwrap()));
    }
    let expected: [(&[u8], &[u8], &str); 6] = [
        (b"a", b"", "a"),
        (b"a", b"c", "ab"),
        (b"b", b"\0", "bc"),
        (b"\0", b"\0", "abc"),
        (b"c", b"a", ""),
        (b"d", b"", ""),
    ];
    for (key, end, found) in expected {
        let range = KeyRange::new(key, end);
        let (keys, _) = index.keys(range, 2, usize::MAX);
        assert_eq!(keys.concat(), found.as_bytes(), "{key:?} to {end:?}");
        assert_eq!(index.count(range, 2), found.len() as u64);
    }
}

#[test]
fn deleted_keys_are_skipped_by_whole_subtrees() {
    let mut index = KeyIndex::default();
    for number in 0..20_000_u32 {
        index.put(&number.to_be_bytes(), rev(2, number));
    }
    for number in 0..19_999_u32 {
        index.delete(&number.to_be_bytes(), rev(3, number));
    }
    let steps = work::steps_of(|| assert_eq!(index.find_all(every_key(), 3).len(), 1));
    assert!(steps < 200, "{steps}");
    assert_eq!(index.find_all(every_key(), 2).len(), 20_000);
}

#[test]
fn numbers_that_do_not_fit_inline_are_kept_exactly() {
    let far = 1 << 40;
    for (created, version) in [(2, 7), (far - 1, far), (far + 1, 1)] {
        let mut index = loaded([(&b"k"[..], rev(far, 0), created, version)]);
        assert_eq!(at(&index, far), Some((far, created, version)));
        index.put(b"k", rev(far + 1, 0));
        index.sweep(far + 1, None, ALL, &mut Vec::new(), |_, _, _| {});
        assert_eq!(at(&index, far + 1), Some((far + 1, created, version + 1)));
        index.delete(b"k", rev(far + 2, 0));
        index.sweep(far + 3, None, ALL, &mut Vec::new(), |_, _, _| {});
        assert_eq!(index.footprint(), Footprint::default());
    }
}
