//! A volume's files in memory, and random damage to them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};

/// The `--zeo-blob-dir` of a history that has one. It is in the volume, so that it is copied along.
pub const BLOB_DIR: &str = "shared-blobs";

/// The kinds of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Log,
    /// The files of fjall, which has ZEO's index or etcd's list of segments.
    Index,
    /// etcd's segments or ZEO's record files.
    Records,
    /// Blobs and stages.
    Blobs,
    Small,
}

impl Part {
    pub fn of(path: &Path) -> Self {
        let names: Vec<_> = path.iter().filter_map(|name| name.to_str()).collect();
        match names[..] {
            ["log", ..] => Self::Log,
            ["engine", "records", ..] | ["engine", _, "segments", ..] => Self::Records,
            ["engine", "blobs" | "stages", ..] | [BLOB_DIR, ..] => Self::Blobs,
            ["engine", _, ..] => Self::Index,
            _ => Self::Small,
        }
    }
}

#[derive(Clone, Default)]
pub struct Files {
    dirs: BTreeSet<PathBuf>,
    pub contents: BTreeMap<PathBuf, Vec<u8>>,
}

/// The length without the preallocated zeros.
fn used_bytes(bytes: &[u8]) -> usize {
    bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}

impl Files {
    pub fn read(root: &Path) -> Self {
        let mut files = Self::default();
        let mut unread = vec![PathBuf::new()];
        while let Some(dir) = unread.pop() {
            for entry in fs::read_dir(root.join(&dir)).expect("list") {
                let path = dir.join(entry.expect("list").file_name());
                if root.join(&path).is_dir() {
                    unread.push(path);
                } else {
                    let bytes = fs::read(root.join(&path)).expect("read");
                    files.contents.insert(path, bytes);
                }
            }
            files.dirs.insert(dir);
        }
        files
    }

    pub fn write(&self, root: &Path) {
        for dir in &self.dirs {
            fs::create_dir_all(root.join(dir)).expect("create the directory");
        }
        for (path, bytes) in &self.contents {
            fs::write(root.join(path), bytes).expect("write the file");
        }
    }

    /// Adds a file in a directory of the volume.
    pub fn add(&mut self, path: &str, bytes: &[u8]) {
        let path = PathBuf::from(path);
        self.dirs.extend(path.parent().map(Path::to_owned));
        self.contents.insert(path, bytes.to_vec());
    }

    /// The files that only one side has, or whose contents differ.
    pub fn differences<'a>(&'a self, other: &'a Self) -> BTreeSet<&'a PathBuf> {
        let paths = self.contents.keys().chain(other.contents.keys());
        paths
            .filter(|path| self.contents.get(*path) != other.contents.get(*path))
            .collect()
    }

    /// Replaces all files of `part` by those of `other`.
    pub fn take_part(&mut self, part: Part, other: &Self) {
        let is_taken = |path: &PathBuf| Part::of(path) == part;
        self.dirs.retain(|path| !is_taken(path));
        self.dirs
            .extend(other.dirs.iter().filter(|path| is_taken(path)).cloned());
        self.contents.retain(|path, _| !is_taken(path));
        self.contents.extend(
            other
                .contents
                .clone()
                .into_iter()
                .filter(|(path, _)| is_taken(path)),
        );
    }

    /// The files of `part` that have data, oldest first.
    fn used(&mut self, part: Part) -> impl Iterator<Item = (&PathBuf, &mut Vec<u8>)> {
        self.contents.iter_mut().filter(move |(path, bytes)| {
            Part::of(path) == part
                && path.extension().is_none_or(|kind| kind != "spare")
                && bytes.iter().any(|byte| *byte != 0)
        })
    }

    /// Removes the last `count` bytes of data from the newest file of `part`.
    pub fn shorten_newest(&mut self, part: Part, count: usize) {
        if let Some((_, bytes)) = self.used(part).last() {
            bytes.truncate(used_bytes(bytes).saturating_sub(count));
        }
    }

    /// Whether any of the wanted files has `text`.
    pub fn have(&self, text: &[u8], is_wanted: impl Fn(&Path) -> bool) -> bool {
        let mut wanted = self.contents.iter().filter(|(path, _)| is_wanted(path));
        wanted.any(|(_, bytes)| bytes.windows(text.len()).any(|window| window == text))
    }

    /// Flips a bit in the record or the log entry that has `value`.
    pub fn flip_value(&mut self, part: Part, value: &str) {
        for (_, bytes) in self.used(part) {
            if let Some(at) = bytes
                .windows(value.len())
                .position(|text| text == value.as_bytes())
            {
                bytes[at] ^= 1;
            }
        }
    }

    /// Inflicts one random damage, and describes it. `older` are earlier copies of the volume.
    pub fn damage(&mut self, rng: &mut StdRng, older: &[Self], targets: &[String]) -> String {
        use Part::{Blobs, Index, Log, Records, Small};
        let mut parts = vec![
            Log, Log, Index, Index, Index, Records, Records, Records, Blobs, Small,
        ];
        parts.retain(|part| *part == Index || self.used(*part).next().is_some());
        let part = *parts.choose(rng).expect("a part");
        let moment = rng.random_range(0..older.len());
        match (rng.random_range(0..22), targets.last()) {
            (0..6, _) => {
                self.take_part(part, &older[moment]);
                format!("{part:?} is from moment {moment}")
            }
            (6, _) => {
                self.take_part(part, &Self::default());
                format!("{part:?} is missing")
            }
            (7, _) => {
                self.shorten_newest(Log, rng.random_range(1..2_000));
                self.shorten_newest(Records, rng.random_range(1..2_000));
                "the newest files are short".to_owned()
            }
            (8..11, Some(value)) => {
                self.flip_value(Records, value);
                format!("the record of {value} is damaged")
            }
            (11..13, _) => {
                // The records are then ahead of the checkpoint, as after a kill.
                self.take_part(Index, &older[older.len() - 1]);
                self.shorten_newest(Log, rng.random_range(1..4_000));
                "the last checkpoint is missing, and the log is short".to_owned()
            }
            (13, _) => {
                self.take_part(Log, &older[moment]);
                self.take_part(Index, &Self::default());
                format!("the index is missing, and the log is from moment {moment}")
            }
            _ => self.damage_file(rng, part, &older[moment]),
        }
    }

    fn damage_file(&mut self, rng: &mut StdRng, part: Part, older: &Self) -> String {
        // Most of fjall's files are its own bookkeeping, so the journal and its mark are preferred.
        let wants_journal = part == Part::Index && rng.random_bool(0.5);
        let files = self
            .used(part)
            .filter(|(path, _)| !wants_journal || path.extension().is_some());
        let Some((path, bytes)) = files.choose(rng) else {
            return "nothing".to_owned();
        };
        let path = path.clone();
        let at = rng.random_range(0..used_bytes(bytes));
        let what = match (rng.random_range(0..6), older.contents.get(&path)) {
            (0, Some(old)) => {
                bytes.clone_from(old);
                "is older".to_owned()
            }
            (0 | 1, _) => {
                self.contents.remove(&path);
                "is missing".to_owned()
            }
            (2, _) => {
                bytes.truncate(at);
                format!("ends at byte {at}")
            }
            _ => {
                bytes[at] ^= rng.random_range(1..=u8::MAX);
                format!("is damaged at byte {at}")
            }
        };
        format!("{} {what}", path.display())
    }
}
