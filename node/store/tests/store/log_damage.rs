//! Tests that recovery truncates torn tails and reports corruption.

use standby_core::{Index, Position};
use standby_store::disk::Disk as _;
use standby_store::log::{
    FRAME_HEADER_BYTES, FRAMES_START, FrameContext, Log, LogError, frame_bytes,
};

use crate::support::{Fault, FaultyDisk, Rng, at, entries, entry, open, read_all, try_open};

#[test]
fn torn_tail_is_truncated_at_any_offset() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=3, 100)).unwrap();
    writer.sync().unwrap();
    writer.append(&entries(1, 4..=4, 100)).unwrap();
    drop(writer);
    let name = disk.newest_segment();
    let frame = frame_bytes(100);
    let start = FRAMES_START as usize + 3 * frame;
    let used = FRAME_HEADER_BYTES + 100;
    for kept in 0..used {
        let torn = disk.copy();
        torn.edit(&name, |bytes| bytes[start + kept..start + frame].fill(0));
        // Until its segment number is written, a frame is indistinguishable from stale data.
        let (mut writer, reader, recovered) = open(&torn);
        assert_eq!(
            (recovered.last, recovered.damaged),
            (at(1, 3), None),
            "{kept} bytes kept"
        );
        assert_eq!(
            recovered.torn.is_some(),
            kept >= 32 || kept > 24,
            "{kept} bytes kept"
        );
        writer.append(&entries(2, 4..=6, 50)).unwrap();
        writer.sync().unwrap();
        let mut expected = entries(1, 1..=3, 100);
        expected.extend(entries(2, 4..=6, 50));
        assert_eq!(read_all(&reader), expected);
        drop(writer);
        let (_, reader, recovered) = open(&torn);
        assert_eq!((recovered.last, recovered.torn), (at(2, 6), None));
        assert_eq!(read_all(&reader), expected);
    }
}

#[test]
fn flipped_bit_below_the_known_durable_offset_is_damage() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    for index in 1..=4 {
        writer.append(&entries(1, index..=index, 100)).unwrap();
        writer.sync().unwrap();
    }
    drop(writer);
    let name = disk.newest_segment();
    let frame = frame_bytes(100);
    let start = FRAMES_START as usize;
    let used = FRAME_HEADER_BYTES + 100;
    for bit in 0..used * 8 {
        for (broken, last) in [(0, Position::START), (2, at(1, 2))] {
            let flipped = disk.copy();
            flipped.edit(&name, |bytes| {
                bytes[start + broken * frame + bit / 8] ^= 1 << (bit % 8);
            });
            let (mut writer, reader, recovered) = open(&flipped);
            let damage = recovered.damaged.expect("corruption is detected");
            assert_eq!(damage.after, last);
            assert_eq!(damage.offset, (start + broken * frame) as u64);
            assert_eq!((recovered.last, reader.last()), (last, last));
            let next = last.index.0 + 1;
            let result = writer.append(&entries(2, next..=next, 10));
            assert!(matches!(result, Err(LogError::Damaged(_))));
        }
    }
}

#[test]
fn flipped_bit_above_the_known_durable_offset_is_a_torn_tail() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=2, 100)).unwrap();
    writer.sync().unwrap();
    writer.append(&entries(1, 3..=5, 100)).unwrap();
    drop(writer);
    let name = disk.newest_segment();
    let frame = frame_bytes(100);
    let start = FRAMES_START as usize + 2 * frame;
    for bit in 0..(FRAME_HEADER_BYTES + 100) * 8 {
        let flipped = disk.copy();
        flipped.edit(&name, |bytes| bytes[start + bit / 8] ^= 1 << (bit % 8));
        let (mut writer, _, recovered) = open(&flipped);
        assert_eq!(
            (recovered.last, recovered.damaged),
            (at(1, 2), None),
            "bit {bit}"
        );
        let torn = recovered
            .torn
            .expect("the following entries are truncated too");
        assert_eq!((torn.after, torn.bytes), (at(1, 2), 3 * frame as u64));
        writer.append(&entries(1, 3..=3, 100)).unwrap();
        drop(writer);
        let (_, _, recovered) = open(&flipped);
        assert_eq!(
            recovered.last,
            at(1, 3),
            "truncated entries must not reappear after new ones"
        );
    }
}

#[test]
fn mark_makes_damage_to_the_last_entries_detectable() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=2, 100)).unwrap();
    writer.mark().unwrap();
    let accesses = disk.accesses();
    writer.mark().unwrap();
    assert_eq!(
        disk.accesses(),
        accesses,
        "an unchanged mark is not rewritten"
    );
    drop(writer);
    disk.edit(&disk.newest_segment(), |bytes| bytes[8192 + 50] ^= 1);
    let (.., recovered) = open(&disk);
    assert_eq!(
        recovered.damaged.map(|damage| damage.after),
        Some(Position::START)
    );
}

