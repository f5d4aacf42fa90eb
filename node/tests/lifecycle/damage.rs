//! Damages a random file of a volume.
//!
//! Every read must then be right, or fail and name the damage.
//!
//! - A node with an intact peer becomes whole after restarts. Its volume is replaced only after a
//!   finding of the scrub, or an error that advises `repair`.
//! - A sole copy serves every entry that the damage did not touch, through a base backup, a resync,
//!   an export, a pack and a scrub. Only while a file of its engine is damaged may copies of it
//!   fail.
//! - A sole copy that does not start is salvaged. After a damaged log, it holds an earlier state.
//!   After a damaged engine, it lacks only what the salvage has named.

use std::fmt;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::process::files_below;

/// The kinds of files. Each is equally likely, whatever its number of files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Log,
    Table,
    /// The engine's journals, manifests and markers.
    Engine,
    Segment,
    Records,
    /// A blob, or the stage that becomes one.
    Blob,
    Identity,
    /// The other files in the volume's top directory.
    Small,
}

impl Part {
    const ALL: [Self; 8] = [
        Self::Log,
        Self::Table,
        Self::Engine,
        Self::Segment,
        Self::Records,
        Self::Blob,
        Self::Identity,
        Self::Small,
    ];

    fn of(file: &Path) -> Option<Self> {
        let names: Vec<_> = file.iter().filter_map(|name| name.to_str()).collect();
        Some(match names[..] {
            ["identity"] => Self::Identity,
            [_] => Self::Small,
            ["log", _] => Self::Log,
            ["engine", "records", _] => Self::Records,
            ["engine", "blobs" | "stages", ..] => Self::Blob,
            ["engine", .., "segments", _] => Self::Segment,
            ["engine", .., "tables", _] => Self::Table,
            ["engine", ..] => Self::Engine,
            _ => return None,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Flip { offset: u64, mask: u8 },
    Truncate { length: u64 },
    Delete,
}

pub struct Damage {
    pub part: Part,
    /// The path relative to the volume.
    pub file: PathBuf,
    change: Change,
}

impl fmt::Display for Damage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?} of {}", self.change, self.file.display())
    }
}

impl Damage {
    /// Whether the storage engine's own files are damaged. A backup, a resync or an export cannot skip
    /// such damage.
    pub fn is_in_engine(&self) -> bool {
        matches!(self.part, Part::Table | Part::Segment | Part::Engine)
    }

    /// The most keys or objects that this damage can make unreadable.
    pub fn entries_max(&self) -> usize {
        match (self.part, self.change) {
            (Part::Records, Change::Flip { .. }) | (Part::Blob, _) => 1,
            (Part::Records | Part::Table | Part::Segment | Part::Engine, _) => usize::MAX,
            (Part::Log | Part::Identity | Part::Small, _) => 0,
        }
    }

    /// Deletes or truncates a random file that has data, or flips bits in it.
    pub fn inflict(volume: &Path, rng: &mut StdRng) -> Result<Self> {
        let mut parts = Part::ALL;
        parts.shuffle(rng);
        let action = rng.random_range(0..5);
        let share = rng.random::<u16>();
        let mask = rng.random();
        let mut files = files_below(volume.to_owned());
        files.sort();
        let files = files
            .iter()
            .filter_map(|file| file.strip_prefix(volume).ok());
        let is_used =
            |file: &&Path| fs::metadata(volume.join(file)).is_ok_and(|metadata| metadata.len() > 0);
        let files: Vec<_> = files.filter(is_used).collect();
        let damage = |part| {
            let mut candidates = files.clone();
            candidates.retain(|file| Part::of(file) == Some(part));
            let file = *candidates.choose(rng)?;
            // A running node may remove the file at any time.
            let used = used_bytes(&fs::read(volume.join(file)).ok()?)?;
            let offset = (used * u64::from(share)) >> u16::BITS;
            let change = match action {
                0 => Change::Delete,
                1 => Change::Truncate { length: offset },
                _ => Change::Flip {
                    offset,
                    mask: u8::max(mask, 1),
                },
            };
            change.apply(&volume.join(file)).ok()?;
            let file = file.to_owned();
            Some(Self { part, file, change })
        };
        let inflicted = parts.into_iter().find_map(damage);
        inflicted.context("the volume has no file to damage")
    }
}

impl Change {
    fn apply(self, path: &Path) -> std::io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        match self {
            Self::Flip { offset, mask } => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, offset)?;
                file.write_all_at(&[byte[0] ^ mask], offset)
            }
            Self::Truncate { length } => file.set_len(length),
            Self::Delete => fs::remove_file(path),
        }
    }
}

/// The length without preallocated zeros, or `None` if there is nothing else.
fn used_bytes(bytes: &[u8]) -> Option<u64> {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut blocks = bytes.chunks(ZEROS.len());
    let last = blocks.rposition(|block| *block != ZEROS[..block.len()])?;
    let end = bytes.len().min((last + 1) * ZEROS.len());
    Some(bytes[..end].iter().rposition(|byte| *byte != 0)? as u64 + 1)
}
