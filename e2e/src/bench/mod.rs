//! Benchmarks. Each prints its results and can write them as JSON. Ratios come from alternating
//! runs, because the speed of a shared machine varies over time.

pub mod backup;
pub mod chart;
pub mod detection;
pub mod etcd;
pub mod failover;
mod false_positives;
pub mod footprint;
pub mod groups;
pub mod log;
pub mod operator;
pub mod processes;
pub mod zeo;

use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::error::{Error, Result};

/// Latency percentiles of a repeated operation.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Case {
    /// The operation.
    pub name: String,
    /// The number of samples.
    pub runs: usize,
    /// The median, in milliseconds.
    pub p50_ms: f64,
    /// The 99th percentile, in milliseconds.
    pub p99_ms: f64,
}

impl Case {
    /// Summarizes times in milliseconds. Returns `None` if there are none.
    pub fn of(name: impl Into<String>, times_ms: &[f64]) -> Option<Self> {
        let p50_ms = percentile(times_ms, 50)?;
        let p99_ms = percentile(times_ms, 99)?;
        Some(Self {
            name: name.into(),
            runs: times_ms.len(),
            p50_ms,
            p99_ms,
        })
    }
}

/// Selects the items of `all` whose exact name is in `only`, or every item if `only` is empty.
///
/// # Errors
/// If a name in `only` is unknown.
pub fn select_by_name<'a, T>(
    all: &'a [T],
    name: impl Fn(&T) -> &'static str,
    only: &[String],
) -> Result<Vec<&'a T>> {
    let names: Vec<&str> = all.iter().map(&name).collect();
    if let Some(unknown) = only.iter().find(|only| !names.contains(&only.as_str())) {
        return Err(Error::Unexpected(format!(
            "--only {unknown}: must be one of {}, or a comma-separated list of them",
            names.join(", ")
        )));
    }
    let wanted = |item: &&T| only.is_empty() || only.iter().any(|only| only == name(item));
    Ok(all.iter().filter(wanted).collect())
}

/// The nearest-rank percentile of `values`.
pub fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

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
pub(crate) fn existing_file(text: &str) -> std::result::Result<PathBuf, String> {
    std::fs::canonicalize(text).map_err(|error| error.to_string())
}

/// Writes results as JSON, if a file was given.
pub fn save(results: &impl Serialize, file: Option<&Path>) -> Result<()> {
    let Some(file) = file else { return Ok(()) };
    let text = serde_json::to_string_pretty(results)? + "\n";
    std::fs::write(file, text).map_err(Error::file("write", file))
}

#[cfg(test)]
mod tests;
