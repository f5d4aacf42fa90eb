//! The plugin's errors, each with an exit code and, where possible, a hint at the next step.

use std::path::PathBuf;

use standby_zeo_transfer::TransferError;

use crate::limits;
use crate::text::one_line;

/// A result with the plugin's [`Error`].
pub type Result<T> = std::result::Result<T, Error>;

/// An error that ends the command.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The arguments are invalid or inconsistent.
    #[error("{0}")]
    Usage(String),
    /// The cluster does not exist, or the choice is ambiguous.
    #[error("{message}")]
    Cluster {
        /// Describes the failed lookup.
        message: String,
        /// The clusters that were found instead, as `NAMESPACE/NAME`.
        found: Vec<String>,
        /// Whether `found` covers all namespaces.
        all_namespaces: bool,
    },
    /// The cluster has no such node.
    #[error("{cluster} has no node {given}")]
    Node {
        /// The cluster.
        cluster: String,
        /// The requested node.
        given: String,
        /// The nodes that exist.
        found: Vec<String>,
    },
    /// The request is unsafe or does not apply in the cluster's current state.
    #[error("refused: {why}")]
    Refused {
        /// The cause.
        why: String,
        /// An alternative to suggest.
        suggestion: Option<String>,
    },
    /// `--wait` timed out.
    #[error("{what} did not complete within {seconds} s: {last}")]
    WaitTimeout {
        /// The request.
        what: String,
        /// The timeout.
        seconds: u64,
        /// The last progress message.
        last: String,
    },
    /// A signal ended the command. The text says what goes on without it.
    #[error("interrupted")]
    Interrupted(String),
    /// A cutover did not complete.
    #[error("{cause}")]
    Cutover {
        /// What stopped it.
        cause: Box<Error>,
        /// Whether the source accepts writes, or how to make it.
        source_state: String,
    },
    /// A rewind was refused, or did not complete.
    #[error("{}", one_line(&.cause.to_string()))]
    Rewind {
        /// What stopped it.
        cause: standby_rewind::Error,
        /// How to go on.
        advice: Option<String>,
    },
    /// The user lacks an RBAC permission.
    #[error("not allowed to {verb} {resource}{}: {message}", in_namespace(.namespace.as_ref()))]
    Forbidden {
        /// The RBAC verb, such as `patch`.
        verb: &'static str,
        /// The resource, such as `standbyclusters.standby.dev`.
        resource: String,
        /// The namespace, or `None` for a cluster-wide call.
        namespace: Option<String>,
        /// The API server's message.
        message: String,
    },
    /// Authentication failed.
    #[error("the API server rejected the credentials: {0}")]
    Unauthorized(String),
    /// A node rejected the etcd user.
    #[error("{0}")]
    EtcdLogin(String),
    /// The CRDs are not installed.
    #[error("Standby is not installed in this Kubernetes cluster: resource {0} not found")]
    NotInstalled(String),
    /// The API server returned another error.
    #[error("{what}: {message}")]
    Api {
        /// The call that failed.
        what: String,
        /// The API server's message.
        message: String,
    },
    /// The client cannot be created, the API server is unreachable, or its response cannot be read.
    #[error("{what}: {}", chain(.source.as_ref()))]
    Unreachable {
        /// The call that failed.
        what: String,
        /// The client error.
        source: Box<kube::Error>,
    },
    /// An API call timed out.
    #[error("{what}: no response from the API server within {seconds} s")]
    ApiTimeout {
        /// The call that failed.
        what: String,
        /// The timeout.
        seconds: u64,
    },
    /// Every attempt to patch the cluster hit a conflict.
    #[error("{0} was modified concurrently during each of {1} attempts to patch it")]
    Conflict(String, usize),
    /// The kubeconfig is missing or invalid.
    #[error("kubeconfig: {0}")]
    Kubeconfig(#[from] kube::config::KubeconfigError),
    /// The cluster was deleted while the command was running.
    #[error("{0} was deleted")]
    Deleted(String),
    /// A file could not be written.
    #[error("cannot write {path}: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A local port, directory or file that a flag names is unusable.
    #[error("cannot {what}: {source}")]
    Local {
        /// What was attempted.
        what: String,
        /// The flag that selects another.
        flag: &'static str,
        /// The cause.
        source: std::io::Error,
    },
    /// The report's archive could not be created.
    #[error("cannot create the report archive: {0}")]
    Pack(#[from] zip::result::ZipError),
    /// An import or export failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
    /// Standard output is closed.
    #[error("cannot write to standard output: {0}")]
    Output(#[from] std::io::Error),
    /// A document could not be serialized.
    #[error("cannot serialize the output: {0}")]
    Document(String),
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::Document(error.to_string())
    }
}

impl Error {
    /// The exit code: see [`crate::cli::EXIT_CODES`].
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Cutover { cause, .. } => cause.exit_code(),
            Self::Rewind { cause, .. } => rewind_exit_code(cause),
            Self::Usage(_) => 2,
            Self::Cluster { .. } | Self::Node { .. } | Self::Deleted(_) => 3,
            Self::Refused { .. }
            | Self::Transfer(
                TransferError::OtherHistory(_)
                | TransferError::OtherDatabase(_)
                | TransferError::OtherWriter
                | TransferError::SourceInUse(_)
                | TransferError::ImportInProgress
                | TransferError::CannotAppend { .. },
            ) => 4,
            Self::WaitTimeout { .. } => 5,
            Self::Forbidden { .. } | Self::Unauthorized(_) | Self::EtcdLogin(_) => 6,
            Self::NotInstalled(_) => 7,
            Self::Api { .. }
            | Self::Interrupted(_)
            | Self::Unreachable { .. }
            | Self::ApiTimeout { .. }
            | Self::Conflict(..)
            | Self::Kubeconfig(_)
            | Self::Local { .. }
            | Self::File { .. }
            | Self::Pack(_)
            | Self::Output(_)
            | Self::Transfer(_)
            | Self::Document(_) => 1,
        }
    }

    /// A suggestion for what to do next.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Usage(_) => "`kubectl standby help` lists the verbs and their flags".to_owned(),
            Self::Cluster {
                found, all_namespaces, ..
            } => clusters_hint(found, *all_namespaces),
            Self::Node { found, .. } if found.is_empty() => {
                "no node has been reported yet: see `kubectl standby status`".to_owned()
            }
            Self::Node { found, .. } => format!("its nodes are {}", found.join(", ")),
            Self::Cutover { source_state: state, .. } | Self::Interrupted(state) => state.clone(),
            Self::Refused { suggestion: advice, .. } | Self::Rewind { advice, .. } => {
                return advice.clone();
            }
            Self::WaitTimeout { .. } => {
                "the request remains in place and may still be executed: `kubectl standby \
                 status` shows its outcome; if the status does not change, check that the \
                 operator is running"
                    .to_owned()
            }
            Self::Forbidden {
                verb,
                resource,
                namespace,
                ..
            } => forbidden_hint(verb, resource, namespace.as_deref()),
            Self::Unauthorized(_) => "log in again, or choose another --context".to_owned(),
            Self::EtcdLogin(_) => {
                "log in as a user with the root role: --user NAME --password-file FILE".to_owned()
            }
            Self::NotInstalled(_) => {
                "install the operator first (helm install, as the README shows), or choose another --context"
                    .to_owned()
            }
            Self::ApiTimeout { .. } | Self::Unreachable { .. } => {
                "check that the API server is reachable, for example with `kubectl version`".to_owned()
            }
            Self::Conflict(..) => "try again".to_owned(),
            Self::Kubeconfig(_) => {
                "select the file with --kubeconfig or KUBECONFIG, and the context with --context"
                    .to_owned()
            }
            Self::Local { flag, .. } => format!("choose another with {flag}"),
            Self::File { .. } => "choose another file with --file".to_owned(),
            Self::Api { .. }
            | Self::Deleted(_)
            | Self::Pack(_)
            | Self::Output(_)
            | Self::Transfer(_)
            | Self::Document(_) => return None,
        };
        Some(hint)
    }
}

