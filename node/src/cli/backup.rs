//! The commands `archive`, `restore`, `survey`, `verify`, `backups`, `archives` and `mirror`.

use std::path::Path;
use std::process::ExitCode;

use clap::Subcommand;
use standby_archive::Result;

use crate::backup::outcome::Outcome;
use crate::backup::{archiver, archives, list, mirror, restore, survey, verify};

/// A command that copies data to or from an archive or another etcd.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Continuously archive a cluster's log and base backups to an object store or a directory.
    Archive(archiver::Options),
    /// Fill an empty data directory from an archive, an etcd snapshot or a running etcd.
    Restore(restore::Options),
    /// For the operator, report the archives at a URL, or what the source of a restore holds.
    #[command(hide = true)]
    Survey(survey::Options),
    /// Restore an archive's newest base backup, and compare it with a replay of the log before it.
    Verify(verify::Options),
    /// List the archives at a URL, with their base backups and restorable ranges.
    Backups(list::Options),
    /// For the plugin, list the archives in the directories of a URL, or delete one.
    #[command(hide = true)]
    Archives(archives::Options),
    /// Keep a cluster in step with a running etcd, and cut over when the operator requests it.
    Mirror(mirror::Options),
}

impl Command {
    /// Runs the command and reports its outcome.
    pub fn run(self) -> ExitCode {
        match self {
            Self::Archive(options) => print(archiver::run(options)),
            Self::Restore(options) => {
                report(restore::run(&options), options.termination_log.as_deref())
            }
            Self::Survey(options) => {
                report(survey::run(&options), options.termination_log.as_deref())
            }
            Self::Verify(options) => {
                report(verify::run(&options), options.termination_log.as_deref())
            }
            Self::Mirror(options) => print(mirror::run(options)),
            Self::Backups(options) => print(list::run(&options)),
            Self::Archives(options) => print(archives::run(&options)),
        }
    }
}

/// Prints the result of a command that has no termination log.
fn print(result: Result<String>) -> ExitCode {
    super::exit_code(result.map(super::print).map_err(Into::into))
}

/// Prints the result, and writes it as JSON to `termination_log`.
fn report(result: Result<Outcome>, termination_log: Option<&Path>) -> ExitCode {
    let code = print(result.clone().map(|outcome| outcome.message));
    let outcome = result.unwrap_or_else(|error| Outcome {
        reason: error.reason,
        message: error.message,
        ..Outcome::default()
    });
    let json = outcome.into_json();
    if let Some(Err(error)) = termination_log.map(|path| std::fs::write(path, json)) {
        tracing::warn!(%error, "cannot write --termination-log");
    }
    code
}
