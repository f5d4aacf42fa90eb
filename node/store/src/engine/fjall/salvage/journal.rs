//! Reads the intact batches of all journals, including those after a broken one.

use std::io;
use std::ops::Range;
use std::path::Path;

use bytes::Buf as _;
use lsm_tree::{InternalValue, SeqNo, ValueType};
use xxhash_rust::xxh3::xxh3_64;

use crate::disk::used_len;
use crate::engine::damage::read_file;
use crate::engine::fjall::active_journal::Mark;
use crate::engine::fjall::batches::{SEQNO_END, TAG_END, TAG_ITEM, TAG_START, TRAILER};
use crate::engine::fjall::journals::{JOURNAL, LENGTH_LINK, numbered};

/// A journaled change of one key.
pub(super) struct Change {
    /// fjall's number for the keyspace.
    pub keyspace: u64,
    pub item: InternalValue,
}

/// An intact batch.
struct Batch {
    seqno: SeqNo,
    changes: Vec<Change>,
}

/// One or more consecutive batches that are unreadable.
pub(super) struct Break {
    pub cause: String,
    /// The sequence numbers that they may have had. The range ends at `SeqNo::MAX` until an intact
    /// batch follows.
    pub seqnos: Range<SeqNo>,
}

#[derive(Default)]
pub(super) struct Journals {
    pub breaks: Vec<Break>,
    /// Whether the sequence number of an otherwise intact batch is damaged.
    pub is_misnumbered: bool,
    /// One more than the last batch's sequence number.
    end: SeqNo,
}

impl Journals {
    /// Passes the changes of each intact batch to `visit`, in the order in which they were written.
    pub fn read(database: &Path, mut visit: impl FnMut(Vec<Change>)) -> io::Result<Self> {
        let files = numbered(database, JOURNAL)?;
        let lengths = numbered(database, LENGTH_LINK)?;
        let mark = Mark::read(database)?;
        let mut journals = Self::default();
        if files.is_empty() {
            journals.record_break(database);
        }
        for (at, (number, path)) in files.iter().enumerate() {
            let is_active = at + 1 == files.len();
            let is_synced = |end| mark.is_some_and(|mark| mark.is_reached(*number, end));
            let bytes = read_file(path)?;
            let mut rest = &bytes[..used_len(&bytes)];
            while !rest.is_empty() {
                if let Some((batch, after)) = parse_batch(rest) {
                    visit(journals.number(batch));
                    rest = after;
                } else if is_active && is_synced(journals.end) {
                    // Everything that was synced has been read, so this is a torn tail.
                    break;
                } else {
                    journals.record_break(path);
                    let next = rest[1..].iter().position(|byte| *byte == TAG_START);
                    rest = next.map_or(&[], |next| &rest[next + 1..]);
                }
            }
            // An earlier start may have truncated a sealed journal.
            let is_own = |link: &Path| {
                let name = link.file_name().unwrap_or_default().to_string_lossy();
                name.starts_with(&format!("{number}-"))
            };
            let mut own_links = lengths.iter().filter(|(_, link)| is_own(link));
            let is_truncated = own_links.any(|(length, _)| *length > bytes.len() as u64);
            let lacks_synced_batches = is_active && mark.is_some() && !is_synced(journals.end);
            if is_truncated || lacks_synced_batches {
                journals.record_break(path);
            }
        }
        Ok(journals)
    }

    /// The last break, if no intact batch has followed it yet.
    fn open_break(&mut self) -> Option<&mut Break> {
        self.breaks
            .last_mut()
            .filter(|last| last.seqnos.end == SeqNo::MAX)
    }

    fn record_break(&mut self, path: &Path) {
        if self.open_break().is_none() {
            self.breaks.push(Break {
                cause: format!("the journal in {} is damaged", path.display()),
                seqnos: self.end..SeqNo::MAX,
            });
        }
    }

    /// Gives a batch's changes their sequence number.
    fn number(&mut self, mut batch: Batch) -> Vec<Change> {
        // No checksum covers the sequence number, so the order in the file overrules it.
        let is_in_order = (self.end..SEQNO_END).contains(&batch.seqno);
        let seqno = if is_in_order { batch.seqno } else { self.end };
        self.is_misnumbered |= !is_in_order;
        if let Some(open) = self.open_break() {
            open.seqnos.end = seqno;
        }
        self.end = seqno + 1;
        for change in &mut batch.changes {
            change.item.key.seqno = seqno;
        }
        batch.changes
    }
}

/// Parses the batch at the start of `bytes` (fjall 3.1, `journal/entry.rs`), and returns the rest.
fn parse_batch(bytes: &[u8]) -> Option<(Batch, &[u8])> {
    let mut rest = bytes.strip_prefix(&[TAG_START])?;
    let count = rest.try_get_u32_le().ok()?;
    let seqno = rest.try_get_u64_le().ok()?;
    let covered = rest;
    let mut changes = Vec::new();
    for _ in 0..count {
        rest = rest.strip_prefix(&[TAG_ITEM])?;
        let kind = ValueType::try_from(rest.try_get_u8().ok()?).ok()?;
        let _compression = rest.try_get_u8().ok()?;
        let keyspace = rest.try_get_u64_le().ok()?;
        let key_bytes = usize::from(rest.try_get_u16_le().ok()?);
        let _uncompressed_bytes = rest.try_get_u32_le().ok()?;
        let value_bytes = rest.try_get_u32_le().ok()? as usize;
        let key = rest.split_off(..key_bytes).filter(|key| !key.is_empty())?;
        let value = rest.split_off(..value_bytes)?;
        let item = InternalValue::from_components(key, value, 0, kind);
        changes.push(Change { keyspace, item });
    }
    let checksum = xxh3_64(&covered[..covered.len() - rest.len()]).to_le_bytes();
    let rest = rest.strip_prefix(&[TAG_END])?.strip_prefix(&checksum)?;
    Some((Batch { seqno, changes }, rest.strip_prefix(&TRAILER)?))
}
