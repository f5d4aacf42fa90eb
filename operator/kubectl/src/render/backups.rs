//! Renders `backups`, and the backup's line in `status`.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::{BackupStatus, RestorableRange};

use super::diagnosis::{sections, table_if_any};
use super::locations::bytes;
use super::table::{or_none, pairs, table};
use super::{Render, age};
use crate::archives::ArchivesDocument;
use crate::document::BackupsDocument;
use crate::text::one_line;

impl Render for BackupsDocument {
    fn render(&self, now: Timestamp) -> String {
        let backup = &self.backup;
        let mut rows = vec![
            ("Cluster", self.header.full_name()),
            ("Cluster ID", or_none(Some(&backup.cluster_id))),
            ("Store", self.url.clone()),
        ];
        rows.extend(self.condition.as_ref().map(|condition| {
            let status = &condition.status;
            let reason = &condition.reason;
            (
                "BackedUp",
                format!("{status}, {reason}: {}", condition.message),
            )
        }));
        rows.extend(backup.stored_bytes.map(|size| ("Size", bytes(Some(size)))));
        rows.extend(backup.verification.as_ref().map(|last| {
            let result = if last.succeeded { "passed" } else { "FAILED" };
            let ago = age(last.time.0, now);
            (
                "Verification",
                format!("{result} {ago} ago: {}", last.message),
            )
        }));
        let cells = |range: &RestorableRange| {
            let (from, until) = (range.from.0, range.until.0);
            let history = range.history.to_string();
            vec![format!("{from:.3}"), format!("{until:.3}"), history]
        };
        let earlier = backup.predecessors.iter();
        let earlier = table_if_any(
            &["RESTORABLE-FROM", "UNTIL", "HISTORY", "PREDECESSOR"],
            earlier.map(|row| [cells(&row.range), vec![one_line(&row.cluster_id)]].concat()),
        );
        if backup.bases.is_empty() {
            let none = "There is no base backup yet.\n".to_owned();
            return sections([pairs(rows), none, earlier]);
        }
        let ranges = backup.restorable.iter().map(cells);
        let bases = backup.bases.iter().map(|base| {
            let revision = base.revision.map(|revision| revision.to_string());
            vec![
                base.name.clone(),
                format!("{:.0}", base.time.0),
                or_none(revision.or(base.tid.clone()).as_deref()),
                bytes(Some(base.bytes)),
                ago(base.verified.as_ref(), now),
            ]
        });
        let is_zeo = backup.bases.iter().any(|base| base.tid.is_some());
        let position = if is_zeo { "TID" } else { "REVISION" };
        sections([
            pairs(rows),
            table(&["RESTORABLE-FROM", "UNTIL", "HISTORY"], ranges),
            earlier,
            table(&["BASE", "TIME", position, "SIZE", "VERIFIED"], bases),
        ])
    }
}

impl Render for ArchivesDocument {
    fn render(&self, _: Timestamp) -> String {
        let rows = self.unowned.iter().map(|archive| {
            vec![
                one_line(&format!("{}/{}", archive.name, archive.cluster_id)),
                or_none(archive.from.as_deref()),
                or_none(archive.until.as_deref()),
                super::diagnosis::bytes(archive.bytes),
            ]
        });
        let conclusion = if self.unowned.is_empty() {
            "Every archive of this namespace has a cluster.\n".to_owned()
        } else {
            let command = one_line(&self.command);
            format!("To delete one that no other Kubernetes uses:\n  {command}\n")
        };
        sections([
            (self.deleted.as_ref()).map_or_default(|archive| format!("Deleted {archive}.\n")),
            table_if_any(&["ARCHIVE", "RESTORABLE-FROM", "UNTIL", "SIZE"], rows),
            conclusion,
        ])
    }
}

/// The state of the archive in one line.
pub(super) fn summary(backup: &BackupStatus, now: Timestamp) -> String {
    let Some(newest) = backup.restorable.first() else {
        return "nothing can be restored yet".to_owned();
    };
    format!(
        "restorable until {} ago; last base backup {}; last verified {}",
        age(newest.until.0, now),
        ago(backup.last_base.as_ref(), now),
        ago(backup.last_verified.as_ref(), now),
    )
}

pub(super) fn ago(time: Option<&Time>, now: Timestamp) -> String {
    time.map_or("never".to_owned(), |time| {
        format!("{} ago", age(time.0, now))
    })
}
