//! Node configuration from flags, environment variables and a file, in that order of precedence.
//! All three use the same names, and an error names the flag.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory, FromArgMatches, Parser, ValueEnum};
use standby_control::{CLIENT_PORT, PROBE_PORT};
use standby_etcd::limits::DEFAULT_QUOTA_BYTES;
use standby_store::limits::SEGMENT_MAX_BYTES;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

use crate::limits::{
    COMPACTION_RETENTION_MIN_MS, COMPACTION_RETENTION_MS, QUOTA_HEADROOM_BYTES, QUOTA_MIN_BYTES,
    SEGMENT_MIN_BYTES,
};
use crate::tls::ClientTls;

/// A node of a Standby cluster: a primary, its synchronous standby, or a read replica.
///
/// In Kubernetes, the operator starts nodes and assigns their roles. With --standalone, a single
/// node serves etcd v3 without replication, for evaluation and test suites.
#[derive(Clone, Debug, Parser)]
#[command(name = "standby-node", version, max_term_width = 100)]
pub struct Config {
    /// Run a single unreplicated node for local clients, without peers or an operator.
    #[arg(long, env = "STANDBY_STANDALONE", conflicts_with_all = ["cluster_id", "tls_dir"])]
    pub standalone: bool,

    /// Name of this node; the pod's name in Kubernetes.
    #[arg(long, env = "STANDBY_NAME", default_value = "standalone", value_parser = node_name)]
    pub name: String,

    /// ID of the cluster. Required without --standalone.
    #[arg(
        long,
        env = "STANDBY_CLUSTER_ID",
        required_unless_present = "standalone"
    )]
    pub cluster_id: Option<String>,

    /// The client protocol to serve.
    #[arg(long, env = "STANDBY_INTERFACE", value_enum, default_value_t = Interface::Etcd)]
    pub interface: Interface,

    /// Directory for the log and the state. Only one process may use it at a time.
    #[arg(long, env = "STANDBY_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Listen address for clients. Default: 0.0.0.0:2379, or 127.0.0.1:2379 with --standalone.
    #[arg(long, env = "STANDBY_CLIENT_LISTEN", value_name = "ADDRESS:PORT")]
    pub client_listen: Option<SocketAddr>,

    /// Listen address for the other nodes.
    #[arg(
        long,
        env = "STANDBY_PEER_LISTEN",
        value_name = "ADDRESS:PORT",
        default_value = "0.0.0.0:2380"
    )]
    pub peer_listen: SocketAddr,

    /// Listen address for the operator.
    #[arg(
        long,
        env = "STANDBY_CONTROL_LISTEN",
        value_name = "ADDRESS:PORT",
        default_value = "0.0.0.0:2381"
    )]
    pub control_listen: SocketAddr,

    /// Listen address for probes and metrics (plain HTTP). Default: 0.0.0.0:2382, or 127.0.0.1:2382
    /// with --insecure-loopback. With --standalone, disabled unless given.
    #[arg(long, env = "STANDBY_PROBE_LISTEN", value_name = "ADDRESS:PORT")]
    pub probe_listen: Option<SocketAddr>,

    /// Directory with tls.crt, tls.key and ca.crt. Required unless --standalone or
    /// --insecure-loopback is set.
    #[arg(long, env = "STANDBY_TLS_DIR", value_name = "DIR",
          required_unless_present_any = ["standalone", "insecure_loopback"])]
    pub tls_dir: Option<PathBuf>,

    /// TLS mode of the client port.
    #[arg(long, env = "STANDBY_CLIENT_TLS", value_enum, default_value_t = ClientTls::Mutual)]
    pub client_tls: ClientTls,

    /// Disable TLS on all ports; every listen address must then be a loopback address. For
    /// benchmarks and tests.
    #[arg(long, env = "STANDBY_INSECURE_LOOPBACK", conflicts_with = "tls_dir")]
    pub insecure_loopback: bool,

    /// State size in bytes above which writes are refused. 0 means 2 GiB, as in etcd. half-disk
    /// means half of the disk space left after the log and journals, up to 2 GiB. Default: limited
    /// only by the disk.
    #[arg(long, env = "STANDBY_QUOTA_BACKEND_BYTES", value_name = "BYTES|half-disk", value_parser = quota)]
    pub quota_backend_bytes: Option<Quota>,

    /// Compact history older than this many milliseconds (at least 60000). 0 leaves compaction to
    /// clients. Default: compact only when the quota is nearly reached, or 0 with --standalone.
    #[arg(long, env = "STANDBY_AUTO_COMPACTION_RETENTION_MS", value_name = "MS", value_parser = retention_ms)]
    pub auto_compaction_retention_ms: Option<u64>,

    /// How the primary confirms that it is still primary for a linearizable read.
    #[arg(long, env = "STANDBY_READS", value_enum, default_value_t = Reads::Leased)]
    pub reads: Reads,

    /// Bytes of commit log to retain for returning nodes, in addition to unapplied entries. A node
    /// that is further behind resyncs from a snapshot. At least 1 MiB; the log is released in whole
    /// segments. Default: 256 MiB, or a quarter of the disk if that is less.
    #[arg(long, env = "STANDBY_LOG_RETAIN_BYTES", value_name = "BYTES",
          value_parser = clap::value_parser!(u64).range(1 << 20..))]
    pub log_retain_bytes: Option<u64>,

    /// Size of a commit log segment in bytes: a multiple of 4096 from 4 MiB to 1 GiB. May change
    /// between restarts. Default: 64 MiB.
    #[arg(long, env = "STANDBY_LOG_SEGMENT_BYTES", value_name = "BYTES", value_parser = segment_bytes)]
    pub log_segment_bytes: Option<u64>,

    /// Interval in milliseconds between progress notifications, for watchers that request them.
    /// Default: 5 seconds.
    #[arg(long, env = "STANDBY_WATCH_PROGRESS_INTERVAL_MS", value_name = "MS",
          value_parser = clap::value_parser!(u64).range(100..))]
    pub watch_progress_interval_ms: Option<u64>,

    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,

    /// Log level: error, warn, info, debug, trace, or directives such as `standby_node=debug`.
    #[arg(long, env = "STANDBY_LOG_LEVEL", default_value = "info", value_parser = log_filter)]
    pub log_level: String,

    /// YAML file with values for these flags, keyed by flag name without the leading dashes. Flags
    /// and environment variables take precedence.
    #[arg(long, env = "STANDBY_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Interface {
    /// etcd v3.
    Etcd,
}

