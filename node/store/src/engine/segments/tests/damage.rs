//! Damaged segments: a read never returns wrong data, and the scrub and a salvage name the damage.

use super::*;
use crate::engine::error::corruption;
use crate::engine::{AfterBreak, DamageHook, Reclaimed, Remains};

/// Three segments with some dead records. The last is unsealed.
fn create(dir: &Path) -> Vec<Pair> {
    let segments = open(dir).unwrap();
    fill(&segments, 50);
    segments.write(removals([3, 4, 20, 30, 45])).unwrap();
    let expected = all(&segments);
    drop(segments);
    // Opening trims the preallocated journal.
    drop(open(dir).unwrap());
    expected
}

fn flip(file: &Path, offset: usize) {
    let mut bytes = fs::read(file).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(file, bytes).unwrap();
}

fn salvage(dir: &Path, after: AfterBreak) -> (Remains, Vec<Pair>) {
    let remains = Remains::read(dir, HOT_KEYS_FROM, after).unwrap();
    let pairs = remains.pairs().map(Result::unwrap).collect();
    (remains, pairs)
}

/// Asserts that every difference is inside a gap, and returns their number.
fn differences(dir: &Path, expected: &[Pair]) -> usize {
    let (remains, pairs) = salvage(dir, AfterBreak::Keep);
    let missing = expected.iter().filter(|pair| !pairs.contains(pair));
    let different = missing.chain(pairs.iter().filter(|pair| !expected.contains(pair)));
    let is_reported = |key: &Bytes| remains.gaps.iter().any(|gap| gap.touches(key));
    assert!(remains.is_damaged && different.clone().all(|(key, _)| is_reported(key)));
    different.count()
}

#[test]
fn every_flipped_byte_fails_its_read_and_is_scrubbed_and_salvaged() {
    let dir = tempfile::tempdir().unwrap();
    let expected = create(dir.path());
    let engine = FjallEngine::open(dir.path(), &options()).unwrap();
    let scrub = || {
        let mut found = Vec::new();
        engine
            .files()
            .unwrap()
            .scrub(0..=u64::MAX, &mut found)
            .unwrap();
        found.into_iter().map(|(_, file)| file).collect::<Vec<_>>()
    };
    assert!(scrub().is_empty());
    for file in files(dir.path()) {
        let bytes = fs::read(&file).unwrap().len();
        // The checksum, the size and the key of a record, and a footer.
        for offset in [200, 204, 212, bytes - 1]
            .into_iter()
            .chain((0..bytes).step_by(211))
        {
            flip(&file, offset);
            let mut failed = 0;
            for (key, value) in &expected {
                match engine.get(key) {
                    Ok(found) => assert_eq!(found.as_ref(), Some(value)),
                    Err(error) => failed += usize::from(error.is_corruption()),
                }
            }
            assert_eq!(scrub(), std::slice::from_ref(&file));
            assert_eq!(differences(dir.path(), &expected), failed);
            let gaps = salvage(dir.path(), AfterBreak::Keep).0.gaps;
            assert!(failed <= 1 && gaps.len() == failed, "{file:?} at {offset}");
            flip(&file, offset);
        }
    }
}

#[test]
fn a_start_needs_no_footer_but_refuses_missing_records_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let expected = create(dir.path());
    let files = files(dir.path());
    let unlisted = files[0].with_file_name("0000000009.records");
    for (at, length, opens) in [
        (0, 4_200, true),
        (0, 3_999, false),
        (2, 1_400, false),
        (1, 0, false),
    ] {
        let intact = fs::read(&files[at]).unwrap();
        fs::write(&unlisted, "").unwrap();
        fs::write(&files[at], &intact[..length]).unwrap();
        if length == 0 {
            fs::remove_file(&files[at]).unwrap();
        }
        match open(dir.path()) {
            Ok(segments) => assert!(opens && all(&segments) == expected),
            Err(error) => assert!(
                !opens && error.is_corruption() && unlisted.exists(),
                "{error}"
            ),
        }
        assert_eq!(differences(dir.path(), &expected) == 0, opens);
        fs::write(&files[at], intact).unwrap();
    }
    fs::remove_dir_all(dir.path().join("1/segments")).unwrap();
    let opened = FjallEngine::open(dir.path(), &options());
    assert!(opened.unwrap_err().is_corruption());
    assert_eq!(differences(dir.path(), &expected), expected.len() - 1);
}

