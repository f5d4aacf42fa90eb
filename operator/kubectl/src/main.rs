//! The `kubectl-standby` binary, which kubectl runs for `kubectl standby`.

use std::process::ExitCode;

use clap::Parser;
use standby_kubectl::cli::Arguments;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    ExitCode::from(standby_kubectl::run(Arguments::parse()).await)
}
