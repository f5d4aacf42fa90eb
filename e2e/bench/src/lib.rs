//! Benchmarks, the soak test and the demo on the local Kubernetes. Each prints its results and can
//! write them as JSON. Ratios come from alternating runs, because the speed of a shared machine
//! varies over time.

pub mod backup;
pub mod chart;
pub mod control_plane;
pub mod degraded;
pub mod demo;
pub mod detection;
mod disk;
pub mod etcd;
pub mod failover;
mod false_positives;
pub mod features;
pub mod footprint;
mod generator;
pub mod groups;
pub mod headline;
pub mod large;
pub mod log;
mod members;
pub mod operator;
pub mod overload;
pub mod processes;
mod rounds;
pub mod scrub;
mod simulation;
pub mod soak;
mod stores;
pub mod zeo;
pub mod zone;

use std::path::{Path, PathBuf};

use serde::Serialize;
use standby_e2e_base::output::{existing_file, parse_output_path, save};

use standby_e2e::cargo::{self, Profile};
use standby_e2e::error::{Error, Result};
use standby_e2e::progress::Progress;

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

/// The `given` standby-node, or else a release build.
async fn node_binary(given: Option<&Path>, progress: &Progress) -> Result<PathBuf> {
    if let Some(node) = given {
        return std::fs::canonicalize(node).map_err(Error::file("find", node));
    }
    let names = ["standby-node"];
    cargo::compile(Profile::Release, &names, &names, progress).await?;
    Ok(Profile::Release.binary(names[0]))
}

fn positive(text: &str) -> std::result::Result<f64, String> {
    let number = text.parse().ok();
    let valid = number.filter(|number| *number > 0.0 && *number <= 3_600.0);
    valid.ok_or_else(|| "must be a number above 0 and at most 3600".to_owned())
}

/// An adapter for `map_err` that says what failed.
fn failed<E: std::fmt::Display>(what: &'static str) -> impl Fn(E) -> Error {
    move |error| Error::Unexpected(format!("cannot {what}: {error:#}"))
}

/// Rounds a figure to two decimals.
fn rounded(figure: f64) -> f64 {
    (figure * 100.0).round() / 100.0
}

/// The nearest-rank percentile of `values`.
pub fn percentile(values: &[f64], percent: usize) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = (sorted.len() * percent).div_ceil(100).max(1);
    sorted.get(rank - 1).copied()
}

/// The profile that `--fast` selects.
fn profile(fast: bool) -> Profile {
    if fast {
        Profile::Fast
    } else {
        Profile::Release
    }
}

#[cfg(test)]
mod tests;
