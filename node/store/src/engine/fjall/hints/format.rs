//! The bytes of a hint file; see `docs/dev/disk-format.md`.

use bytes::{Buf as _, BufMut as _};
use lsm_tree::{InternalValue, ValueType};
use xxhash_rust::xxh3::xxh3_64;

use crate::engine::Summarize;

const MAGIC: &[u8] = b"STBYHNT\n";
const VERSION: u32 = 1;

fn header(table_checksum: u128) -> Vec<u8> {
    [MAGIC, &VERSION.to_le_bytes(), &table_checksum.to_le_bytes()].concat()
}

/// Returns `None` if the hint outgrows `max_bytes`.
pub(super) fn encode(
    entries: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
    table_checksum: u128,
    summarize: Summarize,
    max_bytes: u64,
) -> lsm_tree::Result<Option<Vec<u8>>> {
    let mut hint = header(table_checksum);
    for entry in entries {
        let InternalValue { key, value } = entry?;
        let summary = if key.is_tombstone() {
            Vec::new()
        } else {
            summarize(&value)
        };
        hint.put_u64_le(key.seqno);
        hint.put_u8(key.value_type.into());
        hint.put_u16_le(u16::try_from(key.user_key.len()).expect("fjall's keys are under 64 KiB"));
        hint.put_u32_le(u32::try_from(summary.len()).expect("fjall's values are under 4 GiB"));
        hint.put_slice(&key.user_key);
        hint.put_slice(&summary);
        if hint.len() as u64 > max_bytes {
            return Ok(None);
        }
    }
    hint.put_u64_le(xxh3_64(&hint));
    Ok(Some(hint))
}

/// Returns `None` if the hint is damaged, has another version, or belongs to another table.
pub(super) fn decode(hint: &[u8], table_checksum: u128) -> Option<Vec<InternalValue>> {
    let (content, checksum) = hint.split_last_chunk()?;
    if xxh3_64(content) != u64::from_le_bytes(*checksum) {
        return None;
    }
    let mut rest = content.strip_prefix(&header(table_checksum)[..])?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        let seqno = rest.try_get_u64_le().ok()?;
        let kind = ValueType::try_from(rest.try_get_u8().ok()?).ok()?;
        let key_bytes = usize::from(rest.try_get_u16_le().ok()?);
        let summary_bytes = rest.try_get_u32_le().ok()? as usize;
        let key = rest.split_off(..key_bytes).filter(|key| !key.is_empty())?;
        let summary = rest.split_off(..summary_bytes)?;
        entries.push(InternalValue::from_components(key, summary, seqno, kind));
    }
    Some(entries)
}
