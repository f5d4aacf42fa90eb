//! The names and the contents of objects. `docs/dev/disk-format.md` describes them.

mod keys;
pub mod names;
pub mod object;
pub mod payload;
pub mod record;

pub use keys::Keys;

use aws_lc_rs::digest::{Context, Digest, SHA256};
use standby_core::lineage::End;
use standby_core::{Epoch, Index, Position};

/// The version of all objects.
const VERSION: u32 = 1;

/// Covers the name too, so that an object is valid only where it was written.
fn checksum(name: &str, parts: &[&[u8]]) -> Digest {
    let mut hash = Context::new(&SHA256);
    hash.update(name.as_bytes());
    hash.update(&[0]);
    for part in parts {
        hash.update(part);
    }
    hash.finish()
}

/// Runs every decoder on `bytes`, behind a valid checksum too. For fuzzing: none may panic.
#[doc(hidden)]
pub fn decode_anything(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let _ = (names::BaseId::parse(&text), names::LogId::parse(&text));
    let _ = (names::TipId::parse(&text), object::key_id(bytes));
    let _ = record::decode::<record::Manifest>("name", bytes);
    let _ = record::decode::<End>("name", bytes);
    let _ = record::decode::<record::Cluster>("name", bytes);
    let _ = (names::RunId::parse(&text), record::Link::decode(bytes));
    let files = [("k".to_owned(), vec![0; crate::limits::KEY_MIN_BYTES])];
    let keys = Keys::from_files(files.into()).unwrap_or_default();
    let object = [bytes, checksum("name", &[bytes]).as_ref()].concat();
    let opened = object::open("name", object.into(), &keys);
    let payload = opened.unwrap_or_else(|_| bytes.to_vec().into());
    let id = names::LogId {
        first: Index(1),
        last: Position::new(Epoch(1), Index(3)),
        until_ms: 0,
    };
    let _ = payload::decode_log("name", id, payload.clone());
    let _ = payload::decode_part("name", true, payload);
}

#[cfg(test)]
mod tests;