#[test]
fn one_bad_header_copy_is_tolerated_and_two_are_damage() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=40, 900)).unwrap();
    writer.sync().unwrap();
    drop(writer);
    for (number, name) in disk.segments().iter().enumerate() {
        for copies in [&[0][..], &[4096], &[0, 4096]] {
            let flipped = disk.copy();
            flipped.edit(name, |bytes| {
                for at in copies {
                    bytes[at + 33] ^= 4;
                }
            });
            let (mut writer, reader, recovered) = open(&flipped);
            assert_eq!(
                recovered.damaged.is_some(),
                copies.len() == 2,
                "{name} {copies:?}"
            );
            if copies.len() == 1 {
                assert_eq!(reader.last(), at(1, 40));
            } else {
                assert!(reader.last() < at(1, 40));
                assert_eq!(
                    read_all(&reader).len() as u64,
                    reader.last().index.0,
                    "{number}"
                );
                let next = recovered.last.index.0 + 1;
                writer.truncate_after(recovered.last.index).unwrap();
                writer.append(&entries(2, next..=next, 10)).unwrap();
                writer.sync().unwrap();
                drop(writer);
                let (.., recovered) = open(&flipped);
                assert_eq!((recovered.last, recovered.damaged), (at(2, next), None));
            }
        }
    }
}

#[test]
fn damage_persists_until_the_log_is_truncated_or_reset() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=40, 900)).unwrap();
    writer.sync().unwrap();
    drop(writer);
    disk.edit(&disk.segments()[0], |bytes| bytes[8192 + 2000] ^= 1);
    for _ in 0..3 {
        let (.., recovered) = open(&disk);
        assert_eq!(recovered.last, at(1, 2));
        assert!(recovered.damaged.is_some());
    }
    let reset = disk.copy();
    let (mut writer, ..) = open(&disk);
    writer.truncate_after(Index(2)).unwrap();
    writer.append(&entries(2, 3..=5, 10)).unwrap();
    writer.sync().unwrap();
    let (.., recovered) = open(&disk);
    assert_eq!((recovered.last, recovered.damaged), (at(2, 5), None));
    let (mut writer, ..) = open(&reset);
    writer.reset(at(2, 50)).unwrap();
    drop(writer);
    let (.., recovered) = open(&reset);
    assert_eq!((recovered.base, recovered.last), (at(2, 50), at(2, 50)));
    assert_eq!(recovered.damaged, None);
}

#[test]
fn lost_zeroed_or_outdated_newest_segment_is_damage() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=10, 900)).unwrap();
    writer.sync().unwrap();
    let name = disk.newest_segment();
    let outdated = disk.content(&name);
    writer.append(&entries(1, 11..=12, 900)).unwrap();
    writer.sync().unwrap();
    drop(writer);
    for contents in [None, Some(vec![0; outdated.len()]), Some(outdated)] {
        let damaged = disk.copy();
        match contents {
            None => damaged.remove(&name).unwrap(),
            Some(contents) => damaged.edit(&name, |bytes| *bytes = contents),
        }
        let salvaged = Log::salvage_on(&damaged, at(1, 1), &mut |_| Ok(())).unwrap();
        assert_eq!(
            (salvaged.is_lossless(), salvaged.highest),
            (false, Index(12))
        );
        // A start must not erase the proof, and neither must a truncation that is interrupted.
        for access in 0.. {
            let copy = damaged.copy();
            let (mut writer, _, recovered) = open(&copy);
            assert!(recovered.damaged.is_some());
            copy.fail_at(copy.accesses() + access, Fault::Torn(0));
            let truncated = writer.truncate_after(recovered.last.index);
            copy.kill();
            let is_truncated = copy.newest_segment() > name;
            assert!(
                open(&copy).2.damaged.is_some() || is_truncated,
                "access {access}"
            );
            if truncated.is_ok() {
                assert_eq!(open(&copy).2.damaged, None);
                break;
            }
        }
    }
}

#[test]
fn shortened_segment_file_is_damage() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=4, 900)).unwrap();
    writer.sync().unwrap();
    drop(writer);
    for kept in [64, 5000, 8192, 9200, 16 * 1024 - 1] {
        let shortened = disk.copy();
        shortened.edit(&shortened.newest_segment(), |bytes| bytes.truncate(kept));
        let (mut writer, _, recovered) = open(&shortened);
        assert!(recovered.damaged.is_some(), "{kept} bytes");
        writer.truncate_after(recovered.last.index).unwrap();
        drop(writer);
        assert_eq!(open(&shortened).2.damaged, None);
    }
}

