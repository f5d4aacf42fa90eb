//! Node configuration from flags, environment variables and a file, in that order of precedence.
//! All three use the same names, and an error names the flag.

mod client_tls;
mod environment;
mod file;
mod ha;

use std::ffi::{OsStr, OsString};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, ValueEnum};
use standby_control::{FEED_PORT, PROBE_PORT, SERVICE_DELAY_MAX_MS};
use standby_interface::limits::MEMORY_MIN_BYTES;
use standby_interface::units::parse_size;
use standby_interface::{InterfaceOptions, LEVEL_MAX, ListenAddress, cgroup_memory_limit};
use standby_store::limits::SEGMENT_MAX_BYTES;

use crate::file_system::FileSystemOptions;
use crate::interfaces::{EtcdOptions, ZeoOptions};
use crate::limits::{LOG_RETAIN_MIN_BYTES, SEGMENT_MIN_BYTES};
use crate::logging::{self, LogFormat};

pub use client_tls::{ClientTls, ClientTlsOptions, TlsVersion};
use file::{command_line, config_file, file_arguments};

/// The cluster ID of a standalone node.
pub(crate) const STANDALONE_CLUSTER: &str = "standalone";

/// A node of a Standby cluster: a primary, its synchronous standby, or a read replica.
///
/// In Kubernetes, the operator starts nodes and assigns their roles. With --standalone, a single
/// node serves etcd v3 or ZEO without replication, for evaluation and test suites.
#[derive(Clone, Debug, Parser)]
#[command(
    name = "standby-node",
    version,
    max_term_width = 100,
    args_override_self = true
)]
pub struct Config {
    /// Run a single unreplicated node for local clients, without peers or an operator.
    #[arg(long, env = "STANDBY_STANDALONE", conflicts_with_all = ["cluster_id", "tls_dir"])]
    pub standalone: bool,

    /// Name of this node; the pod's name in Kubernetes.
    #[arg(long, env = "STANDBY_NAME", default_value = "standalone")]
    pub name: String,

