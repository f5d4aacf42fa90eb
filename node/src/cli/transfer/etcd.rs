//! `import` for a snapshot of etcd, or a running one. It is a short form of `restore`.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::{Args, FromArgMatches as _, Subcommand as _};
use standby_etcd::interface::is_snapshot;
use standby_mirror::Omissions;
use standby_zeo_transfer::ImportOptions;

use super::Database;
use crate::cli::backup;

/// The flags that apply only to a snapshot of etcd.
#[derive(Debug, Args)]
#[command(next_help_heading = "Options for a snapshot of etcd")]
pub struct SnapshotOptions {
    /// Accept a file without a checksum, such as member/snap/db of a stopped etcd.
    #[arg(long)]
    skip_hash_check: bool,

    /// With jump, the revision rises above any that etcd can have reached and is compacted, so that
    /// watchers list again. Use keep only if the copy has etcd's last write. Default: keep for a
    /// running etcd without --allow-missing-writes, and otherwise jump.
    #[arg(long, value_parser = ["keep", "jump"], ignore_case = true)]
    revisions: Option<String>,

    /// If FILE is the URL of a running etcd: a directory with any of ca.crt, tls.crt, tls.key,
    /// username and password.
    #[arg(long, value_name = "DIR")]
    etcd_credentials_dir: Option<PathBuf>,

    #[command(flatten)]
    omissions: Omissions,
}

fn is_url(file: &Path) -> bool {
    file.to_string_lossy().contains("://")
}

impl SnapshotOptions {
    /// Whether `file` is meant as a snapshot: it is or holds one, or one of these flags is given.
    pub(super) fn selects(&self, file: &Path) -> bool {
        // Opening a named pipe would block.
        let is_snapshot = file.is_file() && File::open(file).is_ok_and(is_snapshot);
        is_snapshot || self.is_running(file) || self.skip_hash_check || self.revisions.is_some()
    }

    fn is_running(&self, file: &Path) -> bool {
        is_url(file) || self.etcd_credentials_dir.is_some()
    }

    /// The equivalent `restore` command.
    pub(super) fn restore(
        &self,
        files: &ImportOptions,
        database: &Database,
    ) -> anyhow::Result<backup::Command> {
        let data_dir = database.data_dir.as_deref().context(
            "--server does not apply to a snapshot of etcd, which only fills a new node; use \
             --data-dir, or spec.bootstrap.etcdSnapshot of a new StandbyCluster",
        )?;
        for (flag, is_given) in [
            ("--blob-dir", files.blob_dir.is_some()),
            ("--allow-missing-blobs", files.allow_missing_blobs),
            ("--add-blobs", files.add_blobs),
            ("--allow-unreadable-records", files.allow_unreadable_records),
            ("--allow-truncated", files.allow_truncated),
            ("--allow-renumbering", files.allow_renumbering),
            ("--decompress", files.decompress),
            ("--follow", files.follow),
            ("--keep-open", files.keep_open),
            ("--zeo-blob-dir", database.zeo_blob_dir.is_some()),
        ] {
            ensure!(!is_given, "{flag} does not apply to a snapshot of etcd");
        }
        let is_running = self.is_running(&files.file);
        // Only a running etcd can show that the copy has its last write.
        let is_current = is_running && !self.omissions.allow_missing_writes;
        let revisions = self.revisions.as_deref().or(is_current.then_some("keep"));
        let source = if is_running {
            "--etcd-endpoints="
        } else {
            "--etcd-snapshot="
        };
        let credentials = self.etcd_credentials_dir.as_deref().map(Path::as_os_str);
        let values = [
            (source, Some(files.file.as_os_str())),
            ("--etcd-credentials-dir=", credentials),
            ("--data-dir=", Some(data_dir.as_os_str())),
            ("--revisions=", revisions.map(AsRef::as_ref)),
            ("--name=", database.name.as_ref().map(AsRef::as_ref)),
            ("--log-level=", files.quiet.then_some("warn".as_ref())),
        ];
        let values = values
            .into_iter()
            .filter_map(|(flag, value)| Some(OsString::from_iter([flag.as_ref(), value?])));
        let switches = [
            ("--skip-hash-check", self.skip_hash_check),
            (
                "--allow-missing-writes",
                self.omissions.allow_missing_writes,
            ),
            ("--allow-missing-keys", self.omissions.allow_missing_keys),
        ];
        let switches = switches
            .into_iter()
            .filter_map(|(flag, is_given)| is_given.then_some(flag));
        let fixed = ["standby-node", "restore"].into_iter().chain(switches);
        let arguments = fixed.map(OsString::from).chain(values);
        let parser = backup::Command::augment_subcommands(clap::Command::default());
        let matches = parser.try_get_matches_from(arguments)?;
        Ok(backup::Command::from_arg_matches(&matches)?)
    }
}
