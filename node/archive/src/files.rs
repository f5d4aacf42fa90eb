//! Reads a directory of small files, such as a mounted Secret.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use standby_core::input::text_or_binary;

use crate::error::{Error, Result};
use crate::limits::RECORD_MAX_BYTES;

/// File contents by name.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Reads the [`value`] of each file in `dir`, which `flag` names.
pub fn read_dir(flag: &str, dir: &Path) -> Result<Files> {
    let files = read_dir_verbatim(flag, dir)?.into_iter();
    Ok(files.map(|(name, file)| (name, value(&file))).collect())
}

/// What a file holds, regardless of its encoding and of surrounding whitespace.
pub(crate) fn value(file: &[u8]) -> Vec<u8> {
    text_or_binary(file).trim_ascii().to_vec()
}

/// Reads the files in `dir`, which `flag` names. The kubelet's hidden entries are skipped.
pub(crate) fn read_dir_verbatim(flag: &str, dir: &Path) -> Result<Files> {
    let failed = |path: &Path, error: std::io::Error| {
        Error::configuration(format!("{flag}: cannot read {}: {error}", path.display()))
    };
    let mut files = Files::new();
    for entry in std::fs::read_dir(dir).map_err(|error| failed(dir, error))? {
        let entry = entry.map_err(|error| failed(dir, error))?;
        let name = entry.file_name().display().to_string();
        let path = entry.path();
        if !name.starts_with('.') && path.is_file() {
            files.insert(name, read(&path).map_err(|error| failed(&path, error))?);
        }
    }
    Ok(files)
}

pub(crate) fn read(path: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut file = std::fs::File::open(path)?.take(RECORD_MAX_BYTES as u64 + 1);
    if file.read_to_end(&mut bytes)? > RECORD_MAX_BYTES {
        return Err(std::io::ErrorKind::FileTooLarge.into());
    }
    Ok(bytes)
}
