//! Converts the archiver's reports.

use jiff::Timestamp;
use standby_control::v1;
use standby_core::{Index, Micros};
use standby_operator_core::model::{ArchiveReport, ArchivedBase, ArchivedRange, Catalog};

use super::TaskReport;

impl TaskReport for ArchiveReport {
    const TASK: &'static str = "archiver";

    fn decode(report: v1::Report, at: Micros) -> Option<Self> {
        Some(convert(report.archive?, at))
    }

    fn is_news(&self, previous: &Self) -> bool {
        self.differs_significantly(previous)
    }
}

fn convert(report: v1::ArchiveReport, at: Micros) -> ArchiveReport {
    let period = |range: &v1::RestorableRange| ArchivedRange {
        history: range.history,
        from: time(range.from_unix_ms),
        until: time(range.until_unix_ms),
    };
    let predecessors = report.predecessors.iter();
    let predecessors = predecessors.map(|range| (range.cluster_id.clone(), period(range)));
    let bases = report.bases.into_iter().map(|base| ArchivedBase {
        name: base.name,
        history: base.history,
        mark: base.mark,
        time: time(base.unix_ms),
        bytes: base.bytes,
        verified: (base.verified_unix_ms > 0).then(|| time(base.verified_unix_ms)),
    });
    let catalog = Catalog {
        archived: Index(report.archived_index),
        ranges: report.restorable.iter().map(period).collect(),
        predecessors: predecessors.collect(),
        bases: bases.collect(),
        base_covers: time(report.base_covers_unix_ms),
        stored_bytes: report.stored_bytes,
    };
    let has_failed = !report.failure_reason.is_empty();
    ArchiveReport {
        at,
        catalog: report.listed.then_some(catalog),
        running_base_bytes: report.running_base.map(|base| base.bytes),
        failure: has_failed.then_some((report.failure_reason, report.failure_message)),
        gap: report.gap,
        damage: Some(report.damage).filter(|text| !text.is_empty()),
        unrelated: report.unrelated_archives,
    }
}

/// A time that is out of range becomes 1970, so that it can satisfy no request.
fn time(unix_ms: u64) -> Timestamp {
    let unix_ms = i64::try_from(unix_ms).unwrap_or_default();
    Timestamp::from_millisecond(unix_ms).unwrap_or_default()
}
