//! Checksummed JSON records: a header line followed by the JSON. The identity file holds one record
//! and is replaced atomically; the view file holds two (see `slots`).
//!
//! ```text
//! standby-identity 1 crc32c 1a2b3c4d bytes 57
//! {"volume":…}
//! ```

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::VolumeError;
use crate::disk::{Disk, unless_missing};
use crate::limits::CHECKSUMMED_FILE_MAX_BYTES;

/// Suffix of the temporary file used for an atomic replacement.
const TEMP_SUFFIX: &str = ".new";

/// A value that is stored as a record.
pub(super) trait Record: Serialize + DeserializeOwned {
    /// The record's type.
    const MAGIC: &'static str;
    /// The format versions that this build reads.
    const VERSIONS: RangeInclusive<u32>;

    /// The format version of this value.
    fn version(&self) -> u32 {
        *Self::VERSIONS.end()
    }
}

/// Whether `name` is a temporary file left by an interrupted replacement.
pub(super) fn is_temp_file(name: &str) -> bool {
    name.ends_with(TEMP_SUFFIX)
}

/// The directory that holds the records.
#[derive(Clone, Copy)]
pub(super) struct Dir<'a> {
    pub disk: &'a dyn Disk,
    /// The path shown in errors.
    pub path: &'a Path,
}

/// Encodes a value as a checksummed record.
pub(super) fn text<T: Record>(value: &T) -> Vec<u8> {
    let body = serde_json::to_vec(value).expect("plain structs serialize to JSON");
    let crc = crc32c::crc32c(&body);
    let mut text = format!(
        "{} {} crc32c {crc:08x} bytes {}\n",
        T::MAGIC,
        value.version(),
        body.len()
    )
    .into_bytes();
    text.extend(body);
    text.push(b'\n');
    text
}

/// Atomically and durably replaces the file with a record of `value`.
pub(super) fn write(dir: Dir<'_>, name: &str, value: &impl Record) -> Result<(), VolumeError> {
    replace(dir, name, &text(value))
}

/// Atomically and durably replaces the file's contents.
pub(super) fn replace(dir: Dir<'_>, name: &str, text: &[u8]) -> Result<(), VolumeError> {
    let disk = dir.disk;
    let temp_name = format!("{name}{TEMP_SUFFIX}");
    let path = dir.path.join(&temp_name);
    // A crash may have left a temporary file.
    unless_missing(disk.remove(&temp_name)).map_err(VolumeError::io("remove", &path))?;
    let file = disk
        .create(&temp_name)
        .map_err(VolumeError::io("create", &path))?;
    file.write_at(text, 0)
        .and_then(|()| file.sync())
        .map_err(VolumeError::io("write", &path))?;
    disk.rename(&temp_name, name)
        .map_err(VolumeError::io("replace", &dir.path.join(name)))?;
    disk.sync_dir().map_err(VolumeError::io("sync", dir.path))
}

/// Reads the file up to the size limit. Returns `None` only if it does not exist.
fn content(disk: &dyn Disk, name: &str) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened?,
    };
    let bytes = file.size()?.min(CHECKSUMMED_FILE_MAX_BYTES);
    let mut text = vec![0; usize::try_from(bytes).expect("the size limit fits in usize")];
    let read = file.read_at(&mut text, 0)?;
    text.truncate(read);
    Ok(Some(text))
}

/// Reads and decodes the file. Returns `None` only if it does not exist.
pub(super) fn read<T: Record>(dir: Dir<'_>, name: &str) -> Result<Option<T>, VolumeError> {
    let path = &dir.path.join(name);
    let text = content(dir.disk, name).map_err(VolumeError::io("read", path))?;
    let Some(text) = text else { return Ok(None) };
    decode(path, &text).map(Some)
}

/// Decodes the record at the start of `text`, ignoring what follows it. `path` is used in errors.
pub(super) fn decode<T: Record>(path: &Path, text: &[u8]) -> Result<T, VolumeError> {
    let damaged = |reason: String| VolumeError::Damaged {
        path: path.to_owned(),
        reason,
    };
    let (version, body) = verify(T::MAGIC, text).map_err(|reason| damaged(reason.to_owned()))?;
    if !T::VERSIONS.contains(&version) {
        let known = *T::VERSIONS.end();
        return Err(VolumeError::Version {
            path: path.to_owned(),
            found: version,
            known,
        });
    }
    let value: T = serde_json::from_slice(body).map_err(|error| damaged(error.to_string()))?;
    // The checksum does not cover the header.
    if value.version() != version {
        return Err(damaged(format!(
            "the contents are not of format version {version}"
        )));
    }
    Ok(value)
}

/// Verifies the header and the checksum, and returns the version and the body.
fn verify<'a>(expected: &str, text: &'a [u8]) -> Result<(u32, &'a [u8]), &'static str> {
    let end = text
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or("the header line is missing")?;
    let head = std::str::from_utf8(&text[..end]).map_err(|_| "the header line is not UTF-8")?;
    let words: Vec<&str> = head.split(' ').collect();
    let [magic, version, "crc32c", crc, "bytes", bytes] = words[..] else {
        return Err("the header line is malformed");
    };
    if magic != expected {
        return Err("wrong file type");
    }
    let version = version.parse().map_err(|_| "the version is not a number")?;
    let bytes: usize = bytes.parse().map_err(|_| "the length is not a number")?;
    let crc = u32::from_str_radix(crc, 16).map_err(|_| "the checksum is not a number")?;
    let body = text[end + 1..]
        .get(..bytes)
        .ok_or("the record is truncated")?;
    if crc32c::crc32c(body) != crc {
        return Err("checksum mismatch");
    }
    Ok((version, body))
}
