//! The harness's error type.

use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// The result type of the harness.
pub type Result<T> = std::result::Result<T, Error>;

/// An error in the harness, or a failed check in a test.
///
/// It does not implement `std::error::Error`, so that `?` can convert the error of any library
/// without this crate depending on it.
#[derive(Debug)]
pub enum Error {
    /// A file system operation failed.
    File {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A program could not be started.
    Start {
        /// The program.
        program: String,
        /// The cause.
        source: std::io::Error,
    },
    /// A program exited with an error.
    Failed {
        /// The program and its arguments.
        command: String,
        /// Its exit status.
        status: String,
        /// Its standard error, or its standard output if the former is empty.
        stderr: String,
    },
    /// A wait timed out.
    Timeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        waited: Duration,
        /// The last observed state, or the error that prevented observing it.
        last: String,
    },
    /// The test machine lacks a prerequisite that the harness cannot install.
    Machine(String),
    /// An expectation did not hold, or a library failed.
    Unexpected(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File {
                action,
                path,
                source,
            } => write!(f, "{action} {}: {source}", path.display()),
            Self::Start { program, source } => write!(f, "cannot start `{program}`: {source}"),
            Self::Failed {
                command,
                status,
                stderr,
            } => write!(f, "`{command}` failed ({status}): {stderr}"),
            Self::Timeout { what, waited, last } => {
                let seconds = waited.as_secs();
                let seen = if last.is_empty() { "" } else { "; last seen: " };
                write!(
                    f,
                    "timed out after {seconds} s waiting for {what}{seen}{last}"
                )
            }
            Self::Machine(missing) => write!(f, "this machine lacks: {missing}"),
            Self::Unexpected(message) => f.write_str(message),
        }
    }
}

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Self {
        Self::Unexpected(error.to_string())
    }
}

impl From<Error> for anyhow::Error {
    fn from(error: Error) -> Self {
        Self::msg(error)
    }
}

impl Error {
    /// An adapter for `map_err` on file operations.
    pub fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.into();
        move |source| Self::File {
            action,
            path,
            source,
        }
    }
}

/// Returns [`Error::Unexpected`] with `message` unless `holds`.
pub fn ensure(holds: bool, message: impl FnOnce() -> String) -> Result<()> {
    if holds {
        Ok(())
    } else {
        Err(Error::Unexpected(message()))
    }
}

/// Prints the error of a command, if it failed, and returns its exit code.
pub fn exit_code(result: anyhow::Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
