//! The flags of `restore`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, ValueEnum};
use standby_archive::{Error, Result, StoreOptions};
use standby_control::archive::UNLESS_IN_USE_VARIABLE;
use standby_interface::units::parse_size;
use standby_interface::{LEVEL_MAX, cgroup_memory_limit};
use standby_mirror::{Omissions, SourceOptions};
use standby_store::volume::LEVEL_MIN;

use crate::backup::Encryption;
use crate::backup::selection::{SELECTION_FLAGS, Selection};
use crate::config::InterfaceName;
use crate::file_system::FileSystemOptions;
use crate::interfaces::{EtcdOptions, Quota, ZeoOptions};
use crate::logging::Logging;

/// The flags of `restore`.
#[derive(Debug, Args)]
#[group(id = "restore")]
#[command(group(ArgGroup::new("import").args(["etcd_snapshot", "etcd_endpoints"]).conflicts_with_all(SELECTION_FLAGS)))]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Options {
    /// The new node's data directory. It must be empty, or hold an unfinished restore.
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: PathBuf,

    /// The client protocol of the data.
    #[arg(long, value_enum, default_value_t = InterfaceName::Etcd)]
    pub(super) interface: InterfaceName,

    /// The new node's name.
    #[arg(long, default_value = "standalone")]
    pub(super) name: String,

    /// The new cluster's ID. Omit it for a standalone node. --source-cluster-id chooses the archive.
    #[arg(long, value_name = "ID")]
    pub(super) cluster_id: Option<String>,

    #[command(flatten)]
    pub(super) selection: Selection,

    /// Import this snapshot of etcd instead of an archive: a file, or with --url an object.
    #[arg(long, value_name = "PATH")]
    pub(super) etcd_snapshot: Option<String>,

    /// Accept a snapshot without a hash, such as a copy of etcd's member/snap/db.
    #[arg(long, requires = "etcd_snapshot")]
    pub(super) skip_hash_check: bool,

    #[command(flatten)]
    pub(super) source: SourceOptions,
    #[command(flatten)]
    pub(super) omissions: Omissions,

    /// Make the cluster follow --etcd-endpoints through `standby-node mirror` until a cutover.
    #[arg(long, requires = "cluster_id")]
    pub(super) follow: bool,

    /// The node's memory limit, which the keys of --etcd-endpoints must fit. Default: the cgroup's.
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    memory_limit: Option<u64>,

    /// Refuse a snapshot with more data than this.
    #[arg(long, value_name = "BYTES|half-disk", value_parser = quota, requires = "import")]
    quota_backend_bytes: Option<Quota>,

    /// Whether clients of the source notice the restore.
    #[arg(long, value_enum, ignore_case = true, default_value_t = Revisions::Jump)]
    pub(super) revisions: Revisions,

    /// The new cluster's format level. 1 to 5 all mean 5, which is the default.
    #[arg(long, env = "STANDBY_FORMAT_LEVEL", value_name = "LEVEL",
          value_parser = clap::value_parser!(u32).range(1..=i64::from(LEVEL_MAX)))]
    format_level: Option<u32>,

    /// The node's --zeo-blob-dir, if it is run with one.
    #[arg(long, value_name = "DIR")]
    zeo_blob_dir: Option<PathBuf>,

    #[command(flatten)]
    encryption: Encryption,

    #[command(flatten)]
    pub(super) file_system: FileSystemOptions,

    /// Succeed without a change if the data directory already holds a database.
    #[arg(long)]
    pub(super) if_empty: bool,

    /// Succeed, and leave the data directory empty, if --url can be listed and holds no archive. An
    /// archive that cannot be restored is still an error.
    #[arg(long, conflicts_with_all = ["import", "target", "source_cluster_id", "history", "base"])]
    pub(super) if_present: bool,

    /// Succeed, and leave the data directory empty, if a cluster still writes the archive. Unless its
    /// archiver has stopped cleanly or long ago, this takes a little more than six of its intervals.
    #[arg(long, env = UNLESS_IN_USE_VARIABLE)]
    pub(super) unless_in_use: bool,

    /// Also write the result to this file, as JSON.
    #[arg(long, value_name = "FILE")]
    pub(crate) termination_log: Option<PathBuf>,

    #[command(flatten)]
    pub(super) store: StoreOptions,
    #[command(flatten)]
    pub(super) logging: Logging,
}

/// How a restored state continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Revisions {
    /// etcd's revision jumps and is compacted, so watchers list again. ZEO clients drop their caches.
    Jump,
    /// Revisions and history are kept. Only for clients that have seen nothing later.
    Keep,
}

fn quota(text: &str) -> Result<Quota, String> {
    match text {
        "half-disk" => Ok(Quota::HalfDisk),
        size => parse_size(size).map(Quota::Bytes),
    }
}

impl Options {
    pub(super) fn check(&self) -> Result<()> {
        let is_zeo = self.interface == InterfaceName::Zeo;
        for (flag, is_wrong) in [
            ("--revision", is_zeo && self.selection.revision.is_some()),
            ("--etcd-snapshot", is_zeo && self.etcd_snapshot.is_some()),
            ("--etcd-endpoints", is_zeo && self.source.is_given()),
            ("--tid", !is_zeo && self.selection.tid.is_some()),
            ("--zeo-blob-dir", !is_zeo && self.zeo_blob_dir.is_some()),
        ] {
            if is_wrong {
                let message = format!("{flag} does not apply to --interface {}", self.interface);
                return Err(Error::configuration(message));
            }
        }
        if let Some(path) = &self.etcd_snapshot
            && self.requires_encryption()
        {
            return Err(Error::unencrypted(path));
        }
        let has_url = self.store.url.is_some();
        let is_running = self.source.is_given();
        let refusal = if !has_url && !is_running && self.etcd_snapshot.is_none() {
            "--etcd-endpoints, --url or --etcd-snapshot is required"
        } else if has_url && is_running {
            "--url does not apply to --etcd-endpoints"
        } else if is_running && self.requires_encryption() {
            "--encryption-dir does not apply to --etcd-endpoints"
        } else if self.follow && !(is_running && self.revisions == Revisions::Keep) {
            "--follow needs --etcd-endpoints and --revisions keep"
        } else {
            return Ok(());
        };
        Err(Error::configuration(refusal))
    }

    pub(super) fn requires_encryption(&self) -> bool {
        self.encryption.is_required(&self.store)
    }

    /// The format level of the new volume.
    pub(super) fn level(&self) -> u32 {
        self.format_level.unwrap_or(0).max(LEVEL_MIN)
    }

    pub(super) fn etcd(&self) -> EtcdOptions {
        EtcdOptions {
            quota_backend_bytes: self.quota_backend_bytes,
            memory_limit: self.memory_limit.or_else(cgroup_memory_limit),
            ..EtcdOptions::default()
        }
    }

    pub(super) fn zeo(&self) -> ZeoOptions {
        ZeoOptions {
            blob_dir: self.zeo_blob_dir.clone(),
            memory_limit: self.memory_limit.or_else(cgroup_memory_limit),
            ..ZeoOptions::default()
        }
    }
}
