//! `bench features`: the CPU time of every call and command that moves data, beside its rival's, at
//! two sizes ten times apart. It finds the features that are slow, or that grow faster than their
//! input.

mod cpu;
mod etcd;
mod table;
mod zeo;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;

use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::paths::cache_directory;
use standby_e2e::progress::Progress;

use self::table::Table;
use crate::{existing_file, node_binary, save};

/// The options of `bench features`.
#[derive(clap::Args)]
pub struct Options {
    /// Measure only the rows whose names start with one of these (comma-separated), such as
    /// `zeo/` or `etcd/watch/`.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    only: Vec<String>,
    /// Run this standby-node instead of compiling a release build.
    #[arg(long, value_name = "FILE", value_parser = existing_file)]
    node: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Ours,
    Rival,
}

impl Side {
    const BOTH: [Self; 2] = [Self::Ours, Self::Rival];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Size {
    Small,
    Large,
}

impl Size {
    const BOTH: [Self; 2] = [Self::Small, Self::Large];

    /// The amount at this size, given the amount at the large size.
    const fn of(self, large: usize) -> usize {
        match self {
            Self::Small => large / 10,
            Self::Large => large,
        }
    }
}

/// What the rows of both protocols share.
struct Context<'a> {
    options: &'a Options,
    node: &'a Path,
    /// For data and output files. It is removed after the run.
    directory: &'a Path,
    progress: &'a Progress,
    table: RefCell<Table>,
}

impl Context<'_> {
    /// Whether `--only` selects the row with this full name, such as `etcd/range/limit`.
    fn wants(&self, name: &str) -> bool {
        let only = &self.options.only;
        only.is_empty() || only.iter().any(|prefix| name.starts_with(prefix))
    }

    /// Records one of a row's four measurements. `work` describes the large size in a few words. A
    /// row without a rival records only [`Side::Ours`].
    fn record(&self, name: &str, work: &str, side: Side, scale: Size, cpu: Result<Duration>) {
        let cpu = cpu.map_err(|error| format!("{error} ({side:?}, {scale:?})"));
        if let Err(error) = &cpu {
            self.progress.println(&format!("{name} failed: {error}"));
        }
        self.table.borrow_mut().record(name, work, side, scale, cpu);
    }
}

/// Runs the benchmark. A row that fails does not stop the others, but fails the command.
pub async fn run(options: &Options, json: Option<&Path>) -> Result<()> {
    let progress = Progress::new();
    let node = node_binary(options.node.as_deref(), &progress).await?;
    let parent = cache_directory();
    let directory = tempfile::Builder::new()
        .prefix("bench-")
        .tempdir_in(&parent);
    let directory = directory.map_err(Error::file("create a directory in", parent))?;
    let context = Context {
        options,
        node: &node,
        directory: directory.path(),
        progress: &progress,
        table: RefCell::default(),
    };
    let etcd = Box::pin(etcd::run(&context)).await;
    let zeo = Box::pin(zeo::run(&context)).await;
    let rows = context.table.into_inner().worst_first();
    progress.println(&table::render(&rows));
    save(&rows, json)?;
    etcd.and(zeo)?;
    for prefix in &options.only {
        ensure(rows.iter().any(|row| row.name.starts_with(prefix)), || {
            format!("--only {prefix}: no row's name starts with that")
        })?;
    }
    let failed = rows.iter().filter(|row| row.error.is_some()).count();
    ensure(failed == 0, || {
        format!("{failed} of {} rows failed", rows.len())
    })
}
