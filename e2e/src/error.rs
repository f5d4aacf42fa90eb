//! The harness's error type.

use std::path::PathBuf;
use std::time::Duration;

/// The result type of the harness.
pub type Result<T> = std::result::Result<T, Error>;

/// An error in the harness, or a failed check in a test.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file system operation failed.
    #[error("{action} {path}: {source}")]
    File {
        /// The operation, as a verb.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A program could not be started.
    #[error("cannot start `{program}`: {source}")]
    Start {
        /// The program.
        program: String,
        /// The cause.
        source: std::io::Error,
    },
    /// A program exited with an error.
    #[error("`{command}` failed ({status}): {stderr}")]
    Failed {
        /// The program and its arguments.
        command: String,
        /// Its exit status.
        status: String,
        /// Its standard error, or its standard output if the former is empty.
        stderr: String,
    },
    /// A wait timed out.
    #[error("timed out after {} s waiting for {what}{}", waited.as_secs(), last_seen(last))]
    Timeout {
        /// The awaited condition.
        what: String,
        /// The timeout.
        waited: Duration,
        /// The last observed state, or the error that prevented observing it.
        last: String,
    },
    /// The test machine lacks a prerequisite that the harness cannot install.
    #[error("this machine lacks: {0}")]
    Machine(String),
    /// The API server rejected a request or was unreachable.
    #[error("Kubernetes: {0}")]
    Kubernetes(#[source] Box<kube::Error>),
    /// The kubeconfig is invalid.
    #[error("kubeconfig: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    /// A certificate could not be generated.
    #[error("certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// An etcd request failed unexpectedly.
    #[error("etcd: {0}")]
    Etcd(#[from] etcd_client::Error),
    /// A ZEO call failed unexpectedly.
    #[error("ZEO: {0}")]
    Zeo(#[from] standby_zeo_transfer::ClientError),
    /// JSON encoding or decoding failed.
    #[error("JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// YAML encoding or decoding failed.
    #[error("YAML: {0}")]
    Yaml(#[from] serde_yaml::Error),
    /// An expectation did not hold.
    #[error("{0}")]
    Unexpected(String),
}

fn last_seen(last: &str) -> String {
    if last.is_empty() {
        String::new()
    } else {
        format!("; last seen: {last}")
    }
}

impl From<kube::Error> for Error {
    fn from(error: kube::Error) -> Self {
        Self::Kubernetes(Box::new(error))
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
