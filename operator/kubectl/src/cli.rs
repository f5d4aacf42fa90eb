//! The command line: verbs, flags and exit codes.

mod backup;
mod diagnosis;
mod help;
mod rewind;
mod selftest;
mod site;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use jiff::Timestamp;
use standby_core::input;
use standby_zeo_transfer::{CheckOptions, ExportOptions, ImportOptions, PackOptions};

pub use self::backup::{Backup, Backups, Restore};
pub use self::diagnosis::{Diagnosis, Top, Usage};
pub use self::rewind::{Position, Rewind, Time};
pub use self::selftest::Selftest;
pub use self::site::{Demote, PromoteSite, Rejoin, SiteManifest};
use crate::limits;

/// The exit codes, as shown by `--help`.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success, or nothing to do
  1  API server, network or file error, a failed check, pack or selftest, or an incomplete top
  2  invalid usage
  3  cluster or node not found, or ambiguous
  4  refused by the plugin or the operator, or the request became void
  5  --wait timed out
  6  missing permission or invalid credentials
  7  Standby is not installed in this Kubernetes cluster";

/// Inspect and operate Standby clusters.
#[derive(Debug, Parser)]
#[command(
    name = "kubectl-standby",
    bin_name = "kubectl standby",
    version,
    about,
    after_help = EXIT_CODES,
    help_template = help::template(),
    max_term_width = 100
)]
pub struct Arguments {
    /// Flags shared by all verbs.
    #[command(flatten)]
    pub global: Global,
    /// The verb.
    #[command(subcommand)]
    pub verb: Verb,
}

/// Flags shared by all verbs.
#[derive(Debug, Clone, Args)]
pub struct Global {
    /// Namespace of the cluster. Defaults to the namespace of the context.
    #[arg(short, long, global = true)]
    pub namespace: Option<String>,
    /// Kubeconfig context to use. Defaults to the current context.
    #[arg(long, global = true)]
    pub context: Option<String>,
    /// Kubeconfig file. Defaults to KUBECONFIG, then ~/.kube/config, then the in-cluster
    /// configuration.
    #[arg(long, global = true, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// User to impersonate.
    #[arg(long = "as", global = true, value_name = "USER")]
    pub impersonate: Option<String>,
    /// Output format.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable; may change between releases.
    Text,
    /// Stable; the fields are listed in docs/reference/kubectl.md.
    Json,
    /// The same fields as JSON.
    Yaml,
}

/// The verbs.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Show conditions, nodes, groups, sites, failovers, requests and any options for manual intervention.
    Status(Status),
    /// Show the operator's next steps and their reasons.
    Plan(Selection),
    /// Explain the failover state and whether each node could be promoted.
    Why(Selection),
    /// Show what fills the database, by key prefix or by class.
    Usage(Usage),
    /// Count the load on all nodes for a while, by client and by key prefix or class.
    Top(Top),
    /// Open a local port that follows the primary, and print the settings for etcdctl or ZEO.
    Connect(Connect),
    /// Print a patch that adds the relay as a sidecar to a Deployment or another workload.
    Sidecar(Sidecar),
    /// Check on a scratch cluster that clients connect and fail over on this Kubernetes.
    Selftest(Selftest),
    /// Print the Secret and the manifest with which another Kubernetes cluster replicates this one.
    SiteManifest(SiteManifest),
    /// A verb that submits a request to the operator.
    #[command(flatten)]
    Request(RequestVerb),
    /// List the base backups, and the times to which a cluster can be restored.
    Backups(Backups),
    /// Print or apply the manifest of a new cluster that starts from another's backups.
    Restore(Restore),
    /// Show how keys or a ZEO database differ from an earlier state, and with --apply put them back.
    Rewind(Rewind),
    /// Make the etcd that a cluster follows refuse writes, and open the cluster to its clients.
    Cutover(Cutover),
    /// Collect a support bundle as a zip file. Secrets are not read.
    Report(Report),
    /// Copy a local Data.fs and its blobs into an empty ZEO cluster, or resume that copy.
    Import(TransferArgs<ImportOptions>),
    /// Copy a ZEO cluster's database into a new local Data.fs and blob directory.
    Export(TransferArgs<ExportOptions>),
    /// Abandon an unfinished import, and allow commits and packs. A pack may delete imported data.
    EndImport {
        /// The cluster.
        cluster: String,
    },
    /// Check that every reachable object and blob of a ZEO cluster can be loaded.
    Check(TransferArgs<CheckOptions>),
    /// Remove old revisions and unreachable objects from a ZEO cluster.
    Pack(TransferArgs<PackOptions>),
    /// Print a shell completion script.
    Completion {
        /// The shell.
        #[arg(value_enum)]
        shell: Shell,
    },
}

