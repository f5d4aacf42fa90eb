//! `cargo xtask model`: runs the model checker and its mutants, and reports the results.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use serde_json::json;
use standby_model::explore::{Limits, SearchResult, explore};
use standby_model::runs;
use standby_model::steps::{Bounds, Model};

/// Check the model of the view protocol exhaustively.
#[derive(Parser)]
#[command(bin_name = "cargo xtask model")]
struct Arguments {
    /// Use the full bounds instead of the quick ones. Takes up to an hour and several GB of memory.
    #[arg(long)]
    full: bool,
    /// Explore only the run with this name.
    #[arg(long, value_name = "NAME")]
    only: Option<String>,
    /// Apply the state reductions to every run, not just the largest, for comparison.
    #[arg(long)]
    reduced: bool,
    /// Skip the mutants.
    #[arg(long)]
    no_mutants: bool,
    /// Write state counts, depth, time and mutant results to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

/// The totals over all runs.
#[derive(Default)]
struct Totals {
    states: usize,
    transitions: usize,
    depth: usize,
    seconds: f64,
    incomplete: usize,
    runs: Vec<serde_json::Value>,
}

fn main() -> Result<ExitCode> {
    let passed = run(&Arguments::parse())?;
    Ok(if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn run(arguments: &Arguments) -> Result<bool> {
    let (unreduced, reduced): (&[Bounds], &[Bounds]) = if arguments.full {
        (&runs::FULL, &runs::FULL_REDUCED)
    } else {
        (&runs::QUICK, &[])
    };
    let unreduced = unreduced.iter().map(|bounds| (bounds, arguments.reduced));
    let all = unreduced.chain(reduced.iter().map(|bounds| (bounds, true)));
    let wanted = |name: &str| arguments.only.as_ref().is_none_or(|only| only == name);
    let mut totals = Totals::default();
    for (bounds, reduced) in all.filter(|(bounds, _)| wanted(bounds.name)) {
        let suffix = if reduced { ", reduced" } else { "" };
        eprintln!("{}: {bounds}{suffix}", bounds.name);
        let limits = Limits {
            verbose: arguments.full,
            ..Limits::default()
        };
        let mut model = Model::new(*bounds);
        model.reduced = reduced;
        let result = explore(&model, &limits);
        totals.add(&model, &result);
        if let Some(counterexample) = result.counterexample {
            eprintln!("violated:\n{counterexample}");
        }
    }
    let (total, caught) = if arguments.no_mutants {
        (0, 0)
    } else {
        count_caught()
    };
    let complete = totals.incomplete == 0 && !totals.runs.is_empty();
    let report = json!({
        "states": totals.states,
        "transitions": totals.transitions,
        "complete": complete,
        "depth": totals.depth,
        "seconds": totals.seconds.round(),
        "mutants": { "total": total, "caught": caught },
        "runs": totals.runs,
    });
    eprintln!(
        "{} states, complete: {complete}, mutants caught: {caught} of {total}",
        totals.states
    );
    if let Some(path) = &arguments.json {
        let text = serde_json::to_string_pretty(&report)? + "\n";
        std::fs::write(path, text).with_context(|| format!("--json {}", path.display()))?;
    }
    Ok(complete && caught == total)
}

impl Totals {
    fn add(&mut self, model: &Model, result: &SearchResult) {
        let bounds = &model.bounds;
        let seconds = result.time.as_secs_f64();
        eprintln!(
            "  {} states, {} transitions, depth {}, {seconds:.0} s, complete: {}",
            result.states, result.transitions, result.depth, result.complete
        );
        self.states += result.states;
        self.transitions += result.transitions;
        self.depth = self.depth.max(result.depth);
        self.seconds += seconds;
        self.incomplete += usize::from(!result.complete);
        self.runs.push(json!({
            "name": bounds.name,
            "bounds": bounds.to_string(),
            "reduced": model.reduced,
            "states": result.states,
            "transitions": result.transitions,
            "depth": result.depth,
            "seconds": seconds.round(),
            "complete": result.complete,
            "violation": result.counterexample.as_ref().map(ToString::to_string),
        }));
    }
}

fn count_caught() -> (usize, usize) {
    let mutants = runs::mutants();
    let total = mutants.len();
    let mut caught = 0;
    for (mutant, bounds) in mutants {
        let result = explore(&Model::new(bounds).with_mutant(mutant), &Limits::default());
        let is_caught = result.counterexample.is_some();
        caught += usize::from(is_caught);
        let verdict = result
            .counterexample
            .map_or_else(|| "NOT caught".to_owned(), |v| v.violation.to_string());
        eprintln!(
            "  {mutant:?}: {verdict} ({}, {} states)",
            bounds.name, result.states
        );
    }
    (total, caught)
}