    /// ID of the cluster. Required without --standalone.
    #[arg(
        long,
        env = "STANDBY_CLUSTER_ID",
        required_unless_present = "standalone"
    )]
    pub cluster_id: Option<String>,

    /// The client protocol to serve.
    #[arg(long, env = "STANDBY_INTERFACE", value_enum, default_value_t = InterfaceName::Etcd)]
    pub interface: InterfaceName,

    /// Directory for the log and the state. Only one process may use it at a time.
    #[arg(long, env = "STANDBY_DATA_DIR", value_name = "DIR")]
    pub data_dir: PathBuf,

    /// Listen address for clients. Default: port 2379 for etcd and 8100 for ZEO, on 0.0.0.0, or on
    /// 127.0.0.1 with --standalone. A standalone node also takes the path of a Unix socket.
    #[arg(
        long,
        env = "STANDBY_CLIENT_LISTEN",
        value_name = "ADDRESS:PORT",
        conflicts_with = "listen_client_urls"
    )]
    pub client_listen: Option<ListenAddress>,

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

    /// Listen address for replica groups and other sites. The port is open only while the operator
    /// has configured a feed. Default: port 2383 on the address of --peer-listen. With --standalone, a
    /// loopback address for `standby-node archive`, and disabled unless given.
    #[arg(long, env = "STANDBY_FEED_LISTEN", value_name = "ADDRESS:PORT")]
    pub feed_listen: Option<SocketAddr>,

    /// Hold a read-only copy that receives only committed entries, from the feed, and never becomes
    /// primary or a synchronous standby.
    #[arg(long, env = "STANDBY_NEVER_PROMOTE", conflicts_with = "standalone")]
    pub never_promote: bool,

    /// Directory with the tls.crt, tls.key and ca.crt that another site issued for its feed. The
    /// files are read at each connection attempt.
    #[arg(
        long,
        env = "STANDBY_SITE_DIR",
        value_name = "DIR",
        requires = "tls_dir"
    )]
    pub site_dir: Option<PathBuf>,

    /// Directory with tls.crt, tls.key and ca.crt. Required unless --standalone or
    /// --insecure-loopback is set.
    #[arg(long, env = "STANDBY_TLS_DIR", value_name = "DIR",
          required_unless_present_any = ["standalone", "insecure_loopback"])]
    pub tls_dir: Option<PathBuf>,

    /// TLS mode of the client port. Without --tls-dir, the flags for certificates decide, and must
    /// provide the mode that is given here.
    #[arg(long, env = "STANDBY_CLIENT_TLS", value_enum, default_value_t = ClientTls::Mutual)]
    pub client_tls: ClientTls,

    /// Disable TLS on all ports; every listen address must then be a loopback address. For
    /// benchmarks and tests.
    #[arg(long, env = "STANDBY_INSECURE_LOOPBACK", conflicts_with = "tls_dir")]
    pub insecure_loopback: bool,

    /// How the primary confirms that it is still primary for a linearizable read.
    #[arg(long, env = "STANDBY_READS", value_enum, default_value_t = Reads::Confirmed)]
    pub reads: Reads,

    /// How much longer than a second a change to a Service may take to reach every host; at most
    /// 15000. A former primary forwards requests, and a terminating node keeps serving, that much
    /// longer.
    #[arg(long, env = "STANDBY_SERVICE_DELAY_MS", value_name = "MS", default_value_t = 0,
          value_parser = clap::value_parser!(u64).range(..=SERVICE_DELAY_MAX_MS))]
    pub service_delay_ms: u64,

    /// Bytes of commit log to retain for returning nodes, in addition to unapplied entries. A node
    /// that is further behind resyncs from a snapshot. At least 1 MiB; the log is released in whole
    /// segments. Default: 256 MiB, or a quarter of the disk if that is less.
    #[arg(long, env = "STANDBY_LOG_RETAIN_BYTES", value_name = "BYTES",
          value_parser = |text: &str| size_from(text, LOG_RETAIN_MIN_BYTES))]
    pub log_retain_bytes: Option<u64>,

    /// Size of a commit log segment in bytes: a multiple of 4096 from 4 MiB to 1 GiB. May change
    /// between restarts. Default: 64 MiB.
    #[arg(long, env = "STANDBY_LOG_SEGMENT_BYTES", value_name = "BYTES", value_parser = segment_bytes)]
    pub log_segment_bytes: Option<u64>,

    /// Raise a standalone node's format level to this. 1 to 5 all mean 5, which every node has.
    #[arg(long, env = "STANDBY_FORMAT_LEVEL", value_name = "LEVEL", requires = "standalone",
          value_parser = clap::value_parser!(u32).range(1..=i64::from(LEVEL_MAX)))]
    pub format_level: Option<u32>,

    /// The memory that the node must stay within, such as 2Gi; at least 128Mi. Caches and queues are
    /// sized for it, and etcd refuses writes before its key index outgrows it. Default: the cgroup's
    /// limit. Without one, etcd is unlimited and ZEO assumes 2Gi.
    #[arg(long, env = "STANDBY_MEMORY_LIMIT", value_name = "SIZE",
          value_parser = |text: &str| size_from(text, MEMORY_MIN_BYTES))]
    pub memory_limit: Option<u64>,

    /// Log output format.
    #[arg(long, env = "STANDBY_LOG_FORMAT", value_enum, default_value_t = LogFormat::Text)]
    pub log_format: LogFormat,

    /// Log level: error, warn, info, debug, trace, or directives such as `standby_node=debug`.
    #[arg(long, env = "STANDBY_LOG_LEVEL", default_value = "info", value_parser = logging::log_filter)]
    pub log_level: String,

    /// YAML file with values for these flags, keyed by flag name without the leading dashes. Flags
    /// and environment variables take precedence.
    #[arg(
        long,
        visible_alias = "config-file",
        env = "STANDBY_CONFIG",
        value_name = "FILE"
    )]
    pub config: Option<PathBuf>,

    /// The flag for network file systems.
    #[command(flatten)]
    pub file_system: FileSystemOptions,

    /// The flags for TLS on the client ports.
    #[command(flatten)]
    pub tls: ClientTlsOptions,

    /// The flags of the etcd interface.
    #[command(flatten)]
    pub etcd: EtcdOptions,

    /// The flags of the ZEO interface.
    #[command(flatten)]
    pub zeo: ZeoOptions,
}

