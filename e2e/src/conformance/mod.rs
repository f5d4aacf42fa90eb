//! `cargo xtask conformance etcd`: runs the published tests of etcd, and of the storage layers of
//! Kubernetes, Cilium and Vitess, against a standalone node, or a cluster if a test starts several
//! members.
//!
//! - The tests start `e2e/etcd/shim` as `etcd`. It drops raft's flags and executes the node.
//! - Kubernetes' tests embed etcd's server. `e2e/go/kubestorage` replaces that one package with code
//!   that starts the shim.
//! - Cilium's tests expect a running server, which `e2e/etcd/with-server` starts.

mod runner;
mod selection;

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use futures::{StreamExt, stream};
use serde::Serialize;

use self::runner::{Outcome, Runner};
use self::selection::{Plan, Selection, Test};
use crate::error::{Result, ensure};
use crate::programs;
use crate::progress::Progress;
use standby_e2e_base::output::{existing_file, parse_output_path, save};

/// Progress is reported each time this many tests have run.
const REPORT_EVERY: usize = 25;

/// The flags of `conformance etcd`.
#[derive(clap::Args, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a command-line flag")]
pub struct Options {
    /// Write the counts to this file as JSON.
    #[arg(long, value_name = "FILE", value_parser = parse_output_path)]
    pub json: Option<PathBuf>,
    /// Run only the tests whose name, such as `e2e/TestCtlV3Lock`, contains one of these texts
    /// (comma-separated).
    #[arg(long, value_name = "TEXTS", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Run the subset that `cargo xtask test` runs.
    #[arg(long)]
    pub quick: bool,
    /// List the tests and the exclusions with their reasons, and run none.
    #[arg(long)]
    pub list: bool,
    /// Test this binary instead of building one.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    pub node: Option<PathBuf>,
    /// Test etcd's own server, as a baseline.
    #[arg(long, conflicts_with = "node")]
    pub stock: bool,
    /// The number of tests to run at once. Default: one per CPU.
    #[arg(long, value_name = "N")]
    pub workers: Option<NonZeroUsize>,
    /// Print every test with its duration.
    #[arg(long)]
    pub verbose: bool,
    /// The `standby-e2e` program, if it is not the running one.
    #[arg(skip)]
    pub harness: Option<PathBuf>,
}

/// The number of top-level tests by outcome. Tests that do not apply are not counted.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    /// Tests that ran and passed.
    pub passed: usize,
    /// Tests that failed, timed out or skipped themselves.
    pub failed: usize,
    /// The documented exceptions, which are not run.
    pub skipped: usize,
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            passed,
            failed,
            skipped,
        } = self;
        write!(f, "{passed} passed, {failed} failed, {skipped} skipped")
    }
}

/// The counts of a run, in total and by suite.
#[derive(Default, Serialize)]
struct Report {
    #[serde(flatten)]
    total: Counts,
    suites: BTreeMap<&'static str, Counts>,
}

impl Report {
    fn count(&mut self, test: &Test, field: fn(&mut Counts) -> &mut usize) {
        *field(&mut self.total) += 1;
        *field(self.suites.entry(test.suite).or_default()) += 1;
    }
}

/// Runs the selected tests, and fails unless all of them pass.
pub async fn run(options: &Options) -> Result<Counts> {
    let progress = Progress::new();
    // The quick subset has only etcd's own tests, because the others take minutes to compile.
    let programs = programs::build_conformance(!options.quick, &progress)?;
    let mut suites = selection::ETCD_SUITES.to_vec();
    if !options.quick {
        suites.extend(selection::USER_SUITES);
    }
    let mut tests = Selection::read()?.plan(runner::list(&programs, &suites).await?)?;
    tests.retain(|test| is_selected(test, options));
    if options.quick {
        tests.iter_mut().for_each(Test::keep_quick_case);
    }
    if options.list {
        print_list(&tests);
        return Ok(Counts::default());
    }
    ensure(tests.iter().any(Test::runs), || {
        "no test to run matches the selection: see --list".to_owned()
    })?;
    ensure(options.stock || options.node.is_some(), || {
        "pass --node FILE or --stock".to_owned()
    })?;
    let runner = Runner::new(programs, options).await?;
    let report = run_all(&runner, &tests, options, &progress).await;
    for (suite, counts) in &report.suites {
        progress.println(&format!("{suite}: {counts}"));
    }
    progress.println(&format!("total: {}", report.total));
    save(&report, options.json.as_deref())?;
    ensure(report.total.failed == 0, || {
        format!("{} conformance tests failed", report.total.failed)
    })?;
    Ok(report.total)
}

fn is_selected(test: &Test, options: &Options) -> bool {
    let name = test.to_string();
    (!options.quick || test.quick)
        && (options.only.is_empty() || options.only.iter().any(|text| name.contains(text)))
}

#[expect(clippy::print_stdout, reason = "the list is the command's result")]
fn print_list(tests: &[Test]) {
    for test in tests {
        match &test.plan {
            Plan::Run => println!("{test}"),
            Plan::RunCases { cases, reason } => {
                println!("{test}: only {}; {reason}", cases.join(", "));
            }
            Plan::Exception(reason) => println!("{test}: skipped; {reason}"),
            Plan::NotApplicable(reason) => println!("{test}: not applicable; {reason}"),
        }
    }
}

async fn run_all(runner: &Runner, tests: &[Test], options: &Options, log: &Progress) -> Report {
    let mut report = Report::default();
    for test in tests {
        if let Plan::Exception(reason) = &test.plan {
            log.println(&format!("skipped {test}: {reason}"));
            report.count(test, |counts| &mut counts.skipped);
        }
    }
    let workers = if runner.is_isolated() {
        let cpus = || std::thread::available_parallelism().ok();
        options.workers.or_else(cpus).map_or(1, NonZeroUsize::get)
    } else {
        log.println("cannot create network namespaces: running one test at a time");
        1
    };
    let total = tests.iter().filter(|test| test.runs()).count();
    for (alone, workers) in [(false, workers), (true, 1)] {
        let batch = tests
            .iter()
            .filter(|test| test.runs() && test.alone == alone);
        let mut results = stream::iter(batch)
            .map(|test| async move {
                let started = std::time::Instant::now();
                (test, runner.run(test).await, started.elapsed())
            })
            .buffer_unordered(workers);
        while let Some((test, outcome, took)) = results.next().await {
            let seconds = took.as_secs_f64();
            if let Outcome::Failed(details) = outcome {
                log.println(&format!("FAILED {test} ({seconds:.1} s): {details}"));
                report.count(test, |counts| &mut counts.failed);
            } else {
                if options.verbose {
                    log.println(&format!("passed {test} ({seconds:.1} s)"));
                }
                report.count(test, |counts| &mut counts.passed);
            }
            let done = report.total.passed + report.total.failed;
            if done.is_multiple_of(REPORT_EVERY) {
                log.println(&format!("{done} of {total}"));
            }
        }
    }
    report
}
