//! The commands that continue or undo a rewind, and the cure for each refusal.

use std::path::Path;

use kube::ResourceExt;
use standby_api::v1alpha1::{Interface, StandbyCluster};
use standby_rewind::{Error as Cause, Report};

use super::last_tid;
use crate::cli::Rewind;
use crate::cluster::full_name;
use crate::error::Error;
use crate::output::quoted;

pub(super) struct Advice<'a> {
    cluster: &'a StandbyCluster,
    args: &'a Rewind,
}

impl<'a> Advice<'a> {
    pub fn new(cluster: &'a StandbyCluster, args: &'a Rewind) -> Self {
        Self { cluster, args }
    }

    fn command(&self, target: &str) -> String {
        let name = full_name(self.cluster);
        format!("kubectl standby rewind {name} {target} --apply --cluster {name}")
    }

    /// The command that writes the same side of `file` as this run, or the other.
    fn file_command(&self, file: &Path, is_reverse: bool) -> String {
        let undoes = self.args.undo.is_some() != is_reverse;
        let mut flags = String::new();
        let user = self.args.user.clone().map(|user| ("user", user));
        let password = self
            .args
            .password_file
            .as_ref()
            .map(|path| ("password-file", path.display().to_string()));
        let file = (
            if undoes { "undo" } else { "resume" },
            file.display().to_string(),
        );
        for (flag, value) in [file].into_iter().chain(user).chain(password) {
            flags.extend([" --", flag, "=", &quoted(&value)]);
        }
        self.command(flags.trim_start())
    }

    /// The command that undoes what `report` has written.
    pub fn undo(&self, report: &Report, file: Option<&Path>) -> Option<String> {
        let after = report.after.as_ref().filter(|_| report.changed() > 0)?;
        Some(match file {
            Some(file) => self.file_command(file, true),
            // The previous transaction may be so old that the next pack covers its ID.
            None if self.args.skip_check => self.command(&format!("--before {after} --skip-check")),
            None => self.command(&format!("--before {after}")),
        })
    }

    /// How to reach the target through a backup.
    pub fn restore(&self) -> String {
        let args = self.args;
        let name = self.cluster.name_any();
        let (flag, value) = match (args.revision, args.time, last_tid(args)) {
            (Some(revision), ..) => ("--revision", revision.to_string()),
            (_, Some(time), _) => ("--time", time.to_string()),
            (.., Some(tid)) => ("--tid", format!("{tid:#018x}")),
            // With --from, the target is the copy's present.
            _ => return "run the command again".to_owned(),
        };
        if self.cluster.spec.backup.is_none() {
            return format!(
                "{name} has no spec.backup to restore from. If you have a snapshot or an export, \
                 load it into a new cluster, and rewind with --from and that cluster's name"
            );
        }
        let namespace = self.cluster.namespace().unwrap_or_default();
        let given = if args.before.is_some() {
            "--before"
        } else {
            flag
        };
        format!(
            "restore a copy with `kubectl standby restore {name}-copy -n {namespace} --from {name} \
             {flag} {value} --apply --wait`, then repeat this command with `--from {name}-copy` in \
             place of {given}"
        )
    }

    /// Adds the cure to an error. `begun` is the file of a rewind that may have written keys.
    pub fn explain(&self, cause: Cause, begun: Option<&Path>) -> Error {
        let is_zeo = self.cluster.spec.interface == Interface::Zeo;
        let cure = match cause {
            Cause::Gone(_) => Some(self.restore()),
            Cause::Future(_) => Some(format!(
                "check the target. If the cluster has lost it in a restore or a forced promotion, \
                 `kubectl standby backups` lists the histories; {}",
                self.restore()
            )),
            Cause::Damaged(_) if self.args.from.is_none() => Some(format!(
                "switch over to an intact node, or use a backup: {}",
                self.restore()
            )),
            // A compaction or pack would free space, but destroy the target.
            Cause::NoSpace(_) if is_zeo => Some("raise spec.storage.size".to_owned()),
            Cause::NoSpace(_) => Some(
                "raise spec.etcd.quota, spec.storage.size or the memory limit, whichever `kubectl \
                 standby status` or `usage` shows to be full"
                    .to_owned(),
            ),
            Cause::Conflict(_) => Some("--skip-conflicts leaves such keys as they are".to_owned()),
            Cause::Denied(_) => Some(
                "log in as a user who may read and write the keys: --user NAME --password-file FILE"
                    .to_owned(),
            ),
            Cause::TooLarge(_) => Some("raise spec.etcd.maxRequestSize".to_owned()),
            Cause::File { .. } if is_zeo => Some("choose another directory with TMPDIR".to_owned()),
            Cause::File { .. } if super::saved(self.args).is_none() && begun.is_none() => {
                Some("choose another file with --file".to_owned())
            }
            _ => None,
        };
        let state = begun.map(|file| {
            format!(
                "Some keys may have been written.\n  To go on: {}\n  To go back: {}",
                self.file_command(file, false),
                self.file_command(file, true)
            )
        });
        let advice = match (cure, state) {
            (Some(cure), Some(state)) => Some(format!("{cure}. {state}")),
            (cure, state) => cure.or(state),
        };
        Error::Rewind { cause, advice }
    }
}
