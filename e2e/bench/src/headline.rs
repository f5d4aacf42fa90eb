//! `bench chart`: the throughput of the default deployment and of Python clients, next to the other
//! systems', from saved results.

use std::path::PathBuf;

use serde::Deserialize as _;
use serde_json::Value;

use crate::chart::{Row, RowStyle, dot_plot_in};
use crate::rounds::{Round, Rounds, STANDBY};
use crate::{existing_file, parse_output_path};
use standby_e2e::error::{Error, Result, ensure};

/// Each load's title, the JSON pointer of its rounds, and the system that counts as 100 %.
const LOADS: [(&str, &str, &str); 8] = [
    (
        "Puts of 100 clients, through the relay",
        "/deployed/relay-put-100",
        "etcd",
    ),
    (
        "Kubernetes mix, through the relay",
        "/deployed/relay-kubernetes",
        "etcd",
    ),
    (
        "Puts of 100 clients, through -ha",
        "/deployed/default-put-100",
        "etcd",
    ),
    (
        "The same with slow syncs",
        "/deployed/slow-sync-put-100",
        "etcd",
    ),
    (
        "Kubernetes mix, through -ha",
        "/deployed/kubernetes",
        "etcd",
    ),
    (
        "Python clients add objects",
        "/parts/python-add/rounds",
        "runzeo",
    ),
    (
        "Python clients update objects",
        "/parts/python-update/rounds",
        "runzeo",
    ),
    (
        "Python clients read uncached objects",
        "/parts/python-cold/rounds",
        "runzeo",
    ),
];
const SYSTEMS: [(&str, &str); 4] = [
    (STANDBY, "Standby"),
    ("etcd", "etcd"),
    ("runzeo", "runzeo, not replicated"),
    ("relstorage", "RelStorage on PostgreSQL"),
];

/// The options of `bench chart`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// A file that `bench etcd` or `bench zeo` wrote with --json. Can be repeated.
    #[arg(long, value_name = "FILE", required = true, value_parser = existing_file)]
    from: Vec<PathBuf>,
    /// Write the chart to this file as SVG.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    figure: PathBuf,
}

/// Draws the chart.
pub fn run(options: &Options) -> Result<()> {
    let mut all = Vec::new();
    for file in &options.from {
        let json = std::fs::read(file).map_err(Error::file("read", file))?;
        let named = |error| Error::Unexpected(format!("--from {}: {error}", file.display()));
        all.extend(rows(&json).map_err(named)?);
    }
    let chart = dot_plot_in(
        "%",
        "Throughput of each round relative to etcd or runzeo, and server CPU time per operation",
        &all,
    );
    std::fs::write(&options.figure, chart).map_err(Error::file("write", &options.figure))
}

fn rows(json: &[u8]) -> Result<Vec<Row>> {
    let results = serde_json::from_slice::<Value>(json)?;
    let mut rows = Vec::new();
    for (title, pointer, baseline) in LOADS {
        let rounds = results
            .pointer(pointer)
            .map(Rounds::deserialize)
            .transpose()?
            .unwrap_or_default();
        let rate = |system| rounds.median(system, |round| round.report.per_second);
        let Some(full) = rate(baseline) else { continue };
        rows.push(Row::heading(title));
        rows.extend(SYSTEMS.into_iter().filter_map(|(system, name)| {
            let cpu_us = rounds.median(system, Round::cpu_us)?;
            Some(Row {
                name: name.to_owned(),
                samples: rounds.0[system]
                    .iter()
                    .map(|round| 100.0 * round.report.per_second / full)
                    .collect(),
                note: format!("{:.0} per s, {cpu_us:.0} µs of CPU", rate(system)?),
                style: if system == STANDBY {
                    RowStyle::Plain
                } else {
                    RowStyle::Baseline
                },
            })
        }));
    }
    ensure(!rows.is_empty(), || {
        "it compares neither the default deployment nor Python clients".to_owned()
    })?;
    Ok(rows)
}

#[cfg(test)]
mod tests;