#[test]
fn corruption_never_yields_a_wrong_entry_or_a_silent_loss() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    for index in 1..=60 {
        writer.append(&entries(1, index..=index, 700)).unwrap();
        writer.sync().unwrap();
        writer
            .release_excess(Index(index.saturating_sub(30)), 0)
            .unwrap();
    }
    // Only a later frame records that entry 60 is durable.
    writer.append(&entries(1, 61..=61, 700)).unwrap();
    drop(writer);
    let mut rng = Rng::new(11);
    let intact = open(&disk.copy()).2;
    for name in disk.names() {
        let size = disk.content(&name).len();
        for at in (0..size).step_by(37) {
            let flipped = disk.copy();
            flipped.edit(&name, |bytes| bytes[at] ^= 1 << rng.below(8));
            let (_, reader, recovered) = open(&flipped);
            let found = read_all(&reader);
            assert!(
                found
                    .iter()
                    .all(|found| *found == entry(1, found.position.index.0, 700))
            );
            let lost = recovered.last.index < Index(60) || recovered.base != intact.base;
            assert!(
                !lost || recovered.damaged.is_some(),
                "{name} byte {at}: {recovered:?}"
            );
        }
    }
}

/// Gives the frame at `start` the entry kind 9, with a valid checksum.
fn make_kind_unknown(segment: &mut [u8], start: usize, payload: usize) {
    let number = |at: usize| u64::from_le_bytes(segment[at..at + 8].try_into().unwrap());
    let seed = FrameContext::of_segment(number(16), number(24)).seed;
    let frame = &mut segment[start..start + FRAME_HEADER_BYTES + payload];
    frame[36] = 9;
    let crc = crc32c::crc32c_append(crc32c::crc32c_append(seed, &frame[..4]), &frame[8..]);
    frame[4..8].copy_from_slice(&crc.to_le_bytes());
}

#[test]
fn entry_of_a_newer_version_is_neither_damage_nor_a_torn_tail() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    for index in 1..=3 {
        writer.append(&entries(1, index..=index, 100)).unwrap();
        writer.sync().unwrap();
    }
    drop(writer);
    let name = disk.newest_segment();
    let start = |frame: usize| FRAMES_START as usize + frame * frame_bytes(100);
    // In durable data, at the unmarked end, and behind a torn frame.
    for (newer, torn) in [(0, None), (2, None), (2, Some(1))] {
        let disk = disk.copy();
        disk.edit(&name, |bytes| {
            make_kind_unknown(bytes, start(newer), 100);
            if let Some(torn) = torn {
                bytes[start(torn) + FRAME_HEADER_BYTES] ^= 1;
            }
        });
        let before = (disk.names(), disk.content(&name));
        let Err(error) = try_open(&disk) else {
            panic!("the log opened with frame {newer} of a newer version");
        };
        assert!(matches!(error, LogError::NewerEntry { kind: 9, .. }));
        assert!(error.to_string().contains("written by a newer version"));
        assert_eq!((disk.names(), disk.content(&name)), before);
    }
}

/// Flips a bit in each frame in turn, under a state at each position.
#[test]
fn salvage_keeps_the_entries_that_continue_the_state() {
    const LAST: u64 = 12;
    let disk = FaultyDisk::default();
    let written = entries(1, 1..=LAST, 2000);
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=5, 2000)).unwrap();
    // These must not come back.
    writer.append(&entries(1, 6..=7, 1000)).unwrap();
    writer.truncate_after(Index(5)).unwrap();
    writer.append(&written[5..]).unwrap();
    writer.sync().unwrap();
    writer.mark().unwrap();
    drop(writer);
    for bad in &written {
        let damaged = disk.copy();
        let mut flips = 0;
        for name in disk
            .names()
            .iter()
            .filter(|name| name.ends_with(".segment"))
        {
            damaged.edit(name, |bytes| {
                let mut windows = bytes.windows(bad.payload.len());
                if let Some(offset) = windows.position(|window| window == bad.payload) {
                    bytes[offset] ^= 1;
                    flips += 1;
                }
            });
        }
        assert_eq!(flips, 1);
        let bad = bad.position.index.0;
        for applied in 1..=LAST {
            let mut kept = Vec::new();
            let found = Log::salvage_on(&damaged, at(1, applied), &mut |entry| {
                kept.push(entry);
                Ok(())
            });
            let found = found.unwrap();
            let case = format!("bad {bad}, applied {applied}");
            let last = if bad <= applied { LAST } else { bad - 1 };
            assert_eq!(found.last, at(1, last), "{case}");
            assert_eq!(kept, entries(1, applied + 1..=last, 2000), "{case}");
            assert_eq!(found.is_lossless(), bad <= applied && bad < LAST, "{case}");
        }
    }
    let other = Log::salvage_on(&disk, at(0, 3), &mut |_| panic!("another history was kept"));
    assert!(!other.unwrap().is_lossless());
}
