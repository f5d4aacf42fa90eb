use super::*;
use crate::catalog::tests::{at, catalog, log};

const NOW_MS: u64 = 1_000;

fn cursor(history: u64, index: u64) -> Cursor {
    Cursor {
        history: Epoch(history),
        position: at(index),
    }
}

fn listed(catalog: Catalog) -> Progress {
    let mut progress = Progress::default();
    assert_eq!(progress.base_due(1, NOW_MS), None);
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
    let head = progress.head().map(|head| (head, Likeness::Unknown));
    progress.begin_base(info, head, 0, Manifest::default())
}

#[test]
fn the_log_starts_with_the_first_base_and_counts_once_one_is_complete() {
    let mut progress = listed(Catalog::default());
    assert_eq!(
        (progress.cursor(), progress.base_due(0, NOW_MS)),
        (None, Some(Cause::Unanchored))
    );
    begin(&mut progress, 0, 10).unwrap();
    progress.log_uploaded(cursor(0, 10), log(11, 20), 1);
    progress.end_base(None);
    assert_eq!(
        (progress.complete_until_ms(), progress.base_due(0, NOW_MS)),
        (0, Some(Cause::Unanchored))
    );
    let base = begin(&mut progress, 0, 25).unwrap();
    progress.end_base(Some(base));
    assert_eq!(
        (progress.cursor(), progress.base_due(0, NOW_MS)),
        (Some(cursor(0, 20)), None)
    );
    progress.log_uploaded(cursor(0, 20), log(21, 30), 1);
    assert_eq!(progress.complete_until_ms(), 300);
}

