//! The command line of `standby-node`.

mod backup;
pub(crate) mod process;
mod relay;
mod serve;
mod transfer;

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::{CommandFactory as _, Parser, Subcommand as _};

pub use self::serve::LimitAllocator;
use crate::config::Config;
use crate::repair::RepairOptions;

#[derive(Debug, Parser)]
#[command(name = "standby-node", max_term_width = 100)]
enum Command {
    /// Run a node. This is the default command.
    Serve(Box<Config>),
    #[command(flatten)]
    Transfer(Box<transfer::Command>),
    #[command(flatten)]
    Backup(Box<backup::Command>),
    /// Salvage the damaged data directory of a stopped node, so that the node starts again.
    ///
    /// This keeps every write that the state and the log still have without a gap, and deletes
    /// nothing. Without --accept-data-loss, it salvages the directory only if nothing is lost.
    Repair(Box<RepairOptions>),
    /// Proxy clients on this host to a cluster's primary, through failovers.
    ///
    /// The relay resets connections to a primary that is lost or replaced, and holds new ones until
    /// a primary answers. It passes TLS through, and needs no credentials.
    Relay(Box<relay::Flags>),
    /// The part of `kubectl standby selftest` that runs in pods.
    #[command(subcommand, hide = true)]
    Selftest(crate::selftest::Command),
}

impl Command {
    /// `serve` has its own parser, because a config file adds to its arguments, and because clap
    /// would check the environment variables of top-level flags for every command.
    fn from_args(mut args: Vec<OsString>) -> Result<Self, clap::Error> {
        let serve = match args.get(1).and_then(|first| first.to_str()) {
            Some("serve") => {
                args.remove(1);
                Config::command().bin_name("standby-node serve")
            }
            Some(name) if Self::has_subcommand(name) => return Self::try_parse_from(args),
            _ => Config::command()
                .subcommands(Self::command().get_subcommands().cloned())
                .args_conflicts_with_subcommands(true)
                .disable_help_subcommand(true),
        };
        Ok(Self::Serve(Box::new(Config::from_args(serve, args)?)))
    }
}

/// Runs the command that the process's arguments name. Exits on invalid input or `--help`.
pub fn run(limit_allocator: LimitAllocator) -> ExitCode {
    let command = Command::from_args(std::env::args_os().collect());
    let command = command.unwrap_or_else(|error| error.exit());
    // Clients of other users need the caller's umask in a shared blob directory. Such a node restricts
    // its data directory before it serves.
    if !matches!(&command, Command::Serve(config) if config.zeo.server.shared_blob_dir) {
        crate::permissions::restrict_new_files();
    }
    // A node does this once it logs.
    if !matches!(command, Command::Serve(_)) {
        process::prepare();
    }
    match command {
        Command::Serve(config) => serve::run(&config, limit_allocator),
        Command::Transfer(command) => command.run(),
        Command::Backup(command) => command.run(),
        Command::Repair(options) => exit_code(options.run(limit_allocator).map(print)),
        Command::Relay(flags) => exit_code(flags.run()),
        Command::Selftest(command) => exit_code(command.run()),
    }
}

/// Prints a command's outcome. The exit code still tells it if the output is closed.
fn print(outcome: impl Display) {
    let _ = writeln!(io::stdout(), "{outcome}");
}

/// Prints a command's error, if it has one.
fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    let _ = writeln!(io::stderr(), "error: {error:#}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests;
