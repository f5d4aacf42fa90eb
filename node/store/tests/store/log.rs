//! Tests of individual log operations.

use bytes::Bytes;
use standby_core::{Entry, Epoch, Index, Position};
use standby_store::log::LogError;

use crate::support::{
    FaultyDisk, Rng, SEGMENT, at, entries, entry, open, options, read_all, try_open,
};

#[test]
fn new_log_is_empty() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, recovered) = open(&disk);
    assert_eq!(
        (recovered.base, recovered.last),
        (Position::START, Position::START)
    );
    assert_eq!((recovered.torn, recovered.damaged), (None, None));
    assert_eq!(reader.read(Index(1), 100).unwrap(), []);
    assert!(matches!(
        reader.read(Index(0), 100),
        Err(LogError::Released { .. })
    ));
    writer.sync().unwrap();
}

#[test]
fn appended_entries_are_readable_at_once_and_after_reopening() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    let all = entries(1, 1..=40, 900);
    writer.append(&all).unwrap();
    assert_eq!(read_all(&reader), all);
    writer.sync().unwrap();
    drop(writer);
    disk.crash(&mut Rng::new(7));
    let (writer, reader, recovered) = open(&disk);
    assert_eq!(recovered.last, at(1, 40));
    assert_eq!(recovered.torn, None);
    assert_eq!(read_all(&reader), all);
    assert!(writer.disk_bytes() > SEGMENT);
}

#[test]
fn read_from_the_cache_equals_one_from_the_disk() {
    let disk = FaultyDisk::default();
    let cached = standby_store::log::LogOptions {
        cache_bytes: 5000,
        ..options()
    };
    let (mut writer, reader, _) =
        standby_store::log::Log::open_on(std::sync::Arc::new(disk.clone()), cached).unwrap();
    let all = entries(1, 1..=40, 900);
    writer.append(&all).unwrap();
    for from in 1..=40_u64 {
        let read = reader.read(Index(from), 1500).unwrap();
        assert_eq!(
            read[0],
            all[usize::try_from(from - 1).unwrap()],
            "from {from}"
        );
        assert!(read.len() <= 2);
    }
}

#[test]
fn entry_larger_than_the_read_limit_is_returned_alone() {
    let (mut writer, reader, _) = open(&FaultyDisk::default());
    writer.append(&entries(1, 1..=3, 2000)).unwrap();
    assert_eq!(reader.read(Index(2), 10).unwrap(), [entry(1, 2, 2000)]);
}

#[test]
fn epochs_and_positions_are_recovered() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    writer.append(&entries(1, 1..=3, 10)).unwrap();
    writer.append(&[Entry::open(at(4, 4))]).unwrap();
    writer.append(&entries(4, 5..=6, 10)).unwrap();
    writer.sync().unwrap();
    let (_, reader, recovered) = open(&disk);
    assert_eq!(
        recovered.epochs,
        [(Epoch(1), Index(1)), (Epoch(4), Index(4))]
    );
    assert_eq!(reader.position_of(Index(3)), Some(at(1, 3)));
    assert_eq!(reader.position_of(Index(5)), Some(at(4, 5)));
    assert_eq!(reader.position_of(Index(0)), Some(Position::START));
    assert_eq!(reader.position_of(Index(7)), None);
}

#[test]
#[should_panic(expected = "must be consecutive")]
fn index_gap_panics() {
    let (mut writer, ..) = open(&FaultyDisk::default());
    drop(writer.append(&entries(1, 2..=2, 10)));
}

#[test]
#[should_panic(expected = "epochs must not decrease")]
fn decreasing_epoch_panics() {
    let (mut writer, ..) = open(&FaultyDisk::default());
    writer.append(&entries(2, 1..=1, 10)).unwrap();
    drop(writer.append(&entries(1, 2..=2, 10)));
}

#[test]
fn oversized_payload_is_rejected_and_the_log_stays_usable() {
    let (mut writer, reader, _) = open(&FaultyDisk::default());
    let max = writer.payload_max_bytes();
    let too_large = Entry::data(at(1, 1), Bytes::from(vec![0; max + 1]));
    assert!(matches!(
        writer.append(&[too_large]),
        Err(LogError::TooLarge { .. })
    ));
    let largest = Entry::data(at(1, 1), Bytes::from(vec![0; max]));
    writer.append(std::slice::from_ref(&largest)).unwrap();
    assert_eq!(reader.read(Index(1), 1).unwrap(), [largest]);
}