/// The limit on the state's size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Quota {
    /// A fixed number of bytes.
    Bytes(u64),
    /// Half of the disk space left after the log and journals, so that the whole state can be
    /// rewritten next to the old copy. Capped at etcd's default quota.
    HalfDisk,
}

impl Quota {
    /// The quota in bytes on a disk of `disk_bytes`.
    #[must_use]
    pub fn bytes(self, disk_bytes: u64) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::HalfDisk => (disk_bytes.saturating_sub(QUOTA_HEADROOM_BYTES) / 2)
                .clamp(QUOTA_MIN_BYTES, DEFAULT_QUOTA_BYTES),
        }
    }
}

/// How the primary confirms its role for linearizable reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Reads {
    /// Each reply from the synchronous standby covers all reads for the next 0.3 s.
    Leased,
    /// Every read needs a reply from the synchronous standby. For virtual machines that can be
    /// paused, because their clocks stop too.
    Confirmed,
}

/// The log output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    Text,
}

fn quota(text: &str) -> Result<Quota, String> {
    if text == "half-disk" {
        return Ok(Quota::HalfDisk);
    }
    let bytes = text.parse().map(Quota::Bytes);
    bytes.map_err(|_| "must be a number of bytes or half-disk".to_owned())
}

/// How much history to keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Keep everything until a client compacts.
    All,
    /// Keep everything until the state nears its quota; then keep at most about a fifth of this
    /// many milliseconds.
    UntilNearQuota(u64),
    /// Keep this many milliseconds, or less when the state nears its quota.
    Milliseconds(u64),
}

fn retention_ms(text: &str) -> Result<u64, String> {
    let given = text.parse::<u64>().ok();
    let fits = |ms: &u64| *ms == 0 || *ms >= COMPACTION_RETENTION_MIN_MS;
    given
        .filter(fits)
        .ok_or_else(|| format!("must be 0, or at least {COMPACTION_RETENTION_MIN_MS}"))
}

