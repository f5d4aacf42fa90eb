//! Tells the user how to continue or undo a rewind, and what to do about each error.

use std::path::Path;

use kube::ResourceExt;
use standby_api::Interface;
use standby_rewind::{Error as Cause, Report};

use super::{Run, flags};
use crate::error::Error;

impl Run<'_> {
    /// The commands that finish, and that take back, what this run has begun to write from `file`.
    fn file_commands(&self, file: &Path) -> [String; 2] {
        let flags = match self.args.undo {
            Some(_) => ["--undo", "--resume"],
            None => ["--resume", "--undo"],
        };
        flags.map(|flag| self.file_command(file, flag))
    }

    /// The command that undoes what `report` has written.
    pub fn undo(&self, report: &Report, file: Option<&Path>) -> Option<String> {
        let after = report.after.as_ref().filter(|_| report.changed() > 0)?;
        Some(match file {
            Some(file) => {
                let [_, back] = self.file_commands(file);
                back
            }
            // The command names the rewind's own transaction, because the one before it may be so
            // old that the next pack covers its ID.
            None if self.args.skip_check => self.command(&format!("--before {after} --skip-check")),
            None => self.command(&format!("--before {after}")),
        })
    }

    /// How to rewind from a copy that the user restores.
    fn restore(&self) -> String {
        let name = self.cluster.name_any();
        if self.cluster.spec.backup.is_none() {
            return format!(
                "{name} has no spec.backup to restore from. If you have a snapshot or an export, \
                 load it into a new cluster, and rewind with --from and that cluster's name"
            );
        }
        "make a copy with `kubectl standby restore --scratch`, and rewind with --from and its name"
            .to_owned()
    }

    /// Adds advice to an error. `begun` is the file of a rewind that may already have written keys.
    pub fn explain(&self, cause: Cause, begun: Option<&Path>) -> Error {
        let is_zeo = self.cluster.spec.interface == Interface::Zeo;
        let fix = match cause {
            Cause::Gone(_) if self.cluster.spec.backup.is_none() => Some(self.restore()),
            // The backups are used unasked, so a compaction has overtaken the comparison with a copy.
            Cause::Gone(_) => Some("run the command again".to_owned()),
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
            Cause::File { .. } if flags::saved_file(self.args).is_none() && begun.is_none() => {
                Some("choose another file with --file".to_owned())
            }
            _ => None,
        };
        let state = begun.map(|file| {
            let [onward, back] = self.file_commands(file);
            format!("Some keys may have been written.\n  To go on: {onward}\n  To go back: {back}")
        });
        let advice = match (fix, state) {
            (Some(fix), Some(state)) => Some(format!("{fix}. {state}")),
            (fix, state) => fix.or(state),
        };
        Error::Rewind { cause, advice }
    }
}
