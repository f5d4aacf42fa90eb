use super::*;
use crate::catalog::tests::{at, catalog, log};

fn cursor(history: u64, index: u64) -> Cursor {
    Cursor {
        history: Epoch(history),
        position: at(index),
    }
}

fn listed(catalog: Catalog) -> Progress {
    let mut progress = Progress::default();
    assert_eq!(progress.base_due(1), None);
    progress.listed(catalog);
    progress
}

fn begin(progress: &mut Progress, history: u64, index: u64) -> Result<Base> {
    let info = BaseInfo {
        position: at(index),
        history: Epoch(history),
        mark: index,
        unix_ms: 10 * index,
    };
    progress.begin_base(info, progress.cursor(), 0)
}

#[test]
fn the_log_starts_with_the_first_base_and_counts_once_one_is_complete() {
    let mut progress = listed(Catalog::default());
    assert_eq!(
        (progress.cursor(), progress.base_due(0)),
        (None, Some(Cause::Unanchored))
    );
    begin(&mut progress, 0, 10).unwrap();
    progress.log_uploaded(cursor(0, 10), log(11, 20), 1);
    progress.end_base(None);
    assert_eq!(
        (progress.complete_until_ms(), progress.base_due(0)),
        (0, Some(Cause::Unanchored))
    );
    let base = begin(&mut progress, 0, 25).unwrap();
    progress.end_base(Some(base));
    assert_eq!(
        (progress.cursor(), progress.base_due(0)),
        (Some(cursor(0, 20)), None)
    );
    progress.log_uploaded(cursor(0, 20), log(21, 30), 1);
    assert_eq!(progress.complete_until_ms(), 300);
}

#[test]
fn released_log_is_a_gap_only_if_no_later_base_continues() {
    let mut progress = listed(catalog(&[10, 30], &[(11, 20), (31, 40)]));
    progress.released(cursor(0, 20));
    assert_eq!(
        (progress.cursor(), progress.has_gap()),
        (Some(cursor(0, 40)), false)
    );
    progress.released(cursor(0, 40));
    assert_eq!(
        (progress.base_due(0), progress.has_gap()),
        (Some(Cause::Unanchored), true)
    );
    let base = begin(&mut progress, 0, 90).unwrap();
    progress.caught_up(
        Epoch(0),
        Tip {
            index: Index(90),
            unix_ms: 999,
        },
    );
    assert_eq!(
        (progress.complete_until_ms(), progress.has_gap()),
        (400, true)
    );
    progress.end_base(Some(base));
    assert_eq!(
        (progress.complete_until_ms(), progress.has_gap()),
        (999, false)
    );
}

#[test]
fn a_listing_reveals_deleted_objects_but_not_those_uploaded_meanwhile() {
    let mut progress = listed(catalog(&[10], &[]));
    progress.begin_listing();
    progress.log_uploaded(cursor(0, 10), log(11, 20), 1);
    progress.listed(catalog(&[10], &[]));
    assert_eq!(progress.base_due(0), None);
    progress.begin_listing();
    progress.listed(catalog(&[10], &[]));
    assert_eq!(progress.base_due(0), Some(Cause::Unanchored));
}

#[test]
fn b3_a_diverged_source_is_archived_only_in_a_new_history() {
    let mut progress = listed(catalog(&[10], &[(11, 20)]));
    assert_eq!(
        begin(&mut progress, 0, 19).unwrap_err().reason,
        SOURCE_UNREACHABLE
    );
    progress.diverged(cursor(0, 20));
    assert_eq!(progress.base_due(0), Some(Cause::Diverged));
    assert_eq!(
        begin(&mut progress, 0, 25).unwrap_err().reason,
        ARCHIVE_CONFLICT
    );
    let base = begin(&mut progress, 7, 15).unwrap();
    progress.log_uploaded(cursor(0, 20), log(21, 22), 1);
    progress.end_base(Some(base));
    assert_eq!(
        (progress.cursor(), progress.base_due(0)),
        (Some(cursor(7, 15)), None)
    );
    assert!(begin(&mut progress, 0, 99).is_err(), "the old primary");
}

#[test]
fn a_request_is_satisfied_once_even_if_the_sources_clock_is_behind() {
    let mut progress = listed(catalog(&[10], &[]));
    assert_eq!(
        (progress.base_due(100), progress.base_due(500)),
        (None, Some(Cause::Requested))
    );
    let mut base = begin(&mut progress, 0, 11).unwrap();
    base.manifest.requested_unix_ms = 500;
    progress.end_base(Some(base));
    assert_eq!(progress.base_due(500), None);
    progress.log_uploaded(cursor(0, 10), log(11, 11), 1);
    progress.log_uploaded(cursor(0, 11), log(12, 20), LOG_PER_BASE_BYTES + 1);
    assert_eq!(progress.base_due(500), Some(Cause::LongLog));
}

#[test]
fn a_new_history_continues_from_another_archivers_base_if_there_is_one() {
    let (mut alone, mut second) = (listed(catalog(&[10], &[])), listed(catalog(&[10], &[])));
    second.listed(catalog(&[10], &[]).with(7, &[12], &[]));
    alone.history_began(Epoch(7));
    second.history_began(Epoch(7));
    assert_eq!(
        (alone.cursor(), alone.base_due(0)),
        (None, Some(Cause::Unanchored))
    );
    assert_eq!(
        (second.cursor(), second.base_due(0)),
        (Some(cursor(7, 12)), None)
    );
}