fn segment_bytes(text: &str) -> Result<u64, String> {
    let given = text.parse::<u64>().ok();
    let fits = |bytes: &u64| {
        (SEGMENT_MIN_BYTES..=SEGMENT_MAX_BYTES).contains(bytes) && bytes.is_multiple_of(4096)
    };
    given.filter(fits).ok_or_else(|| {
        format!("must be a multiple of 4096 from {SEGMENT_MIN_BYTES} to {SEGMENT_MAX_BYTES}")
    })
}

/// Validates a log filter. A bare word must be a level: otherwise a typo would be taken for a
/// module name and silence all other modules.
fn log_filter(text: &str) -> Result<String, String> {
    let words = text.split(',').map(str::trim);
    let mut words = words.filter(|word| !word.is_empty() && !word.contains(['=', '[']));
    if let Some(word) = words.find(|word| word.parse::<LevelFilter>().is_err()) {
        return Err(format!(
            "{word:?} is not a log level; use error, warn, info, debug, trace or off, or \
             MODULE=LEVEL for one module"
        ));
    }
    let parsed = EnvFilter::try_new(text).map_err(|error| error.to_string());
    parsed.map(|_| text.to_owned())
}

fn node_name(text: &str) -> Result<String, String> {
    let fits = !text.is_empty()
        && text.len() <= 63
        && text
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    if fits {
        Ok(text.to_owned())
    } else {
        Err("must be 1 to 63 characters from a-z, 0-9 and -".to_owned())
    }
}

impl Config {
    /// Reads the command line, the environment, and the config file that either names. Prints a
    /// message and exits on invalid input or --help.
    #[must_use]
    pub fn from_process() -> Self {
        Self::from_args(std::env::args_os().collect()).unwrap_or_else(|error| error.exit())
    }

    /// Like [`Config::from_process`], with explicit arguments.
    pub fn from_args(mut args: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut command = Self::command();
        let Some(file) = config_file(&args) else {
            return Self::from_all(&mut command, args, None);
        };
        let in_environment = |variable: &OsStr| std::env::var_os(variable).is_some();
        let from_file = file_arguments(&command, &file, &args, in_environment);
        let from_file = from_file.map_err(|what| {
            let text = format!("--config {}: {what}", file.display());
            command.error(ErrorKind::ValueValidation, text)
        })?;
        // Insert after the program name.
        let begin = args.len().min(1);
        let given = (!from_file.is_empty())
            .then(|| format!("{} sets {}", file.display(), command_line(&from_file)));
        args.splice(begin..begin, from_file);
        Self::from_all(&mut command, args, given)
    }

    /// Parses the merged arguments. `from_file` lists those that came from the config file, and is
    /// appended to error messages.
    fn from_all(
        command: &mut clap::Command,
        args: Vec<OsString>,
        from_file: Option<String>,
    ) -> Result<Self, clap::Error> {
        let parsed = command.clone().try_get_matches_from(args);
        let parsed = parsed.and_then(|matches| Self::from_arg_matches(&matches));
        match parsed {
            Ok(config) => match config.check() {
                Ok(()) => Ok(config),
                Err(what) => {
                    let text = [what].into_iter().chain(from_file);
                    let text = text.collect::<Vec<_>>().join("\n\n  ");
                    Err(command.error(ErrorKind::ValueValidation, text))
                }
            },
            Err(mut error) => {
                if let Some(text) = from_file {
                    let text = ContextValue::StyledStrs(vec![text.into()]);
                    error.insert(ContextKind::Suggested, text);
                }
                Err(error)
            }
        }
    }

    /// The client listen address.
    #[must_use]
    pub fn client_address(&self) -> SocketAddr {
        let default: ([u8; 4], u16) = if self.standalone {
            ([127, 0, 0, 1], CLIENT_PORT)
        } else {
            ([0, 0, 0, 0], CLIENT_PORT)
        };
        self.client_listen.unwrap_or_else(|| default.into())
    }

    /// How much history to keep.
    #[must_use]
    pub fn retention(&self) -> Retention {
        match self.auto_compaction_retention_ms {
            Some(0) => Retention::All,
            Some(retention_ms) => Retention::Milliseconds(retention_ms),
            None if self.standalone => Retention::All,
            None => Retention::UntilNearQuota(COMPACTION_RETENTION_MS),
        }
    }

