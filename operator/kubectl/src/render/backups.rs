//! Renders `backups`, and the backup's line in `status`.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use standby_api::backup::BackupStatus;

use super::age;
use super::locations::bytes;
use super::table::{or_none, pairs, table};
use crate::document::BackupsDocument;

pub(super) fn backups(document: &BackupsDocument, now: Timestamp) -> String {
    let backup = &document.backup;
    let mut rows = vec![
        ("Cluster", document.header.full_name()),
        ("Cluster ID", or_none(Some(&backup.cluster_id))),
        ("Store", document.url.clone()),
    ];
    rows.extend(document.condition.as_ref().map(|condition| {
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
    if backup.bases.is_empty() {
        return format!("{}\nThere is no base backup yet.\n", pairs(rows));
    }
    let ranges = backup.restorable.iter().map(|range| {
        let from = range.from.0;
        let until = range.until.0;
        let history = range.history.to_string();
        vec![format!("{from:.3}"), format!("{until:.3}"), history]
    });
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
    [
        pairs(rows),
        table(&["RESTORABLE-FROM", "UNTIL", "HISTORY"], ranges),
        table(&["BASE", "TIME", position, "SIZE", "VERIFIED"], bases),
    ]
    .join("\n")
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

fn ago(time: Option<&Time>, now: Timestamp) -> String {
    time.map_or("never".to_owned(), |time| {
        format!("{} ago", age(time.0, now))
    })
}