/// The verbs that submit a request to the operator.
#[derive(Debug, Subcommand)]
pub enum RequestVerb {
    /// Move the primary role to another node without data loss.
    Switchover(Switchover),
    /// Promote a node after the primary has failed, as Manual mode requires. A node that may be
    /// missing acknowledged writes needs --accept-data-loss.
    Promote(Promote),
    /// Recover a lost view although a node is unreachable.
    Recover(Recover),
    /// Exclude nodes from the primary and synchronous roles and from the read Services.
    Fence(Fence),
    /// Remove the fence from nodes.
    #[command(override_usage = "kubectl standby unfence [OPTIONS] [CLUSTER] <NODE...|--all>")]
    Unfence(NodeSelection),
    /// Recreate pods one at a time, the primary last and after a switchover.
    #[command(override_usage = "kubectl standby restart [OPTIONS] [CLUSTER] <NODE...|--all>")]
    Restart(NodeSelection),
    /// Stop the operator from changing the cluster. This also disables failover.
    Pause(ClusterOnly),
    /// Resume a paused cluster.
    Resume(ClusterOnly),
    /// Stop all nodes and keep their volumes. The cluster serves no reads or writes.
    Hibernate(ClusterOnly),
    /// Start the nodes of a hibernated cluster.
    Wake(ClusterOnly),
    /// Verify every copy of the data now. The operator rebuilds damaged nodes.
    #[command(mut_arg("timeout", |timeout| timeout.default_value(limits::WAIT_SCRUB_DEFAULT)))]
    Scrub(ClusterOnly),
    /// Take a base backup now, or verify the newest one.
    Backup(Backup),
    /// Stop writes at the home site, and issue the token that promotes another site.
    Demote(Demote),
    /// Make a replica cluster the home site: with a token, or by force with --accept-data-loss.
    PromoteSite(PromoteSite),
    /// Discard the volumes that diverged in another site's forced promotion, and resync.
    Rejoin(Rejoin),
}

/// Selects one cluster or all of them.
#[derive(Debug, Clone, Args)]
pub struct Selection {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Show all clusters in all namespaces.
    #[arg(short = 'A', long, conflicts_with_all = ["cluster", "namespace"])]
    pub all_namespaces: bool,
}

/// Arguments of `status`.
#[derive(Debug, Args)]
pub struct Status {
    /// The clusters to show.
    #[command(flatten)]
    pub selection: Selection,
    /// Redraw on every change, until interrupted.
    #[arg(short, long, conflicts_with = "all_namespaces")]
    pub watch: bool,
}

/// Arguments of `connect`.
#[derive(Debug, Args)]
pub struct Connect {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Port on 127.0.0.1; 0 picks a free one. Defaults to 2379 for etcd and 8100 for ZEO.
    #[arg(long)]
    pub port: Option<u16>,
    /// Directory for the certificates. Defaults to a temporary one that is removed on exit.
    #[arg(long)]
    pub dir: Option<PathBuf>,
    /// Log in as etcd's user root, with the password of spec.etcd.auth.
    #[arg(long)]
    pub root: bool,
}

/// Arguments of `sidecar`.
#[derive(Debug, Args)]
pub struct Sidecar {
    /// The clusters that the workload uses. Optional if the namespace has exactly one.
    #[arg(value_name = "CLUSTER", num_args = 0..=limits::SIDECARS_MAX)]
    pub clusters: Vec<String>,
    /// The DNS domain of the Kubernetes cluster.
    #[arg(long, default_value = "cluster.local", value_name = "DOMAIN")]
    pub cluster_domain: String,
    /// Add the nodes' pull secrets even if a service account has some, which the pod then no longer inherits.
    #[arg(long)]
    pub pull_secrets: bool,
    /// The sidecar's CPU request and limit, such as 250m.
    #[arg(long, value_name = "QUANTITY")]
    pub cpu: Option<String>,
    /// The sidecar's memory request and limit, such as 128Mi.
    #[arg(long, value_name = "QUANTITY")]
    pub memory: Option<String>,
}

/// Flags shared by the verbs that modify a cluster.
#[derive(Debug, Clone, Args)]
pub struct ApplyFlags {
    /// Print the patch without applying it.
    #[arg(long)]
    pub dry_run: bool,
    /// Wait until the operator has completed or refused the request.
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Maximum time to wait, such as 90s or 5m.
    #[arg(long, value_parser = duration, default_value = limits::WAIT_DEFAULT, value_name = "TIME")]
    pub timeout: Duration,
}