#[test]
fn released_log_is_a_gap_only_if_no_later_base_continues() {
    let mut progress = listed(catalog(&[10, 30], &[(11, 20), (31, 40)]));
    progress.released(cursor(0, 20), "a", 1, NOW_MS);
    assert_eq!(
        (progress.cursor(), progress.has_gap()),
        (Some(cursor(0, 40)), false)
    );
    progress.released(cursor(0, 40), "a", 1, NOW_MS);
    assert_eq!(
        (progress.base_due(0, NOW_MS), progress.has_gap()),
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
fn released_log_is_a_gap_only_after_every_source_was_asked() {
    let mut progress = listed(catalog(&[10], &[]));
    let ask_two = |progress: &mut Progress, index| {
        for source in ["a", "b", "a", "b"] {
            assert!(!progress.released(cursor(0, index), source, 3, NOW_MS));
        }
        assert!(!progress.has_gap());
    };
    ask_two(&mut progress, 10);
    let (index, unix_ms) = (Index(10), 100);
    progress.caught_up(Epoch(0), Tip { index, unix_ms });
    ask_two(&mut progress, 10);
    progress.log_uploaded(cursor(0, 10), log(11, 20), 1);
    ask_two(&mut progress, 20);
    assert!(progress.released(cursor(0, 20), "c", 3, NOW_MS) && progress.has_gap());
}

#[test]
fn an_unreachable_source_delays_a_gap_only_for_a_while() {
    let mut progress = listed(catalog(&[10], &[]));
    for (after_ms, is_gap) in [(0, false), (GAP_DELAY_MS - 1, false), (GAP_DELAY_MS, true)] {
        assert_eq!(
            progress.released(cursor(0, 10), "a", 2, NOW_MS + after_ms),
            is_gap
        );
    }
    assert!(progress.has_gap());
}

#[test]
fn a_listing_reveals_deleted_objects_but_not_those_uploaded_meanwhile() {
    let mut progress = listed(catalog(&[10], &[]));
    progress.begin_listing();
    progress.log_uploaded(cursor(0, 10), log(11, 20), 1);
    progress.listed(catalog(&[10], &[]));
    assert_eq!(progress.base_due(0, NOW_MS), None);
    progress.begin_listing();
    progress.listed(catalog(&[10], &[]));
    assert_eq!(progress.base_due(0, NOW_MS), Some(Cause::Damaged));
    let base = begin(&mut progress, 0, 20).unwrap();
    progress.end_base(Some(base));
    assert_eq!(progress.base_due(0, NOW_MS), None);
    assert!(
        progress
            .damage()
            .unwrap()
            .message
            .contains(&log(11, 20).to_string())
    );
}

#[test]
fn b3_a_diverged_source_is_archived_only_in_a_new_history() {
    let mut progress = listed(catalog(&[10], &[(11, 20)]));
    assert_eq!(
        begin(&mut progress, 0, 19).unwrap_err().reason,
        SOURCE_UNREACHABLE
    );
    progress.diverged(cursor(0, 20));
    assert_eq!(progress.base_due(0, NOW_MS), Some(Cause::Diverged));
    assert_eq!(
        begin(&mut progress, 0, 25).unwrap_err().reason,
        ARCHIVE_CONFLICT
    );
    let base = begin(&mut progress, 7, 15).unwrap();
    progress.log_uploaded(cursor(0, 20), log(21, 22), 1);
    progress.end_base(Some(base));
    assert_eq!(
        (progress.cursor(), progress.base_due(0, NOW_MS)),
        (Some(cursor(7, 15)), None)
    );
    assert!(begin(&mut progress, 0, 99).is_err(), "the old primary");
}

#[test]
fn a_request_is_satisfied_once_even_if_the_sources_clock_is_behind() {
    let mut progress = listed(catalog(&[10], &[]));
    assert_eq!(
        (
            progress.base_due(100, NOW_MS),
            progress.base_due(500, NOW_MS)
        ),
        (None, Some(Cause::Requested))
    );
    let mut base = begin(&mut progress, 0, 11).unwrap();
    base.manifest.requested_unix_ms = 500;
    progress.end_base(Some(base));
    assert_eq!(progress.base_due(500, NOW_MS), None);
    progress.log_uploaded(cursor(0, 10), log(11, 11), 1);
    progress.log_uploaded(cursor(0, 11), log(12, 20), LOG_PER_BASE_BYTES + 1);
    assert_eq!(progress.base_due(500, NOW_MS), Some(Cause::LongLog));
}

#[test]
fn a_new_history_continues_from_another_archivers_base_if_there_is_one() {
    let mut alone = listed(catalog(&[10], &[]));
    let mut second = listed(catalog(&[10], &[]));
    second.listed(catalog(&[10], &[]).with(7, &[12], &[]));
    alone.history_began(Epoch(7));
    second.history_began(Epoch(7));
    assert_eq!(
        (alone.cursor(), alone.base_due(0, NOW_MS)),
        (None, Some(Cause::Unanchored))
    );
    assert_eq!(
        (second.cursor(), second.base_due(0, NOW_MS)),
        (Some(cursor(7, 12)), None)
    );
}

#[test]
fn a_base_or_a_request_from_the_future_satisfies_no_other_request() {
    let mut progress = listed(catalog(&[9_900], &[]));
    assert_eq!(progress.base_due(500, NOW_MS), Some(Cause::Requested));
    let mut base = begin(&mut progress, 0, 9_900).unwrap();
    (base.id.unix_ms, base.manifest.requested_unix_ms) = (600, 77_000);
    progress.end_base(Some(base));
    let due = [500, 77_000, 700].map(|ms| progress.base_due(ms, NOW_MS));
    assert_eq!(due, [None, None, Some(Cause::Requested)]);
}

#[test]
fn only_damage_to_the_newest_base_asks_for_another() {
    for (index, cause) in [(10, None), (20, Some(Cause::Damaged))] {
        let progress = listed(catalog(&[10, 20], &[(11, 30)]).without_part(index));
        assert_eq!(progress.base_due(0, NOW_MS), cause);
        assert_eq!(progress.damage(), Some(Error::missing("part")));
    }
}

#[test]
fn b3_a_gap_is_filled_only_by_a_source_that_matches_on_both_sides() {
    use Likeness::{Different, Same, Unknown};
    for (here, head, verdict, next) in [
        (Same, Same, Same, 20),
        (Same, Different, Different, 20),
        (Same, Unknown, Unknown, 40),
        (Different, Same, Unknown, 40),
        (Unknown, Same, Unknown, 40),
    ] {
        let mut progress = listed(catalog(&[10, 30], &[(11, 20), (31, 40)]));
        assert_eq!(progress.compared(cursor(0, 20), here, head), verdict);
        if verdict == Unknown {
            progress.released(cursor(0, 20), "a", 1, NOW_MS);
        }
        assert_eq!(progress.cursor(), Some(cursor(0, next)));
        assert!(
            begin(&mut progress, 0, 39).is_err(),
            "it is before the head"
        );
    }
}

#[test]
fn a_base_without_a_stamp_vouches_only_for_the_first_connection() {
    let mut progress = listed(Catalog::default());
    let unknown = Likeness::Unknown;
    begin(&mut progress, 0, 10).unwrap();
    assert_eq!(
        progress.compared(cursor(0, 10), unknown, unknown),
        Likeness::Same
    );
    progress.accepted();
    assert_eq!(progress.compared(cursor(0, 10), unknown, unknown), unknown);
}

#[test]
fn b3_a_forked_history_takes_no_more_objects_but_a_new_one_does() {
    let mut forked = catalog(&[10], &[(11, 20)]);
    forked.forks.insert(Epoch(0));
    let mut progress = listed(forked);
    let tip = Tip {
        index: Index(20),
        unix_ms: 1,
    };
    progress.caught_up(Epoch(0), tip);
    assert_eq!((progress.cursor(), progress.next_tip()), (None, None));
    assert_eq!(begin(&mut progress, 0, 25).err(), progress.fork());
    begin(&mut progress, 7, 15).unwrap();
    assert_eq!(
        (progress.cursor(), progress.fork()),
        (Some(cursor(7, 15)), None)
    );
}
