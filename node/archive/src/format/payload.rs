//! The payloads of log objects and of the parts of base backups.

use bytes::{Buf as _, BufMut as _, Bytes};
use standby_core::{Entry, EntryKind, Epoch, Index, Position};

use super::names::LogId;
use crate::error::{Error, Result};

fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32_le(u32::try_from(bytes.len()).expect("a feed message is far smaller"));
    out.put_slice(bytes);
}

fn take_sized(input: &mut Bytes) -> Option<Bytes> {
    let size = input.try_get_u32_le().ok()? as usize;
    (size <= input.len()).then(|| input.split_to(size))
}

/// Starts the payload of a log object whose entries follow `previous`.
pub fn begin_log(out: &mut Vec<u8>, previous: Position) {
    out.put_u64_le(previous.epoch.0);
}

/// Appends the next entry.
pub fn put_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.put_u64_le(entry.position.epoch.0);
    out.put_u8(entry.kind.as_byte());
    put_sized(out, &entry.payload);
}

/// Decodes the log object `id` into the position before its entries, and the entries.
pub fn decode_log(name: &str, id: LogId, mut input: Bytes) -> Result<(Position, Vec<Entry>)> {
    let invalid = || Error::damaged(name, "its entries do not match its name");
    let epoch = Epoch(input.try_get_u64_le().map_err(|_| invalid())?);
    let previous = Position::new(epoch, Index(id.first.0.saturating_sub(1)));
    let mut last = previous;
    let mut entries = Vec::new();
    while !input.is_empty() {
        let epoch = Epoch(input.try_get_u64_le().map_err(|_| invalid())?);
        let kind = input.try_get_u8().map_err(|_| invalid())?;
        let payload = take_sized(&mut input).ok_or_else(invalid)?;
        if epoch < last.epoch || last.index >= id.last.index {
            return Err(invalid());
        }
        let unknown = || Error::newer(name, format!("an entry of kind {kind}"));
        last = Position::new(epoch, last.index.next());
        entries.push(Entry {
            position: last,
            kind: EntryKind::from_byte(kind).ok_or_else(unknown)?,
            payload,
        });
    }
    if last != id.last {
        return Err(invalid());
    }
    Ok((previous, entries))
}

/// What a snapshot chunk adds to a part.
pub fn chunk_bytes(chunk: &[u8]) -> usize {
    size_of::<u32>() + chunk.len()
}

/// Appends a snapshot chunk to a part.
pub fn put_chunk(out: &mut Vec<u8>, chunk: &[u8]) {
    put_sized(out, chunk);
}

/// Ends a part. The flag is encrypted, unlike the manifest's count of parts.
pub fn end_part(out: &mut Vec<u8>, is_last: bool) {
    out.put_u8(is_last.into());
}

/// Decodes a part into its chunks.
pub fn decode_part(name: &str, is_last: bool, mut input: Bytes) -> Result<Vec<Bytes>> {
    let invalid = || Error::damaged(name, "its chunks do not match the manifest");
    if input.last() != Some(&u8::from(is_last)) {
        return Err(invalid());
    }
    input.truncate(input.len() - 1);
    let mut chunks = Vec::new();
    while !input.is_empty() {
        let chunk = take_sized(&mut input);
        chunks.push(chunk.ok_or_else(invalid)?);
    }
    Ok(chunks)
}
