use super::*;

fn at(text: &str) -> Timestamp {
    text.parse().expect("a valid timestamp")
}

fn saturday_night() -> Policy {
    Policy {
        windows: vec![Window::new("0 3 * * 6", "Europe/Berlin", 120).expect("a valid window")],
        ..Policy::default()
    }
}

#[test]
fn disruptions_are_always_allowed_without_windows() {
    assert_eq!(
        Policy::default().may_move(at("2026-01-01T00:00:00Z")),
        MayMove::Yes
    );
}

#[test]
fn a_window_opens_and_closes_in_its_own_time_zone() {
    let policy = saturday_night();
    // In winter Berlin is an hour ahead of UTC, in summer two.
    for (time, open) in [
        ("2026-01-03T01:59:59Z", false),
        ("2026-01-03T02:00:00Z", true),
        ("2026-01-03T03:59:59Z", true),
        ("2026-01-03T04:00:00Z", false),
        ("2026-07-04T01:00:00Z", true),
        ("2026-07-04T03:00:00Z", false),
        ("2026-01-04T02:30:00Z", false),
    ] {
        assert_eq!(policy.may_move(at(time)) == MayMove::Yes, open, "{time}");
    }
}

#[test]
fn a_closed_window_reports_its_next_opening() {
    assert_eq!(
        saturday_night().may_move(at("2026-01-04T12:00:00Z")),
        MayMove::NotBefore(Some(at("2026-01-10T02:00:00Z")))
    );
}

#[test]
fn a_window_across_midnight_stays_open() {
    let window = Window::new("0 23 * * *", "UTC", 180).expect("a valid window");
    assert_eq!(
        window.open_until(at("2026-01-04T01:30:00Z")),
        Some(at("2026-01-04T02:00:00Z"))
    );
}

#[test]
fn a_window_in_the_daylight_saving_gap_opens_after_the_jump() {
    // On 2026-03-29 Berlin's clocks jump from 2:00 to 3:00.
    let window = Window::new("30 2 * * *", "Europe/Berlin", 60).expect("a valid window");
    assert!(window.open_until(at("2026-03-29T01:10:00Z")).is_some());
}

#[test]
fn errors_name_the_invalid_value() {
    let text = |schedule, zone, minutes| {
        Window::new(schedule, zone, minutes)
            .expect_err("wrong")
            .to_string()
    };
    assert!(text("0 25 * * *", "UTC", 1).contains("\"0 25 * * *\""));
    assert!(text("0 0 3 * * 6", "UTC", 1).contains("five fields"));
    assert!(text("0 3 * * 6", "Mars/Olympus", 1).contains("\"Mars/Olympus\""));
    assert!(text("0 3 * * 6", "UTC", 0).contains("between 1 and 10080, was 0"));
}

#[test]
fn pods_rank_before_zones_and_unlisted_ones_rank_last() {
    let policy = Policy {
        zones: vec!["a".into(), "b".into()],
        nodes: vec!["db-3".into()],
        ..Policy::default()
    };
    let mut places = [("db-1", "b"), ("db-2", "a"), ("db-3", "c"), ("db-4", "c")];
    places.sort_by_key(|(pod, zone)| policy.rank(pod, Some(zone)));
    let order: Vec<&str> = places.iter().map(|(pod, _)| *pod).collect();
    assert_eq!(order, ["db-3", "db-2", "db-1", "db-4"]);
}
