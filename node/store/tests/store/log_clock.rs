//! The log remembers the last clock entry before its base.

use standby_core::{Entry, Index, Position};
use standby_store::limits::RECENT_CLOCKS_MAX;
use standby_store::log::ClockEntry;

use crate::support::{FaultyDisk, Rng, at, entry, open};

/// The last clock entry up to `base`, in a log that holds `all` after `start`.
fn last_clock(start: Position, all: &[Entry], base: Position) -> Option<ClockEntry> {
    let before = std::iter::once(start).chain(all.iter().map(|entry| entry.position));
    let released = before
        .zip(all)
        .filter(|(_, entry)| entry.position.index <= base.index);
    let clocks = released.filter_map(|(after, entry)| {
        let unix_ms = entry.unix_ms()?;
        Some(ClockEntry { after, unix_ms })
    });
    clocks.last()
}

#[test]
fn the_last_released_clock_entry_survives_truncations_resets_and_crashes() {
    let mut known = 0;
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let disk = FaultyDisk::default();
        let (mut writer, mut reader, _) = open(&disk);
        let (mut start, mut all, mut epoch) = (Position::START, Vec::<Entry>::new(), 1);
        for step in 0..200 {
            let (base, last) = (writer.base().index.0, writer.last().index.0);
            let retained = Index(base + rng.below(last - base + 1));
            match rng.below(40) {
                0 => {
                    start = at(epoch, last + 5);
                    writer.reset(start).unwrap();
                    all.clear();
                }
                1..4 => {
                    writer.truncate_after(retained).unwrap();
                    epoch += 1;
                }
                4..7 => {
                    drop((writer, reader));
                    disk.crash(&mut rng);
                    (writer, reader, _) = open(&disk);
                }
                7..14 => writer.release_excess(retained.next(), 0).unwrap(),
                kind => {
                    all.push(if kind < 18 {
                        Entry::clock(at(epoch, last + 1), step)
                    } else {
                        entry(epoch, last + 1, 2_000)
                    });
                    writer.append(&all[all.len() - 1..]).unwrap();
                }
            }
            all.retain(|entry| entry.position.index <= writer.last().index);
            let (base, clock) = reader.base_with_clock();
            assert_eq!(
                clock,
                last_clock(start, &all, base),
                "seed {seed}, step {step}"
            );
            let newest = last_clock(start, &all, writer.last());
            assert_eq!(reader.last_clock(), newest, "seed {seed}, step {step}");
            known += usize::from(clock.is_some());
        }
    }
    assert!(known > 1_000, "{known}");
}

#[test]
fn a_truncation_past_the_remembered_clock_entries_leaves_the_last_one_unknown() {
    let (mut writer, reader, _) = open(&FaultyDisk::default());
    let clocks = (1..=RECENT_CLOCKS_MAX as u64 + 2).map(|n| Entry::clock(at(1, n), n));
    writer.append(&clocks.collect::<Vec<_>>()).unwrap();
    writer.truncate_after(Index(2)).unwrap();
    writer.release_excess(Index(3), 0).unwrap();
    assert_eq!(reader.base_with_clock(), (at(1, 2), None));
}

#[test]
fn a_damaged_record_of_the_clock_entry_is_ignored() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    let entries = [Entry::clock(at(1, 1), 7), entry(1, 2, 10)];
    writer.append(&entries).unwrap();
    writer.truncate_after(Index(1)).unwrap();
    writer.release_excess(Index(2), 0).unwrap();
    assert!(reader.base_with_clock().1.is_some());
    drop((writer, reader));
    for offset in 1024..1052 {
        let disk = disk.copy();
        disk.edit(&disk.newest_segment(), |bytes| bytes[offset] ^= 1);
        let (_, reader, recovered) = open(&disk);
        assert_eq!(reader.base_with_clock(), (at(1, 1), None));
        assert_eq!(recovered.damaged, None);
    }
}

#[test]
fn the_record_of_version_1_is_read() {
    // The segment that these steps left when the record was introduced.
    const SEGMENT: &[u8] = include_bytes!("../fixtures/previous-clock-1");
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    let unix_ms = 1_799_089_207_079;
    let entries = [
        entry(3, 1, 10),
        Entry::clock(at(3, 2), unix_ms),
        entry(3, 3, 10),
    ];
    writer.append(&entries).unwrap();
    writer.truncate_after(Index(2)).unwrap();
    writer.release_excess(Index(3), 0).unwrap();
    drop((writer, reader));
    disk.edit(&disk.newest_segment(), |bytes| *bytes = SEGMENT.to_vec());
    let after = at(3, 1);
    let expected = (at(3, 2), Some(ClockEntry { after, unix_ms }));
    assert_eq!(open(&disk).1.base_with_clock(), expected);
}