/// A client protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum InterfaceName {
    /// etcd v3.
    Etcd,
    /// ZEO protocol 5, for ZODB clients.
    Zeo,
}

impl InterfaceName {
    /// The flags that only this interface takes.
    fn flags(self) -> clap::Command {
        let empty = clap::Command::new("");
        match self {
            Self::Etcd => EtcdOptions::augment_args(empty),
            Self::Zeo => ZeoOptions::augment_args(empty),
        }
    }

    /// Refuses the flags of other interfaces, which would be ignored.
    fn refuse_other_flags(self, matches: &ArgMatches) -> Result<(), String> {
        for other in Self::value_variants()
            .iter()
            .filter(|other| **other != self)
        {
            for flag in other.flags().get_arguments() {
                let name = match (matches.value_source(flag.get_id().as_str()), flag.get_env()) {
                    (None | Some(ValueSource::DefaultValue), _) => continue,
                    (Some(ValueSource::EnvVariable), Some(name)) => name.display().to_string(),
                    _ => format!("--{}", flag.get_long().unwrap_or_default()),
                };
                return Err(format!(
                    "{name} applies only to --interface {other}, but the interface is {self}"
                ));
            }
        }
        Ok(())
    }
}

impl fmt::Display for InterfaceName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().ok_or(fmt::Error)?;
        f.write_str(value.get_name())
    }
}

/// How the primary confirms its role for linearizable reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Reads {
    /// Each reply from the synchronous standby covers all reads for the next 0.3 s. A failover waits
    /// that long, and a pause that stops the clocks can cause stale reads.
    Leased,
    /// Every read needs a reply from the synchronous standby, which concurrent reads share.
    Confirmed,
}

pub(crate) fn size_from(text: &str, min_bytes: u64) -> Result<u64, String> {
    let given = Some(parse_size(text)?).filter(|bytes| *bytes >= min_bytes);
    given.ok_or_else(|| format!("must be at least {}Mi", min_bytes >> 20))
}

fn segment_bytes(text: &str) -> Result<u64, String> {
    let given = Some(parse_size(text)?);
    let fits = |bytes: &u64| {
        (SEGMENT_MIN_BYTES..=SEGMENT_MAX_BYTES).contains(bytes) && bytes.is_multiple_of(4096)
    };
    given.filter(fits).ok_or_else(|| {
        format!("must be a multiple of 4096 from {SEGMENT_MIN_BYTES} to {SEGMENT_MAX_BYTES}, such as 64Mi")
    })
}

