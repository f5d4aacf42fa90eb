//! The parts of `status.backup` that describe the content of the archive.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, Time};
use standby_api::Interface;
use standby_api::backup::{
    BACKUP_ROWS_MAX, BackupStatus, BaseBackup, PredecessorRange, RestorableRange,
};
use standby_api::reasons::EventReason;
use standby_core::Micros;

use super::limits::REPORT_AGE_MAX_MS;
use super::restore::ID_LENGTH_MAX;
use super::{Inputs, Pass};
use crate::model::{ArchiveReport, ArchivedBase, ArchivedRange, Catalog, saturating_i64};
use crate::status::fields::truncate;

/// The schema's maximum length of a base backup's name.
const NAME_LENGTH_MAX: usize = 128;

impl<'a> Inputs<'a> {
    /// The archiver's report, unless it has fallen silent.
    pub(super) fn report(self) -> Option<&'a ArchiveReport> {
        let age_max = Micros::from_millis(REPORT_AGE_MAX_MS);
        let report = self.facts.report.as_ref();
        report.filter(|report| self.moment.now.since(report.at) <= age_max)
    }

    pub(super) fn catalog(self) -> Option<&'a Catalog> {
        self.report()?.catalog.as_ref()
    }
}

impl Pass<'_> {
    /// The previous `status.backup`, updated from the archiver's report. Without a report it stays,
    /// since the archive is most needed when nothing runs.
    pub(super) fn catalog_status(&mut self) -> BackupStatus {
        let cluster = self.inputs.cluster;
        let previous = self.inputs.previous_backup();
        let mut status = previous.cloned().unwrap_or_default();
        status.cluster_id = cluster.id.to_string();
        let Some(catalog) = self.inputs.catalog() else {
            return status;
        };
        let known_base = status.bases.first().cloned();
        let known_gaps = status.gaps();
        // Retention keeps the newest base backups, so this is another store, or an emptied one.
        let is_listed =
            |known: &BaseBackup| catalog.bases.iter().any(|base| base.name == known.name);
        if known_base.as_ref().is_some_and(|known| !is_listed(known)) {
            (status.verification, status.last_verified) = (None, None);
        }
        let ranges = settled_ranges(catalog, &status.restorable).iter().rev();
        status.restorable = ranges.take(BACKUP_ROWS_MAX).map(range_row).collect();
        let predecessors = catalog.predecessors.iter().take(BACKUP_ROWS_MAX);
        status.predecessors = predecessors
            .map(|(id, range)| PredecessorRange {
                cluster_id: truncate(id, ID_LENGTH_MAX),
                range: range_row(range),
            })
            .collect();
        let bases = catalog.bases.iter().rev().take(BACKUP_ROWS_MAX);
        status.bases = bases
            .map(|base| base_row(base, cluster.interface))
            .collect();
        status.last_base = status.bases.first().map(|base| base.time.clone());
        let has_base = status.last_base.is_some();
        status.archived_index = has_base.then(|| saturating_i64(catalog.archived.0));
        status.stored_bytes = Some(saturating_i64(catalog.stored_bytes));

        if let Some(base) = status.bases.first()
            && known_base.is_none_or(|known| known.name != base.name)
        {
            let message = format!("base backup {} has {} bytes", base.name, base.bytes);
            self.emit(EventReason::BackupCompleted, message);
        }
        if status.gaps() > known_gaps {
            let message = "the archive has a new gap: some times cannot be restored; see \
                           .status.backup.restorable";
            self.emit(EventReason::ArchiveGap, message);
        }
        status
    }
}

fn range_row(range: &ArchivedRange) -> RestorableRange {
    RestorableRange {
        history: saturating_i64(range.history),
        from: MicroTime(range.from),
        until: MicroTime(range.until),
    }
}

/// The catalog's ranges, without the newest ones that the log may still join to their predecessor.
///
/// The log is uploaded once per `archiveInterval`, so a new base backup is often ahead of it, and forms
/// a range of its own. The log arrives in order, so only a range that it has extended proves a gap. An
/// idle archiver extends its range too. A range that is `listed` already stays.
fn settled_ranges<'a>(catalog: &'a Catalog, listed: &[RestorableRange]) -> &'a [ArchivedRange] {
    let mut ranges = &catalog.ranges[..];
    while let [.., previous, newest] = ranges
        && previous.history == newest.history
        && catalog.bases.iter().any(|base| base.time == newest.until)
        && listed.iter().all(|row| row.from.0 != newest.from)
    {
        ranges = &ranges[..ranges.len() - 1];
    }
    ranges
}

fn base_row(base: &ArchivedBase, interface: Interface) -> BaseBackup {
    let is_etcd = interface == Interface::Etcd;
    BaseBackup {
        name: truncate(&base.name, NAME_LENGTH_MAX),
        history: saturating_i64(base.history),
        time: Time(base.time),
        revision: is_etcd.then(|| saturating_i64(base.mark)),
        tid: (!is_etcd).then(|| format!("{:#018x}", base.mark)),
        bytes: saturating_i64(base.bytes),
        verified: base.verified.map(Time),
    }
}
