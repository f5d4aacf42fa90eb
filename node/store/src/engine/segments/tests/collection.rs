//! Collections, and what runs concurrently with them or interrupts them.

use super::*;
use crate::engine::Reclaimed;
use crate::limits::RECORDS_PER_SEGMENT_MAX;

fn collect_all_due(segments: &Segments) {
    while segments.collect_if_due().unwrap() {}
}

#[test]
fn churn_leaves_at_most_a_quarter_dead_in_few_files() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 200);
    let mut live: Vec<u64> = (0..200).collect();
    for number in 200..1_400 {
        let replaced = &mut live[usize::try_from(number * number / 7 % 200).unwrap()];
        segments
            .write(removals([std::mem::replace(replaced, number)]))
            .unwrap();
        segments.write(puts([number])).unwrap();
        if number % 100 == 99 {
            collect_all_due(&segments);
            // The rest is for the footers and the unsealed segment.
            assert!(files_bytes(dir.path()) < 200 * 200 * 14 / 10 + SEGMENT_BYTES);
            assert!(files(dir.path()).len() <= 40, "{}", files(dir.path()).len());
        }
    }
    live.sort_unstable();
    let expected = live.iter().map(|number| (key(*number, 0), value(*number)));
    assert_eq!(all(&segments)[..200], expected.collect::<Vec<_>>());
    assert_eq!(segments.reclaim().unwrap(), Reclaimed::Done);
    assert!(files_bytes(dir.path()) < 200 * 200 * 11 / 10);
}

#[test]
fn the_remains_of_segments_with_the_most_records_are_joined() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    let count = u64::from(RECORDS_PER_SEGMENT_MAX);
    for first in [0, count] {
        let mut batch = Batch::default();
        (first..first + count).for_each(|number| batch.put(key(number, 0), ""));
        segments.write(batch).unwrap();
        segments.write(removals(first + 1..first + count)).unwrap();
        collect_all_due(&segments);
    }
    assert_eq!((files(dir.path()).len(), all(&segments).len()), (1, 2));
}

#[test]
fn a_defragmentation_also_collects_what_dies_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 21);
    let end_id = segments.dir.next_id();
    (21..84).for_each(|number| segments.write(puts([number])).unwrap());
    segments.write(removals(20..84)).unwrap();
    assert_eq!(segments.reclaim_below(end_id).unwrap(), Reclaimed::Done);
    assert_eq!(files(dir.path()).len(), 1);
}

#[test]
fn records_that_change_during_a_copy_are_dead_in_it() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 30);
    segments.write(removals([1])).unwrap();
    let group = segments.list()[..1].to_vec();
    let copy = segments.copy(&group).unwrap();
    let mut batch = removals([2]);
    batch.put(key(3, 0), "replaced");
    segments.write(batch).unwrap();
    let expected = all(&segments);
    segments.replace(group, copy).unwrap();
    assert_eq!(all(&segments), expected);
    kill(segments);
    assert_eq!(all(&open(dir.path()).unwrap()), expected);
}

#[test]
fn a_kill_leaves_the_last_checkpoint_at_each_step_of_a_collection() {
    for steps in 0..3 {
        let dir = tempfile::tempdir().unwrap();
        let segments = open(dir.path()).unwrap();
        fill(&segments, 30);
        segments.checkpoint().unwrap();
        let mut expected = all(&segments);
        segments.write(removals([1, 25])).unwrap();
        segments.write(puts(30..60)).unwrap();
        let group = segments.list()[..1].to_vec();
        let copy = segments.copy(&group).unwrap();
        if steps > 0 {
            segments.replace(group, copy).unwrap();
            expected = all(&segments);
        }
        if steps > 1 {
            assert!(
                segments.collect_if_due().unwrap(),
                "the old file is removed"
            );
        }
        segments.write(puts([60])).unwrap();
        kill(segments);
        let segments = open(dir.path()).unwrap();
        assert_eq!(all(&segments), expected, "after {steps} steps");
        let listed = segments.list().file_bytes();
        assert_eq!(files_bytes(dir.path()), listed, "the rest is removed");
    }
}

#[test]
fn an_image_keeps_its_records_and_pins_a_bounded_number_of_replaced_files() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 420);
    let image = segments.image();
    let expected = all(&segments);
    let before = files_bytes(dir.path());
    (420..840).for_each(|number| segments.write(puts([number])).unwrap());
    segments
        .write(removals((0..420).step_by(2).chain(420..840)))
        .unwrap();
    collect_all_due(&segments);
    assert!(files_bytes(dir.path()) <= before + 3 * SEGMENT_BYTES);
    assert_eq!(
        collect(image.pairs((Unbounded, Unbounded), false)),
        expected
    );
    drop(image);
    collect_all_due(&segments);
    assert!(files_bytes(dir.path()) < before * 7 / 10);
}

#[test]
fn a_failed_write_fails_all_later_ones_and_keeps_the_last_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let segments = open(dir.path()).unwrap();
    fill(&segments, 21);
    segments.checkpoint().unwrap();
    let expected = all(&segments);
    let obstacle = file::path_of(&segments.dir.path, 1);
    fs::create_dir(&obstacle).unwrap();
    segments.write(puts([21])).unwrap_err();
    fs::remove_dir(obstacle).unwrap();
    assert!(segments.write(puts([22])).is_err() && segments.checkpoint().is_err());
    assert!(segments.is_poisoned() && all(&segments) == expected);
    drop(segments);
    assert_eq!(all(&open(dir.path()).unwrap()), expected);
}

#[test]
#[ignore = "mounts a file system, which needs root and Linux"]
fn a_nearly_full_disk_is_reclaimed_one_segment_at_a_time() {
    let dir = standby_testkit::Tmpfs::mount(40);
    let segments = open(dir.path()).unwrap();
    let mut end = 0;
    while segments.free_bytes() > 9 << 20 {
        let mut batch = Batch::default();
        (end..end + 4).for_each(|number| batch.put(key(number, 0), vec![7; 100 << 10]));
        segments.write(batch).unwrap();
        end += 4;
    }
    segments.write(removals((0..end).step_by(4))).unwrap();
    let expected = all(&segments);
    let image = segments.image();
    let before = files(dir.path());
    collect_all_due(&segments);
    assert_eq!(files(dir.path()), before, "a copy would free nothing");
    drop(image);
    assert_eq!(segments.reclaim().unwrap(), Reclaimed::Done);
    assert!(segments.free_bytes() > 15 << 20 && all(&segments) == expected);
}
