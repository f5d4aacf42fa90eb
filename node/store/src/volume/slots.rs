//! The view file, which is updated atomically in place. It has two fixed-size slots, each with a
//! checksummed value and a sequence number. The higher number is current, and the next write goes
//! to the other slot.
//!
//! Replacing a file by rename costs two file system journal commits, about ten times one write and
//! sync, and a failover waits for two stored views.
//!
//! A torn write leaves the other slot, which holds the newest value that the node has acted on.
//! [`Slots::mirror`] copies the newest value to both slots, after which either may be corrupted.

use std::io;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::checksummed::{self, Dir, Record};
use super::error::VolumeError;
use super::files::{STATE_FILE, is_volume_removed};
use crate::disk::DiskFile;
use crate::limits::SLOT_BYTES;

/// A value with its sequence number.
#[derive(Serialize, Deserialize)]
struct Numbered<T> {
    number: u64,
    stored: T,
}

impl<T: Record> Record for Numbered<T> {
    const MAGIC: &'static str = T::MAGIC;
    const VERSIONS: RangeInclusive<u32> = T::VERSIONS;

    fn version(&self) -> u32 {
        self.stored.version()
    }
}

/// The state of a two-slot file.
#[derive(Clone, Debug)]
pub(super) struct Slots {
    number: u64,
    newest: u64,
    /// The encoded contents of the newest slot.
    text: Vec<u8>,
    /// Whether both slots hold the newest value.
    mirrored: bool,
}

/// The contents of one slot.
enum Slot<T> {
    Unused,
    Damaged(VolumeError),
    Valid(Numbered<T>, Vec<u8>),
}

fn at(slot: u64) -> u64 {
    slot * SLOT_BYTES as u64
}

fn slot_of<T: Record>(
    dir: Dir<'_>,
    file: &dyn DiskFile,
    slot: u64,
) -> Result<Slot<T>, VolumeError> {
    let path = dir.path.join(STATE_FILE);
    let mut text = vec![0; SLOT_BYTES];
    let read = file
        .read_at(&mut text, at(slot))
        .map_err(VolumeError::io("read", &path))?;
    text.truncate(read);
    if read == SLOT_BYTES && text.iter().all(|byte| *byte == 0) {
        return Ok(Slot::Unused);
    }
    match checksummed::decode(&path, &text) {
        Ok(numbered) => Ok(Slot::Valid(numbered, text)),
        Err(newer @ VolumeError::Version { .. }) => Err(newer),
        Err(damage) => Ok(Slot::Damaged(damage)),
    }
}

/// Reads the newest value. Returns `None` only if the file does not exist.
pub(super) fn read<T: Record>(dir: Dir<'_>) -> Result<Option<(T, Slots)>, VolumeError> {
    let path = dir.path.join(STATE_FILE);
    let file = match dir.disk.open(STATE_FILE) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(VolumeError::io("open", &path))?,
    };
    let mut found: Option<(T, Slots)> = None;
    let mut damage = None;
    for slot in [0, 1] {
        match slot_of::<T>(dir, file.as_ref(), slot)? {
            Slot::Unused => {}
            Slot::Damaged(error) => damage = Some(error),
            Slot::Valid(Numbered { number, stored }, text) => {
                if let Some((_, before)) = &mut found
                    && before.number >= number
                {
                    before.mirrored = before.number == number;
                    continue;
                }
                let slots = Slots {
                    number,
                    newest: slot,
                    text,
                    mirrored: false,
                };
                found = Some((stored, slots));
            }
        }
    }
    match (found, damage) {
        (Some(found), _) => Ok(Some(found)),
        (None, Some(damage)) => Err(damage),
        (None, None) => Err(VolumeError::Damaged {
            path,
            reason: "both slots are empty".to_owned(),
        }),
    }
}

fn encode_slot(number: u64, stored: impl Record) -> Vec<u8> {
    let mut text = checksummed::text(&Numbered { number, stored });
    assert!(
        text.len() <= SLOT_BYTES,
        "a view with the addresses of up to ten nodes fits in a slot"
    );
    text.resize(SLOT_BYTES, 0);
    text
}

impl Slots {
    /// Atomically and durably creates the file with `value`.
    pub(super) fn create(dir: Dir<'_>, value: impl Record) -> Result<Self, VolumeError> {
        let text = encode_slot(1, value);
        // Write both slots, so that later writes need no new blocks.
        checksummed::replace(dir, STATE_FILE, &[&text[..], &text[..]].concat())?;
        Ok(Self {
            number: 1,
            newest: 0,
            text,
            mirrored: true,
        })
    }

    /// Durably stores a value. A crash leaves either this value or the previous one.
    pub(super) fn store(&mut self, dir: Dir<'_>, value: impl Record) -> Result<(), VolumeError> {
        let number = self.number + 1;
        let slot = 1 - self.newest;
        let text = encode_slot(number, value);
        overwrite(dir, slot, &text)?;
        *self = Self {
            number,
            newest: slot,
            text,
            mirrored: false,
        };
        Ok(())
    }

    /// Rewrites and syncs the newest slot.
    pub(super) fn rewrite(&self, dir: Dir<'_>) -> Result<(), VolumeError> {
        overwrite(dir, self.newest, &self.text)
    }

    /// Durably copies the newest value to the other slot, if it is not there yet.
    pub(super) fn mirror(&mut self, dir: Dir<'_>) -> Result<(), VolumeError> {
        if !self.mirrored {
            overwrite(dir, 1 - self.newest, &self.text)?;
            self.mirrored = true;
        }
        Ok(())
    }
}

fn overwrite(dir: Dir<'_>, slot: u64, text: &[u8]) -> Result<(), VolumeError> {
    let path = dir.path.join(STATE_FILE);
    let file = match dir.disk.open(STATE_FILE) {
        // `text` is the newest value, so a deleted file can be written again in full. But if the whole
        // volume was wiped, it must stay empty.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_volume_removed(dir.path) => {
            tracing::warn!(
                name = STATE_FILE,
                "a file of the volume was deleted; writing it again"
            );
            return checksummed::replace(dir, STATE_FILE, &[text, text].concat());
        }
        opened => opened.map_err(VolumeError::io("open", &path))?,
    };
    file.write_at(text, at(slot))
        .and_then(|()| file.sync())
        .map_err(VolumeError::io("write", &path))
}