#[test]
fn truncated_entries_never_reappear_after_a_crash() {
    for seed in 0..50 {
        let disk = FaultyDisk::default();
        let (mut writer, reader, _) = open(&disk);
        writer.append(&entries(1, 1..=30, 500)).unwrap();
        writer.sync().unwrap();
        writer.truncate_after(Index(10)).unwrap();
        assert_eq!(reader.last(), at(1, 10));
        assert_eq!(reader.read(Index(11), 100).unwrap(), []);
        writer.append(&entries(1, 11..=12, 500)).unwrap();
        disk.crash(&mut Rng::new(seed));
        let (_, reader, recovered) = open(&disk);
        assert_eq!(recovered.damaged, None);
        assert!(recovered.last <= at(1, 12), "{}", recovered.last);
        assert!(recovered.last >= at(1, 10));
        assert_eq!(read_all(&reader)[..10], entries(1, 1..=10, 500));
    }
}

#[test]
fn reset_log_begins_after_its_base() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    writer.append(&entries(1, 1..=30, 500)).unwrap();
    writer.reset(at(3, 100)).unwrap();
    assert_eq!((writer.base(), writer.last()), (at(3, 100), at(3, 100)));
    assert!(matches!(
        reader.read(Index(100), 10),
        Err(LogError::Released { .. })
    ));
    writer.append(&entries(3, 101..=102, 10)).unwrap();
    writer.sync().unwrap();
    disk.crash(&mut Rng::new(3));
    let (_, reader, recovered) = open(&disk);
    assert_eq!((recovered.base, recovered.last), (at(3, 100), at(3, 102)));
    assert_eq!(recovered.epochs, [(Epoch(3), Index(101))]);
    assert_eq!(read_all(&reader), entries(3, 101..=102, 10));
}

#[test]
fn released_segments_are_recycled() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    let mut max = 0;
    for round in 0..40_u64 {
        writer
            .append(&entries(1 + round / 20, round * 8 + 1..=round * 8 + 8, 900))
            .unwrap();
        writer.sync().unwrap();
        writer.release_excess(Index(round * 8 + 1), 0).unwrap();
        max = max.max(disk.names().len());
    }
    // Five segments and spares, and the sync mark.
    assert!(max <= 6, "{max} files");
    assert!(writer.base().index > Index(300));
    assert!(writer.base().index < Index(313));
    let base = writer.base();
    let epochs = reader.epochs();
    assert_eq!(epochs, [(Epoch(2), base.index.next())]);
    drop(writer);
    let (_, reopened, recovered) = open(&disk);
    assert_eq!((recovered.base, recovered.last), (base, at(2, 320)));
    assert_eq!(recovered.epochs, epochs);
    assert_eq!(read_all(&reopened), read_all(&reader));
}

#[test]
fn stale_frames_of_a_recycled_file_never_come_back() {
    let disk = FaultyDisk::default();
    let (mut writer, ..) = open(&disk);
    // All frames have the same size, so stale frames lie exactly where new ones would.
    for index in 1..=200 {
        writer.append(&entries(1, index..=index, 900)).unwrap();
        writer.sync().unwrap();
        writer.release_excess(Index(index), 0).unwrap();
        let (_, reader, recovered) = open(&disk.copy());
        assert_eq!((recovered.last, recovered.torn), (at(1, index), None));
        assert_eq!(recovered.damaged, None);
        assert!(
            read_all(&reader)
                .iter()
                .all(|found| *found == entry(1, found.position.index.0, 900))
        );
    }
}