#[test]
fn a_collection_reports_damage_once_and_keeps_the_segment_while_the_record_is_live() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path());
    let segments = open(dir.path()).unwrap();
    let before = files(dir.path());
    segments.write(removals((5..19).chain(21..29))).unwrap();
    flip(&before[0], 100);
    assert!(segments.collect_if_due().unwrap_err().is_corruption());
    assert_eq!(files(dir.path()), before);
    while segments.collect_if_due().unwrap() {}
    assert!(before[0].exists() && !before[1].exists());
    assert_eq!(segments.get(&key(1, 0)).unwrap(), Some(value(1)));

    let earlier = segments.snapshot((Unbounded, Unbounded));
    segments.write(removals([0])).unwrap();
    let read = earlier.pairs((Unbounded, Unbounded), false).next();
    assert!(read.unwrap().is_err());
    drop(earlier);
    assert_eq!(segments.reclaim().unwrap(), Reclaimed::Done);
    assert!(!before[0].exists());
}

#[test]
fn a_failure_to_read_ahead_is_no_damage() {
    let dir = tempfile::tempdir().unwrap();
    let file = Directory::new(dir.path().to_owned(), 0, 1)
        .create()
        .unwrap();
    // Linux refuses a read that ends beyond the highest offset.
    let offset = i64::MAX.unsigned_abs() - 100;
    assert!(read::Window::default().at(&file, offset, 10).is_ok());
    assert_eq!(*file.unreadable_at.lock(), None);
}

#[test]
fn only_damage_in_the_current_database_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    create(dir.path());
    let (sender, reports) = std::sync::mpsc::channel();
    let options = FjallOptions {
        on_damage: Some(DamageHook(Arc::new(move |_| _ = sender.send(())))),
        ..options()
    };
    let database = dir.path().join("1");
    let store = Arc::new(Store::open(&database, &options).unwrap());
    let segments = Segments::open(&database, &store, &options)
        .unwrap()
        .unwrap();
    segments.report_damage(&corruption("in a copy".into()));
    store.mark_current();
    store.remove_when_unused(true);
    segments.report_damage(&corruption("in a replaced state".into()));
    store.remove_when_unused(false);
    drop((segments, store));
    assert!(reports.try_recv().is_err());

    flip(&files(dir.path())[0], 100);
    let engine = FjallEngine::open(dir.path(), &options).unwrap();
    engine.write(removals(5..19)).unwrap();
    reports.recv_timeout(Duration::from_mins(1)).unwrap();
}

#[test]
fn two_damaged_places_lose_only_their_records() {
    let dir = tempfile::tempdir().unwrap();
    let expected = create(dir.path());
    for offset in [404, 1_204] {
        flip(&files(dir.path())[0], offset);
    }
    // Records 2 and 6 are lost, and only the footer says that two between them are dead.
    assert_eq!(differences(dir.path(), &expected), 2);
    flip(&files(dir.path())[0], 4_205);
    assert_eq!(differences(dir.path(), &expected), 4);
}

#[test]
fn without_the_list_every_record_is_salvaged() {
    let dir = tempfile::tempdir().unwrap();
    let expected = create(dir.path());
    fs::write(dir.path().join("1/0.jnl"), "damaged").unwrap();
    assert!(open(dir.path()).map(drop).unwrap_err().is_corruption());
    differences(dir.path(), &expected);
    let records = (0..50).map(|number| (key(number, 0), value(number)));
    assert_eq!(
        salvage(dir.path(), AfterBreak::Keep).1,
        records.collect::<Vec<_>>()
    );
}

#[test]
fn a_broken_last_checkpoint_leaves_the_one_before_unless_it_has_collected() {
    for collects in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let earlier = create(dir.path());
        let segments = open(dir.path()).unwrap();
        segments.write(puts([50])).unwrap();
        if collects {
            let group = segments.list()[..1].to_vec();
            let copy = segments.copy(&group).unwrap();
            segments.replace(group, copy).unwrap();
            assert!(segments.collect_if_due().unwrap());
        }
        drop(segments);
        drop(open(dir.path()).unwrap());
        let journal = dir.path().join("1/0.jnl");
        flip(&journal, fs::read(&journal).unwrap().len() - 20);
        let (remains, pairs) = salvage(dir.path(), AfterBreak::Drop);
        assert_eq!(
            remains.is_earlier_state && remains.gaps.is_empty(),
            !collects
        );
        assert!(earlier.iter().all(|pair| pairs.contains(pair)));
        assert_eq!(pairs.len(), earlier.len() + usize::from(collects));
    }
}