    /// The default client URL.
    #[must_use]
    pub fn client_url(&self) -> String {
        let scheme = if self.tls_dir.is_some() && self.client_tls != ClientTls::Disabled {
            "https"
        } else {
            "http"
        };
        format!("{scheme}://{}", self.client_address())
    }

    /// The listen address for probes and metrics, if enabled.
    #[must_use]
    pub fn probe_address(&self) -> Option<SocketAddr> {
        let ip = if self.insecure_loopback {
            [127, 0, 0, 1]
        } else {
            [0, 0, 0, 0]
        };
        let default = (!self.standalone).then(|| SocketAddr::from((ip, PROBE_PORT)));
        self.probe_listen.or(default)
    }

    /// Validates what clap cannot check.
    fn check(&self) -> Result<(), String> {
        if !self.insecure_loopback {
            return Ok(());
        }
        let addresses = [
            ("--client-listen", Some(self.client_address())),
            ("--peer-listen", Some(self.peer_listen)),
            ("--control-listen", Some(self.control_listen)),
            ("--probe-listen", self.probe_address()),
        ];
        for (flag, address) in addresses {
            if let Some(address) = address.filter(|address| !address.ip().is_loopback()) {
                return Err(format!(
                    "{flag} is {address}: with --insecure-loopback it must be a loopback address, \
                     such as 127.0.0.1:{}",
                    address.port()
                ));
            }
        }
        Ok(())
    }
}

/// The config file named by the arguments or the environment. Found before parsing, because its
/// values are parsed along with the arguments.
fn config_file(args: &[OsString]) -> Option<PathBuf> {
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if arg == "--config" {
            return args.next().map(PathBuf::from);
        }
        if let Some(file) = arg.to_str().and_then(|arg| arg.strip_prefix("--config=")) {
            return Some(PathBuf::from(file));
        }
    }
    std::env::var_os("STANDBY_CONFIG").map(PathBuf::from)
}

/// Converts the file's values to arguments, so that all of clap's rules apply to them. Skips values
/// that a flag or an environment variable overrides.
fn file_arguments(
    command: &clap::Command,
    file: &Path,
    given: &[OsString],
    in_environment: impl Fn(&OsStr) -> bool,
) -> Result<Vec<OsString>, String> {
    let text = std::fs::read_to_string(file).map_err(|error| error.to_string())?;
    let values: serde_yaml::Mapping =
        serde_yaml::from_str(&text).map_err(|error| error.to_string())?;
    let mut arguments = Vec::new();
    for (name, value) in values {
        let name = name.as_str().unwrap_or_default();
        let flag = command.get_arguments().find(|arg| {
            arg.get_long() == Some(name) && !matches!(name, "config" | "help" | "version")
        });
        let text = match value {
            serde_yaml::Value::String(text) => Some(text),
            serde_yaml::Value::Number(number) => Some(number.to_string()),
            serde_yaml::Value::Bool(flag) => Some(flag.to_string()),
            _ => None,
        };
        let (Some(flag), Some(text)) = (flag, text) else {
            return Err(format!("{name:?} is not a known flag with a scalar value"));
        };
        if is_given(given, name) || flag.get_env().is_some_and(&in_environment) {
            continue;
        }
        if flag.get_action().takes_values() {
            arguments.push(format!("--{name}={text}").into());
            continue;
        }
        match text.as_str() {
            "true" => arguments.push(format!("--{name}").into()),
            "false" => {}
            _ => return Err(format!("{name} must be true or false, not {text:?}")),
        }
    }
    Ok(arguments)
}

/// Whether the flag `name` is among the arguments.
fn is_given(args: &[OsString], name: &str) -> bool {
    args.iter().filter_map(|arg| arg.to_str()).any(|arg| {
        let rest = arg
            .strip_prefix("--")
            .and_then(|arg| arg.strip_prefix(name));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('='))
    })
}

/// Formats arguments as a command line.
fn command_line(arguments: &[OsString]) -> String {
    let texts = arguments.iter().map(|argument| argument.to_string_lossy());
    texts.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests;