impl Config {
    /// Reads `args`, the environment, and the config file that either names. `command` is
    /// [`Config::command`], with the caller's additions to its help.
    pub fn from_args(command: clap::Command, mut args: Vec<OsString>) -> Result<Self, clap::Error> {
        let mut command = environment::ignore_empty(command);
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
        let parsed = parsed.and_then(|matches| Ok((Self::from_arg_matches(&matches)?, matches)));
        match parsed {
            Ok((config, matches)) => match config.check(&matches) {
                Ok(()) => Ok(config.with_memory_limit()),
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

    /// Determines the memory limit and passes it to the interfaces.
    fn with_memory_limit(mut self) -> Self {
        let limit = self.memory_limit.or_else(cgroup_memory_limit);
        (
            self.memory_limit,
            self.etcd.memory_limit,
            self.zeo.memory_limit,
        ) = (limit, limit, limit);
        self
    }

    /// Starts logging to standard error.
    pub fn start_logging(&self) -> anyhow::Result<()> {
        let cluster_id = self.cluster_id.as_deref();
        logging::start(self.log_format, &self.log_level, cluster_id, &self.name)
    }

    /// Logs a warning for each environment variable that looks like a setting but has no effect.
    pub fn warn_of_ignored_variables() {
        let command = Self::command();
        for (name, _) in std::env::vars_os() {
            if let Some(warning) = environment::warning(&command, &name.to_string_lossy()) {
                tracing::warn!("{warning}");
            }
        }
    }

    /// The flags of the chosen interface.
    fn interface_options(&self) -> &dyn InterfaceOptions {
        match self.interface {
            InterfaceName::Etcd => &self.etcd,
            InterfaceName::Zeo => &self.zeo,
        }
    }

    /// The client listen address.
    #[must_use]
    pub fn client_address(&self) -> ListenAddress {
        let ip = if self.standalone {
            [127, 0, 0, 1]
        } else {
            [0, 0, 0, 0]
        };
        let default = ListenAddress::Tcp((ip, self.interface_options().client_port()).into());
        let given = self.etcd.listen.client_address();
        given
            .or(self.client_listen.as_ref())
            .cloned()
            .unwrap_or(default)
    }

    /// The flag that sets [`Config::client_address`].
    #[must_use]
    pub fn client_flag(&self) -> &'static str {
        match self.etcd.listen.client_address() {
            Some(_) => "--listen-client-urls",
            None => "--client-listen",
        }
    }

    /// Whether the client ports have a certificate.
    #[must_use]
    pub fn has_client_tls(&self) -> bool {
        let from_cluster = self.tls_dir.is_some() && self.client_tls != ClientTls::Disabled;
        from_cluster || self.tls.has_certificate()
    }

    /// The listen address for read-only clients, if they have a port of their own.
    #[must_use]
    pub fn read_only_address(&self) -> Option<ListenAddress> {
        self.interface_options().read_only_address(self.standalone)
    }

    /// The client URLs until the operator sets one, separated by commas.
    #[must_use]
    pub fn client_url(&self) -> String {
        if let Some(urls) = self.etcd.listen.advertised() {
            return urls.to_owned();
        }
        let address = self.client_address();
        let scheme = match address {
            ListenAddress::Tcp(_) => "http",
            ListenAddress::Unix(_) => "unix",
        };
        let secure = if self.has_client_tls() { "s" } else { "" };
        format!("{scheme}{secure}://{address}")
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

    /// The listen address of the feed.
    #[must_use]
    pub fn feed_address(&self) -> SocketAddr {
        let default = SocketAddr::new(self.peer_listen.ip(), FEED_PORT);
        self.feed_listen.unwrap_or(default)
    }

    /// Validates what clap cannot check.
    fn check(&self, matches: &ArgMatches) -> Result<(), String> {
        let command = Self::command();
        for (name, value) in std::env::vars_os() {
            environment::check(&command, &name.to_string_lossy(), &value)?;
        }
        self.interface.refuse_other_flags(matches)?;
        self.interface_options().check(self.standalone)?;
        self.check_name()?;
        self.check_client_tls()?;
        if matches.value_source("client_tls") != Some(ValueSource::DefaultValue) {
            self.check_tls_mode()?;
        }
        self.check_segment_size()?;
        self.check_ha()?;
        let addresses = [
            ("--client-listen", Some(self.client_address())),
            ("--read-only-listen", self.read_only_address()),
            ("--ha-listen", self.ha_address()),
            ("--peer-listen", Some(ListenAddress::Tcp(self.peer_listen))),
            (
                "--control-listen",
                Some(ListenAddress::Tcp(self.control_listen)),
            ),
            (
                "--probe-listen",
                self.probe_address().map(ListenAddress::Tcp),
            ),
            ("--feed-listen", self.feed_listen.map(ListenAddress::Tcp)),
        ];
        let members = self.member_addresses().into_iter();
        let members = members.map(|address| ("--member-listen", Some(address)));
        for (flag, address) in addresses.into_iter().chain(members) {
            if let Some(address) = address {
                let checked = self.check_address(&address);
                checked.map_err(|what| format!("{flag} is {address}: {what}"))?;
            }
        }
        Ok(())
    }

    /// In a cluster, the name is a DNS label in the node's certificate. Otherwise any is valid, as
    /// in etcd.
    fn check_name(&self) -> Result<(), String> {
        let name = &self.name;
        let in_label = |character: char| {
            character.is_ascii_lowercase() || character.is_ascii_digit() || character == '-'
        };
        let (max, is_valid, valid) = if self.standalone {
            (
                255,
                !name.contains(char::is_control),
                "without control characters",
            )
        } else {
            (63, name.chars().all(in_label), "from a-z, 0-9 and -")
        };
        if is_valid && (1..=max).contains(&name.len()) {
            return Ok(());
        }
        Err(format!(
            "--name is {name:?}, but must be 1 to {max} characters {valid}"
        ))
    }

    fn check_client_tls(&self) -> Result<(), String> {
        let cluster = self.tls_dir.as_ref().map(|_| self.client_tls);
        self.tls.check(self.standalone, cluster)?;
        if !self.has_client_tls() {
            return self.etcd.listen.refuse_tls();
        }
        if self.zeo.tls_cert.is_some() {
            return Err("--zeo-tls-cert cannot be used with --cert-file or --auto-tls".to_owned());
        }
        let listen = &self.etcd.listen;
        if listen.client_address().is_some() && listen.refuse_tls().is_ok() {
            let flags = "--cert-file and --auto-tls require";
            return Err(format!(
                "{flags} an https or unixs URL in --listen-client-urls"
            ));
        }
        Ok(())
    }

    /// Refuses a `--client-tls` that promises more than the client ports do.
    fn check_tls_mode(&self) -> Result<(), String> {
        let is_provided = self.tls_dir.is_some() || self.zeo.tls_cert.is_some();
        let missing = match self.client_tls {
            ClientTls::Disabled => return Ok(()),
            _ if is_provided => return Ok(()),
            _ if !self.standalone => "--tls-dir",
            _ if !self.tls.has_certificate() => "--cert-file or --auto-tls",
            _ if self.etcd.listen.has_plaintext() => "https or unixs in every client URL",
            ClientTls::Mutual if self.tls.trusted_ca_file.is_none() => "--trusted-ca-file",
            _ => return Ok(()),
        };
        Err(format!(
            "this --client-tls requires {missing}; add that, or choose a weaker mode such as disabled"
        ))
    }

    /// An entry that does not fit in a log segment would be fatal.
    fn check_segment_size(&self) -> Result<(), String> {
        match (self.etcd.max_request_bytes, self.log_segment_bytes) {
            (Some(request), Some(segment)) if 2 * request as u64 > segment => Err(format!(
                "--max-request-bytes is {request}, but must be at most half of \
                 --log-segment-bytes, which is {segment}"
            )),
            _ => Ok(()),
        }
    }

    fn check_address(&self, address: &ListenAddress) -> Result<(), String> {
        match address {
            ListenAddress::Tcp(tcp) if self.insecure_loopback && !address.is_local() => {
                Err(format!(
                    "with --insecure-loopback it must be a loopback address, such as 127.0.0.1:{}",
                    tcp.port()
                ))
            }
            ListenAddress::Unix(_) if !self.standalone => {
                Err("a Unix socket requires --standalone".to_owned())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
