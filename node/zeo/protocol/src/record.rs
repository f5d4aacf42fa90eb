//! Object records: a pickle of the class followed by a pickle of the state.

mod leaf;
mod scan;

use std::borrow::Cow;
use std::io::Read;

use bytes::{Bytes, BytesMut};
use flate2::bufread::ZlibDecoder;

pub use self::leaf::{is_btrees, resolve_leaf};
use crate::limits::{CLASS_BYTES_MAX, INFLATED_BYTES_MAX, SCAN_BYTES_MAX};
use crate::pickle::{Op, Ops};
use crate::{Encoding, Oid, RecordError};

/// Calls `found` for each object of this database that the record keeps alive, as ZODB's
/// `referencesf` lists them. Weak and cross-database references are left out.
///
/// After an error the references are unknown, whatever was reported before it.
pub fn references(data: &[u8], found: impl FnMut(Oid)) -> Result<(), RecordError> {
    references_within(data, SCAN_BYTES_MAX, found)
}

/// Like [`references`], but fails if it would take more than `bytes_max` of memory besides the record.
pub fn references_within(
    data: &[u8],
    bytes_max: usize,
    found: impl FnMut(Oid),
) -> Result<(), RecordError> {
    let scanner = scan::Scanner::new(bytes_max.min(SCAN_BYTES_MAX));
    match zlib_stream(data)? {
        Some(stream) => scanner.scan_stream(stream, found),
        None => scanner.scan(data, found),
    }
}

/// Whether `zc.zlibstorage` has compressed the record.
pub fn is_compressed(data: &[u8]) -> bool {
    data.starts_with(b".z")
}

/// The record without `zc.zlibstorage`'s compression.
pub fn decompress(data: &[u8]) -> Result<Cow<'_, [u8]>, RecordError> {
    let pickles = inflate(data, INFLATED_BYTES_MAX + 1)?;
    if matches!(&pickles, Cow::Owned(inflated) if inflated.len() > INFLATED_BYTES_MAX) {
        return Err(RecordError::TooLarge);
    }
    Ok(pickles)
}

/// The record's class with its module, such as `BTrees.Length.Length`.
pub fn class_name(data: &[u8]) -> Option<String> {
    let pickles = inflate(data, CLASS_BYTES_MAX).ok()?;
    let start = &pickles[..pickles.len().min(CLASS_BYTES_MAX)];
    let [module, name] = read_class(&mut Ops::new(start))?;
    Some(format!(
        "{}.{}",
        str::from_utf8(&module).ok()?,
        str::from_utf8(&name).ok()?
    ))
}

/// Names an object for an error, with its class if the start of its record shows that. The class is
/// escaped, because the error may be printed on a terminal.
pub fn describe(oid: Oid, data: &[u8]) -> String {
    let class =
        class_name(data).map_or_default(|class| format!(" of class {}", class.escape_debug()));
    format!("object {oid}{class}")
}

/// Whether the record is a `ZODB.blob.Blob`, whose content is in a file of its own.
pub fn is_blob(data: &[u8]) -> bool {
    inflate(data, CLASS_BYTES_MAX)
        .is_ok_and(|pickles| has_class(&mut Ops::new(&pickles), "ZODB.blob", "Blob"))
}

/// Whether an unknown storage wrapper, such as an encrypting one, hides the record's content.
pub fn is_opaque(data: &[u8]) -> bool {
    !is_compressed(data) && zlib_stream(data).is_err()
}

/// Whether the record is a `BTrees.Length.Length` that [`resolve_length`] can read.
pub fn is_length(data: &[u8]) -> bool {
    read_length(data).is_some()
}

/// Resolves a write conflict on a `BTrees.Length.Length` as the class does: both changes count.
///
/// Returns `None` unless all three records are uncompressed and they and the result are 64-bit
/// integers. The client then resolves the conflict.
pub fn resolve_length(old: &[u8], committed: &[u8], new: &[u8]) -> Option<Bytes> {
    let (class, new) = read_length(new)?;
    let change = new.checked_sub(read_length(old)?.1)?;
    let resolved = read_length(committed)?.1.checked_add(change)?;
    let mut record = BytesMut::from(class);
    Encoding::Pickle.dump(&mut record, resolved);
    Some(record.freeze())
}

/// The pickles of a record that `zc.zlibstorage` has compressed; `None` for a plain one. Storage wrappers
/// mark their records with a period, with which no pickle starts, and a letter.
fn zlib_stream(data: &[u8]) -> Result<Option<impl Read>, RecordError> {
    match data {
        [b'.', b'z', compressed @ ..] => Ok(Some(ZlibDecoder::new(compressed))),
        [b'.', letter, ..] => Err(RecordError::Transformed(*letter)),
        _ => Ok(None),
    }
}

/// Undoes `zc.zlibstorage`'s compression, up to `limit` bytes.
fn inflate(data: &[u8], limit: usize) -> Result<Cow<'_, [u8]>, RecordError> {
    let Some(stream) = zlib_stream(data)? else {
        return Ok(data.into());
    };
    let mut pickles = Vec::new();
    let read = stream.take(limit as u64).read_to_end(&mut pickles);
    read.map_err(damaged)?;
    Ok(pickles.into())
}

fn damaged(error: impl std::fmt::Display) -> RecordError {
    RecordError::Compressed(error.to_string())
}

/// The next operation that is not bookkeeping.
fn significant<'a>(ops: &mut Ops<'a>) -> Option<Op<'a>> {
    loop {
        match ops.read().ok()? {
            Op::Protocol(_) | Op::Put(_) | Op::Mark => {}
            op => return Some(op),
        }
    }
}

/// Reads the module and name. Each of ZODB's formats starts with them, as a global or two strings.
fn read_class<'a>(ops: &mut Ops<'a>) -> Option<[Cow<'a, [u8]>; 2]> {
    match significant(ops)? {
        Op::Global(module, name) => Some([module.into(), name.into()]),
        Op::Text(_, module) => match significant(ops)? {
            Op::Text(_, name) => Some([module, name]),
            _ => None,
        },
        _ => None,
    }
}

fn has_class(ops: &mut Ops<'_>, module: &str, name: &str) -> bool {
    read_class(ops).is_some_and(|class| class == [module.as_bytes(), name.as_bytes()])
}

/// The class pickle and the value of a `Length`.
fn read_length(data: &[u8]) -> Option<(&[u8], i64)> {
    let mut ops = Ops::new(data);
    if !has_class(&mut ops, "BTrees.Length", "Length") {
        return None;
    }
    loop {
        match significant(&mut ops)? {
            Op::StackGlobal | Op::Tuple(_) | Op::None => {}
            Op::Stop => break,
            _ => return None,
        }
    }
    let class = &data[..ops.offset()];
    match (significant(&mut ops)?, significant(&mut ops)?) {
        (Op::Int(value), Op::Stop) if ops.offset() == data.len() => Some((class, value)),
        _ => None,
    }
}
