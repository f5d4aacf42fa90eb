use super::*;

fn connection(tables: &StreamTables, entries: u64, watch_streams: u64) -> Arc<Activity> {
    let activity = Arc::new(Activity {
        watch_streams: watch_streams.into(),
        ..Activity::default()
    });
    (0..entries).for_each(|_| tables.add_entry(&activity));
    activity
}

fn fate(activity: &Arc<Activity>) -> &'static str {
    if activity.aborted.is_cancelled() {
        "closed"
    } else if activity.must_reconnect.is_cancelled() {
        "asked"
    } else {
        "stays"
    }
}

#[test]
fn the_largest_idle_holder_is_asked_first_and_closed_only_far_beyond_the_share() {
    let tables = StreamTables::default();
    let all = [(100, 0), (300, 0), (400, 1), (500, 500)]
        .map(|(entries, streams)| connection(&tables, entries, streams));
    for (share, expected) in [
        (800, ["stays", "stays", "stays", "stays"]),
        (700, ["stays", "asked", "stays", "stays"]),
        (700, ["stays", "asked", "stays", "stays"]),
        (400, ["asked", "closed", "asked", "stays"]),
    ] {
        tables.reclaim(501, share);
        assert_eq!(all.each_ref().map(fate), expected, "{share}");
    }
    for activity in &all {
        tables.remove(activity);
    }
    assert_eq!(tables.spare(0), 0);
    assert_eq!(tables.staying_entries.into_inner(), 0);
}

#[test]
fn a_connection_that_was_refused_goes_before_all_others() {
    let tables = StreamTables::default();
    let all = [connection(&tables, 500, 0), connection(&tables, 300, 4)];
    all[1].was_refused.store(true, Ordering::Relaxed);
    tables.reclaim(4, 700);
    assert_eq!(all.each_ref().map(fate), ["stays", "asked"]);
}
