//! `cargo xtask model`: runs the model checker and its mutants, and reports the results.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, Result};
use clap::Parser;
use serde_json::json;
use standby_model::explore::{Explored, Limits, explore};
use standby_model::runs;
use standby_model::steps::{Bounds, Rules};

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
struct Sum {
    states: usize,
    transitions: usize,
    depth: usize,
    seconds: f64,
    incomplete: usize,
    runs: Vec<serde_json::Value>,
}

fn main() -> Result<ExitCode> {
    let clean = run(&Arguments::parse())?;
    Ok(if clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn run(arguments: &Arguments) -> Result<bool> {
    let (whole, reduced): (&[Bounds], &[Bounds]) = if arguments.full {
        (&runs::FULL, &runs::FULL_REDUCED)
    } else {
        (&runs::QUICK, &[])
    };
    let whole = whole.iter().map(|bounds| (bounds, arguments.reduced));
    let all = whole.chain(reduced.iter().map(|bounds| (bounds, true)));
    let wanted = |name: &str| arguments.only.as_ref().is_none_or(|only| only == name);
    let mut sum = Sum::default();
    for (bounds, reduced) in all.filter(|(bounds, _)| wanted(bounds.name)) {
        let how = if reduced { ", reduced" } else { "" };
        eprintln!("{}: {bounds}{how}", bounds.name);
        let limits = Limits {
            talk: arguments.full,
            ..Limits::default()
        };
        let mut rules = Rules::new(*bounds);
        rules.reduced = reduced;
        let explored = explore(&rules, &limits);
        sum.add(&rules, &explored);
        if let Some(violation) = explored.violation {
            eprintln!("violated:\n{violation}");
        }
    }
    let (total, caught) = if arguments.no_mutants {
        (0, 0)
    } else {
        count_caught()
    };
    let complete = sum.incomplete == 0 && !sum.runs.is_empty();
    let report = json!({
        "states": sum.states,
        "transitions": sum.transitions,
        "complete": complete,
        "depth": sum.depth,
        "seconds": sum.seconds.round(),
        "mutants": { "total": total, "caught": caught },
        "runs": sum.runs,
    });
    eprintln!(
        "{} states, complete: {complete}, mutants caught: {caught} of {total}",
        sum.states
    );
    if let Some(path) = &arguments.json {
        let text = serde_json::to_string_pretty(&report)? + "\n";
        std::fs::write(path, text).with_context(|| format!("--json {}", path.display()))?;
    }
    Ok(complete && caught == total)
}

impl Sum {
    fn add(&mut self, rules: &Rules, explored: &Explored) {
        let bounds = &rules.bounds;
        let seconds = explored.time.as_secs_f64();
        eprintln!(
            "  {} states, {} transitions, depth {}, {seconds:.0} s, complete: {}",
            explored.states, explored.transitions, explored.depth, explored.complete
        );
        self.states += explored.states;
        self.transitions += explored.transitions;
        self.depth = self.depth.max(explored.depth);
        self.seconds += seconds;
        self.incomplete += usize::from(!explored.complete);
        self.runs.push(json!({
            "name": bounds.name,
            "bounds": bounds.to_string(),
            "reduced": rules.reduced,
            "states": explored.states,
            "transitions": explored.transitions,
            "depth": explored.depth,
            "seconds": seconds.round(),
            "complete": explored.complete,
            "violation": explored.violation.as_ref().map(ToString::to_string),
        }));
    }
}

fn count_caught() -> (usize, usize) {
    let teeth = runs::teeth();
    let total = teeth.len();
    let mut caught = 0;
    for (fault, bounds) in teeth {
        let explored = explore(&Rules::new(bounds).broken(fault), &Limits::default());
        let noticed = explored.violation.is_some();
        caught += usize::from(noticed);
        let by = explored
            .violation
            .map_or_else(|| "NOT caught".to_owned(), |v| v.breach.to_string());
        eprintln!(
            "  {fault:?}: {by} ({}, {} states)",
            bounds.name, explored.states
        );
    }
    (total, caught)
}