/// Arguments of a modifying verb that takes only a cluster.
#[derive(Debug, Args)]
pub struct ClusterOnly {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of a verb that speaks ZEO.
#[derive(Debug, Args)]
pub struct TransferArgs<O: Args> {
    /// The cluster.
    pub cluster: String,
    /// The verb's own arguments.
    #[command(flatten)]
    pub options: O,
}

/// Arguments of `cutover`.
#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "command-line flags")]
pub struct Cutover {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// Run every check, and leave etcd unchanged.
    #[arg(long, group = "step")]
    pub dry_run: bool,
    /// Stop once etcd refuses writes and everything is copied. The next cutover continues from there.
    #[arg(long, group = "step")]
    pub freeze_only: bool,
    /// Open the cluster while the frozen etcd still answers. Its clients then read stale data, and
    /// keep locks that others can acquire in the cluster.
    #[arg(long, group = "step")]
    pub leave_etcd_running: bool,
    /// Undo an unfinished cutover, so that etcd accepts writes again.
    #[arg(long, group = "step")]
    pub abort: bool,
    /// Open the cluster without etcd, and lose the writes that were not copied. Needs --cluster.
    #[arg(long, group = "step", requires = "confirm")]
    pub accept_data_loss: bool,
    /// Repeat the cluster's full name, to guard against losing data in the wrong cluster.
    #[arg(long = "cluster", value_name = "NAMESPACE/NAME", requires = "accept_data_loss", conflicts_with_all = ["dry_run", "freeze_only", "leave_etcd_running", "abort"])]
    pub confirm: Option<String>,
    /// Ask no questions.
    #[arg(short, long)]
    pub yes: bool,
    /// Maximum time to wait for each step, such as 90s or 5m. The cutover is then aborted, unless etcd is stopped.
    #[arg(long, value_parser = duration, default_value = limits::WAIT_CUTOVER_DEFAULT, value_name = "TIME")]
    pub timeout: Duration,
}

/// Arguments of `switchover`.
#[derive(Debug, Args)]
pub struct Switchover {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// The new primary. Defaults to the operator's best candidate.
    #[arg(long, value_name = "NODE")]
    pub to: Option<String>,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `promote`.
#[derive(Debug, Args)]
pub struct Promote {
    /// The cluster.
    pub cluster: String,
    /// Pod name of the node to promote.
    pub node: String,
    /// Promote the node even if it is missing acknowledged writes, which are then lost. Requires
    /// --loses-up-to, --cluster and --reason.
    #[arg(long, requires_all = ["loses_up_to", "confirm", "reason"])]
    pub accept_data_loss: bool,
    /// Highest log index that may be lost. Must be at least the index listed in the cluster's
    /// options.
    #[arg(long, value_name = "INDEX", requires = "accept_data_loss", value_parser = clap::value_parser!(i64).range(0..))]
    pub loses_up_to: Option<i64>,
    /// Repeat the cluster's full name, to guard against losing data in the wrong cluster.
    #[arg(
        long = "cluster",
        value_name = "NAMESPACE/NAME",
        requires = "accept_data_loss"
    )]
    pub confirm: Option<String>,
    /// Justification, recorded permanently in the status.
    #[arg(long, value_name = "TEXT", requires = "accept_data_loss")]
    pub reason: Option<String>,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `recover`.
#[derive(Debug, Args)]
pub struct Recover {
    /// The cluster.
    pub cluster: String,
    /// Repeat the cluster's full name, to guard against recovering the wrong cluster.
    #[arg(long = "cluster", value_name = "NAMESPACE/NAME")]
    pub confirm: String,
    /// Highest log index that may be lost, if no reachable node has every acknowledged write. Must
    /// be at least the index listed in the cluster's options.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(i64).range(0..))]
    pub loses_up_to: Option<i64>,
    /// Justification, recorded with the approval.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `fence`.
#[derive(Debug, Args)]
#[command(override_usage = "kubectl standby fence [OPTIONS] [CLUSTER] <NODE>...")]
pub struct Fence {
    /// The cluster, which is optional, and then the pod names of the nodes.
    #[arg(required = true, value_name = "NODE")]
    pub nodes: Vec<String>,
    /// Fence the nodes even if that stops writes.
    #[arg(long)]
    pub stop_writes: bool,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of a modifying verb that selects nodes by name, or all nodes of a cluster.
#[derive(Debug, Args)]
pub struct NodeSelection {
    /// The cluster, and then the pod names of the nodes. The cluster is optional before nodes, or if
    /// the namespace has exactly one.
    #[arg(value_name = "NODE", required_unless_present = "all")]
    pub nodes: Vec<String>,
    /// Select all nodes of the cluster.
    #[arg(long)]
    pub all: bool,
    /// Another way to name the cluster for --all.
    #[arg(long, hide = true, requires = "all", conflicts_with = "nodes")]
    pub cluster: Option<String>,
    /// Dry-run and wait flags.
    #[command(flatten)]
    pub flags: ApplyFlags,
}

/// Arguments of `report`.
#[derive(Debug, Args)]
pub struct Report {
    /// The cluster. Optional if the namespace has exactly one.
    pub cluster: Option<String>,
    /// File to create; must not exist. Defaults to a name with the cluster and time in the current
    /// directory.
    #[arg(short, long)]
    pub file: Option<PathBuf>,
    /// Number of lines to collect from each log.
    #[arg(long, default_value_t = limits::LOG_LINES, value_parser = clap::value_parser!(i64).range(0..=1_000_000))]
    pub log_lines: i64,
    /// Namespace of the operator, used if pods cannot be listed across all namespaces.
    #[arg(long, default_value = "standby-system", value_name = "NAMESPACE")]
    pub operator_namespace: String,
}

/// Parses a duration such as `90s` or `5m`.
fn duration(text: &str) -> Result<Duration, String> {
    let time = input::duration(text)?;
    if time > limits::ms(limits::WAIT_MAX_MS) {
        return Err(format!("must be at most 24h, was {text}"));
    }
    Ok(time)
}

fn time(text: &str) -> Result<Timestamp, &'static str> {
    input::time(text, Timestamp::now())
}

#[cfg(test)]
mod tests;
