//! The files that commands read and write.

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::error::{Error, Result};

/// Parses the path of an output file, so that a missing directory is reported before a long run and
/// not after it.
///
/// # Errors
/// If the parent directory does not exist.
pub fn parse_output_path(text: &str) -> std::result::Result<PathBuf, String> {
    let file = std::path::absolute(text).map_err(|error| error.to_string())?;
    match file.parent() {
        Some(directory) if !directory.is_dir() => {
            Err(format!("directory {} does not exist", directory.display()))
        }
        _ => Ok(file),
    }
}

/// Parses the path of a file that must exist.
pub fn existing_file(text: &str) -> std::result::Result<PathBuf, String> {
    std::fs::canonicalize(text).map_err(|error| error.to_string())
}

/// Writes results as JSON, if a file was given.
pub fn save(results: &impl Serialize, file: Option<&Path>) -> Result<()> {
    let Some(file) = file else { return Ok(()) };
    let text = serde_json::to_string_pretty(results)? + "\n";
    std::fs::write(file, text).map_err(Error::file("write", file))
}
