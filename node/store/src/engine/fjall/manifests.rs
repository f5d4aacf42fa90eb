//! Verifies the files that say what a database consists of, before fjall acts on them.
//!
//! A keyspace's file `current` names its manifest and has that file's checksum, which fjall never
//! compares (lsm-tree 3.1, `version/recovery.rs`). It deletes the tables that a damaged manifest
//! omits. It also deletes a keyspace without `current`, and all of them if the first has none
//! (fjall 3.1, `recovery.rs`). The rest would open as a state with holes. Without any journal, fjall does not
//! restore its sequence number (`db.rs`), so the tables' changes would be invisible, and overrule later ones.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use bytes::Buf as _;
use xxhash_rust::xxh3::xxh3_128;

use super::journals;

/// The content of the file `version` in a database of fjall 3.
const VERSION: &[u8] = b"FJL\x03";
/// The content that the next format would have. It is not damage, and fjall refuses it by itself.
const NEXT_VERSION: &[u8] = b"FJL\x04";
/// A database has fjall's list of keyspaces, the main keyspace and the hot one. fjall would create a
/// missing keyspace again, empty.
const KEYSPACES: usize = 3;
/// If this many bytes of a checksum match, the manifest is intact and the damage is in `current`.
const MATCHING_BYTES_MIN: usize = 12;

/// Fails with [`ErrorKind::InvalidData`], and changes nothing, if one of these files is damaged. A
/// partly created database is never opened (see [`crate::engine::directory`]), so none may be missing.
pub(super) fn verify(dir: &Path) -> io::Result<()> {
    let parent = dir.join("keyspaces");
    let version = dir.join("version");
    let keyspaces = match fs::read_dir(&parent) {
        Err(error) if error.kind() == ErrorKind::NotFound && version.try_exists()? => {
            return Err(damaged(&parent, "is missing"));
        }
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        listed => listed?,
    };
    match &read(&version)?[..] {
        VERSION => {}
        NEXT_VERSION => return Ok(()),
        _ => return Err(damaged(&version, "is corrupt")),
    }
    let mut found = 0;
    for keyspace in keyspaces {
        let keyspace = keyspace?;
        if keyspace.file_type()?.is_dir() {
            verify_keyspace(&keyspace.path())?;
            found += 1;
        }
    }
    if found < KEYSPACES {
        return Err(damaged(&parent, "lacks a directory"));
    }
    if journals::active(dir)?.is_none() {
        return Err(damaged(dir, "lacks its journal"));
    }
    Ok(())
}

fn verify_keyspace(dir: &Path) -> io::Result<()> {
    let current = dir.join("current");
    let fields = read(&current)?;
    let mut fields = &fields[..];
    let (Ok(number), Ok(stored)) = (fields.try_get_u64_le(), fields.try_get_u128_le()) else {
        return Err(damaged(&current, "is too short"));
    };
    let manifest = dir.join(format!("v{number}"));
    let difference = (xxh3_128(&read(&manifest)?) ^ stored).to_le_bytes();
    if difference.into_iter().filter(|byte| *byte == 0).count() < MATCHING_BYTES_MIN {
        return Err(damaged(&manifest, "has a wrong checksum"));
    }
    Ok(())
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Err(damaged(path, "is missing")),
        read => read,
    }
}

fn damaged(path: &Path, problem: &str) -> io::Error {
    io::Error::new(
        ErrorKind::InvalidData,
        format!("{} {problem}", path.display()),
    )
}
