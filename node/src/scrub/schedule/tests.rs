use super::*;

const WEEK_MS: u64 = SCRUB_INTERVAL_S * 1_000;

fn request(schedule: &mut Schedule, requests: &[&str]) {
    schedule.configure(v1::ScrubConfig {
        requests: requests
            .iter()
            .map(|request| (*request).to_owned())
            .collect(),
        ..v1::ScrubConfig::default()
    });
}

fn record(schedule: &mut Schedule, file: u64) {
    let finding = ScrubFinding {
        file: file.to_string(),
        ..ScrubFinding::default()
    };
    schedule.record(finding, file);
}

#[test]
fn passes_follow_the_running_time_across_restarts_whatever_the_date() {
    let mut schedule = Schedule::new(None, 75);
    for (wait_ms, date) in [(WEEK_MS / 4, i64::MAX), (WEEK_MS, 0), (WEEK_MS, 1)] {
        schedule.elapse(wait_ms - 1);
        assert_eq!(schedule.stored.pass, None);
        schedule = Schedule::new(Some(schedule.stored), 0);
        schedule.elapse(1);
        assert_eq!(schedule.begun, 1);
        schedule.elapse(u64::MAX);
        assert_eq!(schedule.begun, 1, "a leap causes no further pass");
        schedule.finish(date);
    }
}

#[test]
fn an_interval_of_zero_stops_routine_passes_but_not_requested_ones() {
    let mut schedule = Schedule::new(None, 0);
    schedule.elapse(WEEK_MS);
    request(&mut schedule, &[]);
    schedule.elapse(u64::MAX);
    assert_eq!(schedule.stored.pass, None);
    request(&mut schedule, &["a"]);
    request(&mut schedule, &["a"]);
    assert!(schedule.stored.pass.is_some());
    assert_eq!(schedule.begun, 2);
}

#[test]
fn a_standing_request_is_answered_once_however_many_others_follow() {
    let mut schedule = Schedule::new(None, 0);
    for n in 1..40 {
        let requests = ["standing", &n.to_string()];
        request(&mut schedule, &requests);
        schedule.finish(1);
        request(&mut schedule, &requests);
        assert_eq!(schedule.begun, n);
    }
    assert_eq!(schedule.stored.answered.len(), 16);
}

#[test]
fn a_full_list_of_outdated_findings_hides_no_new_one() {
    let mut schedule = Schedule::new(None, 0);
    (1..30).for_each(|file| record(&mut schedule, file));
    assert_eq!(schedule.stored.findings.len(), SCRUB_FINDINGS_MAX);
    schedule.begin(false);
    record(&mut schedule, 99);
    schedule.finish(1);
    let report = schedule.report(false);
    assert_eq!((report.findings.len(), report.last_clean_unix), (1, 0));
    assert_eq!(report.damage_id, "0000000000000001");
}

#[test]
fn withdrawing_the_last_finding_does_not_turn_its_pass_into_a_clean_one() {
    let mut schedule = Schedule::new(None, 0);
    request(&mut schedule, &["a"]);
    record(&mut schedule, 1);
    schedule.finish(1);
    schedule.withdraw("1");
    assert!(schedule.stored.answered.is_empty());
    schedule.finish(2);
    assert_eq!(schedule.stored.answered, ["a"]);
}
