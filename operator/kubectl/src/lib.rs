//! The `kubectl standby` plugin, which inspects Standby clusters and submits requests to the
//! operator.
//!
//! [`document`], [`render`] and [`request`] are pure; only [`client`] talks to the API server.
//! Safety is enforced by the operator, which refuses unsafe requests.

#![forbid(unsafe_code)]

pub mod access;
pub mod addresses;
mod archives;
pub mod cli;
pub mod client;
mod cluster;
mod connect;
pub mod cutover;
mod diagnosis;
pub mod document;
pub mod error;
pub mod limits;
pub mod output;
mod progress;
pub mod render;
pub mod report;
pub mod request;
mod resources;
mod restore;
mod rewind;
mod selftest;
mod sidecar;
mod site_manifest;
mod terminal;
mod text;
pub mod transfer;
mod verbs;
pub mod verdict;

use std::io::Write;

use clap::CommandFactory;

pub use verbs::execute;

use crate::cli::{Arguments, Format, Verb};
use crate::document::ErrorDocument;
use crate::error::{Error, Result};
use crate::output::Output;

/// Runs a parsed command line, writing to standard output, and returns the exit code.
pub async fn run(arguments: Arguments) -> u8 {
    let format = arguments.global.output;
    progress::configure(&arguments);
    let mut output = Output::standard(format);
    match dispatch(arguments, &mut output).await {
        Ok(code) => code,
        Err(error) => {
            print_error(&error, format);
            error.exit_code()
        }
    }
}

async fn dispatch<W: Write>(arguments: Arguments, output: &mut Output<W>) -> Result<u8> {
    if let Verb::Completion { shell } = arguments.verb {
        let mut script = Vec::new();
        let mut command = Arguments::command();
        clap_complete::generate(shell, &mut command, "kubectl-standby", &mut script);
        output.write(&String::from_utf8_lossy(&script))?;
        return Ok(0);
    }
    let client = client::connect::connect(&arguments.global)?;
    execute(&client, arguments.verb, output).await
}

/// Prints an error to standard error, on a best-effort basis.
fn print_error(error: &Error, format: Format) {
    // A closed pipe, as with `| head`, is not worth reporting.
    if matches!(error, Error::Output(source) if source.kind() == std::io::ErrorKind::BrokenPipe) {
        return;
    }
    let text = match format {
        Format::Text => match error.hint() {
            Some(hint) => format!("error: {error}\nhint: {hint}\n"),
            None => format!("error: {error}\n"),
        },
        Format::Json => serde_json::to_string_pretty(&ErrorDocument::new(error))
            .map_or_else(|_| error.to_string(), |text| text + "\n"),
        Format::Yaml => {
            output::yaml(&ErrorDocument::new(error)).unwrap_or_else(|_| error.to_string())
        }
    };
    let _ = std::io::stderr().write_all(text.as_bytes());
}
