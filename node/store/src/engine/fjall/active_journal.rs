//! Tells a torn tail of the active journal from damage, by recording how far it is synced.
//!
//! Unsynced blocks reach the disk in any order. fjall refuses a batch with a wrong checksum even if
//! it was never synced, and drops an unparsable one even if it was. The sync mark is durable before
//! anything relies on a sync, so exactly the batches after it may be dropped.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _};
use fjall::{Database, OwnedWriteBatch, PersistMode, SeqNo};
use parking_lot::Mutex;

use super::batches;
use super::journals::{self, MARK_FILE};
use crate::disk::{evict, sync_directory, unless_missing};

const MARK_VERSION: u32 = 1;
const MARK_BYTES: usize = 24;

/// States that the intact batches of a journal reach at least `end` (see [`batches::Intact`]).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mark {
    journal: u64,
    end: SeqNo,
}

impl Mark {
    fn encode(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(MARK_BYTES);
        bytes.put_u32_le(MARK_VERSION);
        bytes.put_u64_le(self.journal);
        bytes.put_u64_le(self.end);
        bytes.put_u32_le(crc32c::crc32c(&bytes));
        bytes
    }

    /// Whether the batches up to `end` in `journal` include every batch that was synced.
    pub fn is_reached(self, journal: u64, end: SeqNo) -> bool {
        self.end == 0 || (Self { journal, end }) >= self
    }

    /// Returns `None` if the mark is missing or invalid.
    pub fn read(dir: &Path) -> io::Result<Option<Self>> {
        let Some(bytes) = first_bytes::<MARK_BYTES>(&dir.join(MARK_FILE))? else {
            return Ok(None);
        };
        let mut fields = &bytes[size_of_val(&MARK_VERSION)..];
        let mark = Self {
            journal: fields.get_u64_le(),
            end: fields.get_u64_le(),
        };
        Ok((mark.encode() == bytes).then_some(mark))
    }

    /// Overwrites the mark in place. A full disk leaves none, because a node must start on one.
    fn write(self, dir: &Path) -> io::Result<()> {
        let path = dir.join(MARK_FILE);
        let mut options = File::options();
        let file = options.write(true).create(true).truncate(false).open(&path);
        let written = file.and_then(|file| {
            file.write_all_at(&self.encode(), 0)?;
            file.sync_data()
        });
        match written {
            Err(error) if error.kind() == ErrorKind::StorageFull => {
                unless_missing(fs::remove_file(&path))?;
                sync_directory(dir)
            }
            written => written,
        }
    }
}

/// Returns `None` if the file is missing or too short.
fn first_bytes<const N: usize>(path: &Path) -> io::Result<Option<[u8; N]>> {
    let mut bytes = [0; N];
    match File::open(path).and_then(|file| file.read_exact_at(&mut bytes, 0)) {
        Ok(()) => Ok(Some(bytes)),
        Err(error) => match error.kind() {
            ErrorKind::NotFound | ErrorKind::UnexpectedEof => Ok(None),
            _ => Err(error),
        },
    }
}

/// Durably shortens a journal to `bytes`.
pub(super) fn truncate(journal: &Path, bytes: u64) -> io::Result<()> {
    let file = File::options().write(true).open(journal)?;
    file.set_len(bytes)?;
    file.sync_all()
}

/// The only way in which a database's journal is written and synced.
pub(super) struct ActiveJournal {
    dir: PathBuf,
    /// The next mark's `end`; `None` if nothing was written since the last mark.
    unmarked: Mutex<Option<SeqNo>>,
}

impl ActiveJournal {
    /// Truncates a torn tail. Call before opening the database in `dir`. Fails with
    /// [`ErrorKind::InvalidData`], and changes nothing, if a synced batch is broken.
    pub fn recover(dir: &Path) -> io::Result<Self> {
        let (journal, path, intact) = match journals::active(dir)? {
            Some((number, path)) => (number, path.clone(), batches::scan(&path)?),
            None => (0, dir.to_owned(), batches::Intact::default()),
        };
        let file = path.display();
        let bytes = intact.bytes;
        let end = intact.end;
        if let Some(mark) = Mark::read(dir)? {
            if !mark.is_reached(journal, end) {
                let message =
                    format!("{file}: journal is corrupt after {bytes} bytes, before its last sync");
                return Err(io::Error::new(ErrorKind::InvalidData, message));
            }
            if intact.broken.is_some() {
                truncate(&path, bytes)?;
                tracing::info!(%file, bytes, "truncated a torn tail of the engine's journal");
            }
        } else if intact.has_wrong_length {
            // Without a mark, fjall decides what is torn. It only asserts that the lengths agree.
            let message = format!("{file}: journal is corrupt after {bytes} bytes");
            return Err(io::Error::new(ErrorKind::InvalidData, message));
        }
        Ok(Self {
            dir: dir.to_owned(),
            unmarked: Mutex::new(Some(end)),
        })
    }

    pub fn commit(&self, database: &Database, batch: OwnedWriteBatch) -> fjall::Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut unmarked = self.unmarked.lock();
        // The batch gets at least this number, and all earlier ones have lower numbers.
        let seqno = database.seqno();
        batch.commit()?;
        *unmarked = Some(seqno + 1);
        Ok(())
    }

    /// Asks the kernel to write the journal in the background. The next sync reports any error.
    pub fn start_writeback(&self) {
        if let Ok(Some((_, path))) = journals::active(&self.dir)
            && let Ok(file) = File::open(path)
        {
            evict(&file, 0, None);
        }
    }

    /// Syncs the journal, and then the mark.
    pub fn sync(&self, database: &Database) -> fjall::Result<()> {
        let mut unmarked = self.unmarked.lock();
        database.persist(PersistMode::SyncAll)?;
        if let Some(end) = *unmarked {
            let mark = match journals::active(&self.dir)? {
                Some((journal, path)) if first_bytes(&path)?.is_some_and(|first| first != [0]) => {
                    Mark { journal, end }
                }
                // fjall has sealed the journal that has the last batch.
                Some(_) => Mark::default(),
                // The journal was deleted, which the next start must notice.
                None => Mark { journal: 0, end },
            };
            mark.write(&self.dir)?;
            *unmarked = None;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
