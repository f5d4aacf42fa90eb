//! Giving back the disk space of removed pairs.

#![allow(clippy::unwrap_used, reason = "a test ends where it fails")]

use std::ops::Bound;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use standby_store::engine::{Batch, Engine, FjallEngine, FjallOptions, Reclaimed};

const MIB: u64 = 1 << 20;
const VALUE_BYTES: usize = 64 << 10;

fn open(dir: &Path) -> FjallEngine {
    let options = FjallOptions {
        memtable_bytes: MIB,
        ..FjallOptions::with_hot_keys_from(b"s")
    };
    FjallEngine::open(dir, &options).unwrap()
}

fn write(engine: &FjallEngine, number: u32, value: Option<Vec<u8>>) {
    let mut batch = Batch::default();
    let key = [&b"r"[..], &number.to_be_bytes()].concat();
    match value {
        Some(value) => batch.put(key, value),
        None => batch.remove(key),
    }
    batch.put(&b"s"[..], number.to_be_bytes().to_vec());
    engine.write(batch).unwrap();
}

fn fill(engine: &FjallEngine, bytes: u64) -> u32 {
    let count = u32::try_from(bytes / VALUE_BYTES as u64).unwrap();
    (0..count).for_each(|number| write(engine, number, Some(vec![7; VALUE_BYTES])));
    count
}

/// Nothing that could be compressed.
fn noise(seed: u32) -> Vec<u8> {
    let mut state = u64::from(seed) + 1;
    let next = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 56) as u8
    };
    std::iter::repeat_with(next).take(VALUE_BYTES).collect()
}

fn records(engine: &FjallEngine) -> usize {
    let (from, to) = (Bound::Included(&b"r"[..]), Bound::Excluded(&b"s"[..]));
    engine.range(from, to).map(Result::unwrap).count()
}

/// What the sorted files take, also those that nobody needs any more.
fn files_bytes(dir: &Path) -> u64 {
    let entries = std::fs::read_dir(dir).unwrap().map(Result::unwrap);
    let bytes = entries.map(|entry| match entry.metadata().unwrap() {
        metadata if metadata.is_dir() => files_bytes(&entry.path()),
        metadata => metadata.len(),
    });
    bytes.sum()
}

#[test]
fn removed_pairs_take_no_space_afterwards_and_writes_go_on_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let engine = open(dir.path());
    let count = fill(&engine, 32 * MIB);
    let image = engine.snapshot();
    (1..count).for_each(|number| write(&engine, number, None));
    assert!(engine.disk_bytes() > 30 * MIB, "they are only marked");

    let ended = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let numbers = (count..).take_while(|_| !ended.load(Ordering::Relaxed));
            numbers
                .map(|number| write(&engine, number, Some(vec![8; 10])))
                .count()
        });
        assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
        ended.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert!(written > 0);
    assert_eq!(records(&engine), 1 + written);
    let all = (Bound::Unbounded, Bound::Unbounded);
    assert_eq!(
        image.range(all.0, all.1).count(),
        count as usize + 1,
        "an image keeps what it has"
    );

    drop(image);
    assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
    let left = written as u64 * 200 + 2 * MIB;
    assert!(engine.disk_bytes() < left, "{} bytes", engine.disk_bytes());
    let files = files_bytes(&dir.path().join("1/keyspaces"));
    assert!(files < left, "{files} bytes of files");
    drop(engine);
    assert_eq!(records(&open(dir.path())), 1 + written);
}

/// A small file system in memory, unmounted when dropped.
struct Mounted<'a>(&'a Path);

impl<'a> Mounted<'a> {
    /// Mounts a tmpfs of `size` on `dir`, or fails the test with the reason.
    fn on(dir: &'a Path, size: &str) -> Self {
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "none"])
            .arg(dir)
            .output()
            .expect("disk-full tests need the `mount` program");
        assert!(
            mount.status.success(),
            "disk-full tests mount a tmpfs, which needs root (CAP_SYS_ADMIN): {}",
            String::from_utf8_lossy(&mount.stderr).trim()
        );
        Self(dir)
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).status();
    }
}

#[test]
fn what_a_snapshot_kept_is_let_go_of_before_it_is_looked_for_room() {
    let dir = tempfile::tempdir().unwrap();
    let _mounted = Mounted::on(dir.path(), "380m");
    let engine = open(&dir.path().join("engine"));
    (0..1_600).for_each(|number| write(&engine, number, Some(noise(number))));
    let image = engine.snapshot();
    assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
    let refused = engine.reclaim().unwrap();
    assert!(
        matches!(refused, Reclaimed::InsufficientSpace { .. }),
        "{refused:?}"
    );
    drop(image);
    assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
}

#[test]
fn a_disk_without_room_for_what_is_left_is_not_filled() {
    let dir = tempfile::tempdir().unwrap();
    let _mounted = Mounted::on(dir.path(), "432m");
    let engine = open(&dir.path().join("engine"));
    let count = fill(&engine, 176 * MIB);
    let refused = engine.reclaim().unwrap();
    assert!(
        matches!(refused, Reclaimed::InsufficientSpace { needed_bytes, free_bytes }
        if needed_bytes > 176 * MIB && free_bytes < 176 * MIB),
        "{refused:?}"
    );
    // The more is dead, the less room it takes.
    (8..count).for_each(|number| write(&engine, number, None));
    assert_eq!(engine.reclaim().unwrap(), Reclaimed::Done);
    assert!(engine.disk_bytes() < 2 * MIB);
    assert_eq!(records(&engine), 8);
}
