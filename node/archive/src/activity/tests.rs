use standby_core::Index;

use super::*;

const WRITTEN_MS: u64 = 1_000_000;

fn open() -> Activity {
    Activity {
        end: End::default(),
        closed_at: None,
        written_ms: WRITTEN_MS,
        interval_ms: 10_000,
    }
}

#[test]
fn an_open_archive_is_stopped_only_after_its_idle_period_whatever_the_clocks_say() {
    assert_eq!(open().remaining_ms(0), 75_000);
    assert_eq!(open().remaining_ms(WRITTEN_MS + 60_000), 45_000);
    assert_eq!(open().writer(WRITTEN_MS + 104_999), Writer::Unknown);
    assert_eq!(open().writer(WRITTEN_MS + 105_000), Writer::Stopped);
    let absurd = Activity {
        interval_ms: u64::MAX,
        ..open()
    };
    assert_eq!(absurd.writer(WRITTEN_MS), Writer::Unknown);
}

#[test]
fn a_closing_mark_is_void_once_the_archive_grows() {
    let mut activity = open();
    activity.closed_at = Some(activity.end);
    assert_eq!(activity.writer(WRITTEN_MS), Writer::Stopped);
    activity.end.index = Index(1);
    assert_eq!(activity.writer(WRITTEN_MS), Writer::Unknown);
}