fn rewind_exit_code(cause: &standby_rewind::Error) -> u8 {
    use standby_rewind::Error::{Conflict, Denied, Future, Gone, NoSpace, Refused};
    match cause {
        Gone(_) | Future(_) | NoSpace(_) | Conflict(_) | Refused(_) => 4,
        Denied(_) => 6,
        _ => 1,
    }
}

/// Formats an error and its causes, skipping causes that the message already includes.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if !text.contains(&message) {
            text = format!("{text}: {message}");
        }
        source = cause.source();
    }
    text
}

fn in_namespace(namespace: Option<&String>) -> String {
    namespace.map_or_else(String::new, |name| format!(" in namespace {name}"))
}

fn clusters_hint(found: &[String], all_namespaces: bool) -> String {
    match (found.is_empty(), all_namespaces) {
        (false, _) => {
            let shown = &found[..found.len().min(limits::CLUSTERS_SHOWN)];
            let more = match found.len() - shown.len() {
                0 => String::new(),
                more => format!(" and {more} more (`kubectl standby status -A`)"),
            };
            format!(
                "found {}{more}: specify one, with -n for its namespace",
                shown.join(", ")
            )
        }
        (true, true) => {
            "there is no StandbyCluster in any namespace; create one with kubectl apply".to_owned()
        }
        (true, false) => {
            "there is none in this namespace, and other namespaces cannot be listed: specify one \
             with -n"
                .to_owned()
        }
    }
}

fn forbidden_hint(verb: &str, resource: &str, namespace: Option<&str>) -> String {
    let scope = namespace.map_or("--all-namespaces".to_owned(), |name| format!("-n {name}"));
    format!(
        "ask for that permission (the chart aggregates it into the view and edit roles); check \
         it with `kubectl auth can-i {verb} {resource} {scope}`"
    )
}