#[test]
fn reads_stay_correct_while_segments_are_released() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    writer.append(&entries(1, 1..=40, 900)).unwrap();
    writer.sync().unwrap();
    std::thread::scope(|scope| {
        let slow = scope.spawn(|| {
            let mut seen = 0;
            for from in 1..=40 {
                match reader.read(Index(from), 2000) {
                    Ok(read) => assert!(
                        read.iter()
                            .all(|found| *found == entry(1, found.position.index.0, 900))
                    ),
                    Err(LogError::Released { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
                seen += 1;
            }
            seen
        });
        for round in 0..30_u64 {
            writer.release_excess(Index(round * 2), 0).unwrap();
            writer
                .append(&entries(1, 41 + round * 2..=42 + round * 2, 900))
                .unwrap();
        }
        assert_eq!(slow.join().unwrap(), 40);
    });
}

#[test]
fn append_fails_on_a_full_disk_and_succeeds_once_space_is_freed() {
    let disk = FaultyDisk::default();
    let (mut writer, reader, _) = open(&disk);
    disk.set_space(Some(SEGMENT + 100));
    writer.append(&entries(1, 1..=5, 900)).unwrap();
    let error = writer.append(&entries(1, 6..=30, 900)).unwrap_err();
    assert!(
        matches!(
            error,
            LogError::NoSpace {
                needed_bytes: SEGMENT
            }
        ) && !error.is_fatal()
    );
    assert_eq!(read_all(&reader), entries(1, 1..=5, 900));
    disk.set_space(None);
    writer.append(&entries(1, 6..=30, 900)).unwrap();
    writer.sync().unwrap();
    assert_eq!(read_all(&reader), entries(1, 1..=30, 900));
}

#[test]
fn newer_format_is_rejected() {
    let disk = FaultyDisk::default();
    drop(open(&disk));
    disk.edit(&disk.newest_segment(), |bytes| {
        for at in [0, 4096] {
            bytes[at + 8] = 9;
            bytes[at + 12..at + 16].fill(0);
            let crc = crc32c::crc32c(&bytes[at..at + 64]);
            bytes[at + 12..at + 16].copy_from_slice(&crc.to_le_bytes());
        }
    });
    let error = try_open(&disk).unwrap_err();
    assert!(
        matches!(
            error,
            LogError::Version {
                found: 9,
                known: 1,
                ..
            }
        ),
        "{error}"
    );
}

#[test]
fn invalid_options_are_rejected() {
    for segment_bytes in [0, 8192, 16 * 1024 + 1, u64::MAX] {
        let options = standby_store::log::LogOptions {
            segment_bytes,
            ..options()
        };
        let disk = std::sync::Arc::new(FaultyDisk::default());
        let error = standby_store::log::Log::open_on(disk, options).unwrap_err();
        assert!(matches!(error, LogError::SegmentSize(_)));
    }
}

#[test]
fn bytes_after_an_index_span_segments_and_skip_released_entries() {
    let (mut writer, reader, _) = open(&FaultyDisk::default());
    // One entry per segment.
    for index in 1..=4 {
        writer.append(&entries(1, index..=index, 5_000)).unwrap();
    }
    writer.sync().unwrap();
    let frame = standby_store::log::frame_bytes(5_000) as u64;
    let frames_after = |index| reader.bytes_after(Index(index)) / frame;
    assert_eq!([0, 1, 3, 4, 9].map(frames_after), [4, 3, 1, 0, 0]);
    writer.release_excess(Index(3), 0).unwrap();
    assert_eq!(reader.base().index, Index(2));
    assert_eq!([0, 2, 3].map(frames_after), [2, 2, 1]);
}

#[test]
fn obsolete_segments_and_spares_may_be_deleted_or_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let open = || standby_store::log::Log::open(dir.path(), options()).unwrap();
    let files = |kind: &str| {
        let paths = std::fs::read_dir(dir.path()).unwrap();
        let mut paths: Vec<_> = paths.map(|entry| entry.unwrap().path()).collect();
        paths.retain(|path| path.extension().is_some_and(|extension| extension == kind));
        paths.sort();
        paths
    };
    let (mut writer, _, _) = open();
    writer.append(&entries(1, 1..=100, 900)).unwrap();
    writer.sync().unwrap();
    std::fs::remove_file(&files("segment")[0]).unwrap();
    writer.release_excess(Index(100), 0).unwrap();
    let spares = files("spare");
    std::fs::remove_file(&spares[0]).unwrap();
    std::fs::write(&spares[1], "short").unwrap();

    writer.append(&entries(1, 101..=200, 900)).unwrap();
    writer.sync().unwrap();
    drop(writer);
    let (_, _, recovered) = open();
    assert_eq!((recovered.last, recovered.damaged), (at(1, 200), None));
}
