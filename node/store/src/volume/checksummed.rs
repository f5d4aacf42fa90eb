//! Checksummed JSON records: a header line followed by the JSON. The identity file holds one record
//! and is replaced atomically; the view file holds two (see `slots`).
//!
//! ```text
//! standby-identity 1 crc32c 1a2b3c4d bytes 57
//! {"volume":…}
//! ```

use std::io;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::VolumeError;
use crate::disk::Disk;
use crate::limits::CHECKSUMMED_FILE_MAX_BYTES;

/// Suffix of the temporary file used for an atomic replacement.
const TEMP_SUFFIX: &str = ".new";

/// A record's type and format version.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    pub magic: &'static str,
    pub version: u32,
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
pub(super) fn text(kind: Kind, value: &impl Serialize) -> Vec<u8> {
    let body = serde_json::to_vec(value).expect("plain structs serialize to JSON");
    let crc = crc32c::crc32c(&body);
    let mut text = format!(
        "{} {} crc32c {crc:08x} bytes {}\n",
        kind.magic,
        kind.version,
        body.len()
    )
    .into_bytes();
    text.extend(body);
    text.push(b'\n');
    text
}

/// Atomically and durably replaces the file with a record of `value`.
pub(super) fn write(
    kind: Kind,
    dir: Dir<'_>,
    name: &str,
    value: &impl Serialize,
) -> Result<(), VolumeError> {
    replace(dir, name, &text(kind, value))
}

/// Atomically and durably replaces the file's contents.
pub(super) fn replace(dir: Dir<'_>, name: &str, text: &[u8]) -> Result<(), VolumeError> {
    let Dir {
        disk,
        path: dir_path,
    } = dir;
    let temp_name = format!("{name}{TEMP_SUFFIX}");
    let path = dir_path.join(&temp_name);
    // A crash may have left a temporary file.
    match disk.remove(&temp_name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(VolumeError::io("remove", &path)(error));
        }
        Ok(()) | Err(_) => {}
    }
    let file = disk
        .create(&temp_name)
        .map_err(VolumeError::io("create", &path))?;
    file.write_at(text, 0)
        .and_then(|()| file.sync())
        .map_err(VolumeError::io("write", &path))?;
    disk.rename(&temp_name, name)
        .map_err(VolumeError::io("replace", &dir_path.join(name)))?;
    disk.sync_dir().map_err(VolumeError::io("sync", dir_path))
}

/// Reads the file up to the size limit. Returns `None` only if it does not exist.
fn content(disk: &dyn Disk, name: &str) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let bytes = file.size()?.min(CHECKSUMMED_FILE_MAX_BYTES);
    let mut text = vec![0; usize::try_from(bytes).expect("the size limit fits in usize")];
    let read = file.read_at(&mut text, 0)?;
    text.truncate(read);
    Ok(Some(text))
}

/// Reads and decodes the file. Returns `None` only if it does not exist.
pub(super) fn read<T: DeserializeOwned>(
    kind: Kind,
    dir: Dir<'_>,
    name: &str,
) -> Result<Option<T>, VolumeError> {
    let path = &dir.path.join(name);
    let text = content(dir.disk, name).map_err(VolumeError::io("read", path))?;
    let Some(text) = text else { return Ok(None) };
    decode(kind, path, &text).map(Some)
}

/// Decodes the record at the start of `text`, ignoring what follows it. `path` is used in errors.
pub(super) fn decode<T: DeserializeOwned>(
    kind: Kind,
    path: &Path,
    text: &[u8],
) -> Result<T, VolumeError> {
    let damaged = |reason: String| VolumeError::Damaged {
        path: path.to_owned(),
        reason,
    };
    let (version, body) = verify(kind, text).map_err(|reason| damaged(reason.to_owned()))?;
    if version != kind.version {
        let known = kind.version;
        return Err(VolumeError::Version {
            path: path.to_owned(),
            found: version,
            known,
        });
    }
    serde_json::from_slice(body).map_err(|error| damaged(error.to_string()))
}

/// Verifies the header and the checksum, and returns the version and the body.
fn verify(kind: Kind, text: &[u8]) -> Result<(u32, &[u8]), &'static str> {
    let end = text
        .iter()
        .position(|byte| *byte == b'\n')
        .ok_or("the header line is missing")?;
    let head = std::str::from_utf8(&text[..end]).map_err(|_| "the header line is not UTF-8")?;
    let words: Vec<&str> = head.split(' ').collect();
    let [magic, version, "crc32c", crc, "bytes", bytes] = words[..] else {
        return Err("the header line is malformed");
    };
    if magic != kind.magic {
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
