//! `cargo xtask sim`: runs seeds until enough cluster-hours are simulated, and writes a report.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use standby_sim::{AnyMutant, Failure, Interface, Report, RunOptions, run};

/// With the system allocator, a quarter of the run time is spent on allocation.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Simulates the whole system.
#[derive(Parser)]
#[command(bin_name = "cargo xtask sim")]
struct Arguments {
    /// The client protocol.
    #[arg(long, value_enum, default_value_t = Interface::Etcd)]
    interface: Interface,
    /// Number of cluster-hours to simulate.
    #[arg(long, default_value_t = 10.0)]
    hours: f64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Run this many seeds and ignore --hours.
    #[arg(long)]
    runs: Option<u64>,
    /// Write the report to this file.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Number of seeds to run in parallel.
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Enable this deliberate bug in every node or operator, and stop at the first seed that
    /// detects it.
    #[arg(long, value_name = "NAME")]
    mutant: Option<AnyMutant>,
    /// Give every seed replica groups, instead of one in four.
    #[arg(long)]
    groups: bool,
    /// Print the event log.
    #[arg(long)]
    verbose: bool,
}

struct Total {
    report: Report,
    seeds: u64,
    failed: Vec<Failure>,
    started: Instant,
    last_progress: Instant,
}

impl Total {
    fn new(first_seed: u64) -> Self {
        Self {
            report: Report::new(first_seed),
            seeds: 0,
            failed: Vec::new(),
            started: Instant::now(),
            last_progress: Instant::now(),
        }
    }

    /// Writes the JSON report to `file`, or to stderr.
    fn write(&self, file: Option<&Path>) -> Result<()> {
        let failing: Vec<u64> = self.failed.iter().map(|failure| failure.seed).collect();
        let json = self.report.json(&failing, self.seeds);
        let text = serde_json::to_string_pretty(&json).context("cannot serialize the report")?;
        let Some(path) = file else {
            eprintln!("{text}");
            return Ok(());
        };
        std::fs::write(path, text + "\n")
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Prints progress and saves the report so far, so that an interrupted run still leaves one.
    fn report_progress(&mut self, arguments: &Arguments) {
        if self.last_progress.elapsed() < PROGRESS_INTERVAL {
            return;
        }
        self.last_progress = Instant::now();
        let hours = self.report.hours();
        let left = if arguments.runs.is_none() && hours > 0.0 {
            let seconds = self.started.elapsed().as_secs_f64() * (arguments.hours / hours - 1.0);
            format!(", {:.0} minutes left", seconds.max(0.0) / 60.0)
        } else {
            String::new()
        };
        let failed = self.failed.len();
        eprintln!(
            "{hours:.1} cluster-hours, {} seeds, {failed} failed{left}",
            self.seeds
        );
        if let Some(file) = &arguments.json
            && let Err(error) = self.write(Some(file))
        {
            eprintln!("{error:#}");
        }
    }
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(mutant @ AnyMutant::Zeo(_)) = arguments.mutant {
        ensure!(
            arguments.interface == Interface::Zeo,
            "--mutant {mutant} needs --interface zeo"
        );
    }
    let passed = run_all(&arguments)?;
    Ok(if passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Returns whether every seed passed.
fn run_all(arguments: &Arguments) -> Result<bool> {
    let next = AtomicU64::new(arguments.seed);
    let total = Mutex::new(Total::new(arguments.seed));
    std::thread::scope(|scope| {
        for _ in 0..arguments.threads {
            scope.spawn(|| work(arguments, &next, &total));
        }
    });
    let mut total = total.into_inner().expect("no worker thread panicked");
    total.failed.sort_by_key(|failure| failure.seed);
    let interface = match arguments.interface {
        Interface::Etcd => "",
        Interface::Zeo => " --interface zeo",
    };
    let groups = if arguments.groups { " --groups" } else { "" };
    for failure in &total.failed {
        let seed = failure.seed;
        eprintln!("{failure}");
        eprintln!(
            "replay with: cargo xtask sim{interface}{groups} --seed {seed} --runs 1 --verbose\n"
        );
    }
    total.write(arguments.json.as_deref())?;
    eprintln!(
        "{:.1} cluster-hours, {} seeds, {} failed",
        total.report.hours(),
        total.seeds,
        total.failed.len()
    );
    Ok(total.failed.is_empty())
}

fn work(arguments: &Arguments, next: &AtomicU64, total: &Mutex<Total>) {
    const FAILURES_MAX: usize = 20;
    let options = RunOptions {
        interface: arguments.interface,
        mutant: arguments.mutant,
        scenario: None,
        groups: arguments.groups,
        no_storms: false,
        verbose: arguments.verbose,
    };
    loop {
        let seed = next.fetch_add(1, Ordering::Relaxed);
        {
            let total = total.lock().expect("no worker thread panicked");
            let enough = match arguments.runs {
                Some(runs) => seed >= arguments.seed + runs,
                None => total.report.hours() >= arguments.hours,
            };
            let max_failures = if arguments.mutant.is_some() {
                1
            } else {
                FAILURES_MAX
            };
            if enough || total.failed.len() >= max_failures {
                return;
            }
        }
        let outcome = run(seed, options);
        let mut total = total.lock().expect("no worker thread panicked");
        total.seeds += 1;
        match outcome {
            Ok(report) => total.report.add(&report),
            Err(failure) => total.failed.push(failure),
        }
        total.report_progress(arguments);
    }
}
