use super::*;

const ME: &str = "operator-a";

fn ms(millis: u64) -> Micros {
    Micros::from_millis(millis)
}

fn verdict(election: &Election, now: u64) -> Verdict {
    evaluate(election, ME, &LeaseTimes::default(), ms(now))
}

#[test]
fn a_missing_or_released_lease_is_acquired_immediately() {
    let mut election = Election::default();
    assert_eq!(verdict(&election, 0), Verdict::Acquire);
    election.observe("", "7", ms(3_000), ms(0));
    assert_eq!(verdict(&election, 1), Verdict::Acquire);
}

#[test]
fn another_holders_lease_is_timed_from_the_last_observed_change() {
    let mut election = Election::default();
    election.observe("operator-b", "7", ms(3_000), ms(100));
    assert_eq!(verdict(&election, 200), Verdict::Follow { wait: ms(500) });
    election.observe("operator-b", "7", ms(3_000), ms(2_000));
    assert_eq!(verdict(&election, 3_099), Verdict::Follow { wait: ms(1) });
    assert_eq!(verdict(&election, 3_100), Verdict::Acquire);
    election.observe("operator-b", "8", ms(3_000), ms(3_100));
    assert_eq!(verdict(&election, 3_100), Verdict::Follow { wait: ms(500) });
}

#[test]
fn the_leader_renews_on_time_and_steps_down_before_the_lease_expires() {
    let mut election = Election::default();
    election.record_write(ME, "9", &LeaseTimes::default(), ms(1_000), ms(1_050));
    assert_eq!(verdict(&election, 1_400), Verdict::Lead { wait: ms(600) });
    assert_eq!(verdict(&election, 2_000), Verdict::Renew);
    let left = |now| election.remaining(&LeaseTimes::default(), ms(now));
    assert_eq!((left(3_000), left(4_000)), (Some(ms(200)), Some(Micros(0))));
    assert_eq!(verdict(&election, 3_199), Verdict::Renew);
    assert_eq!(verdict(&election, 3_200), Verdict::Lost);
    let times = LeaseTimes::default();
    assert!(times.renew_deadline < times.duration);
}

#[test]
fn leadership_is_lost_when_the_lease_names_another_holder() {
    let mut election = Election::default();
    election.record_write(ME, "9", &LeaseTimes::default(), ms(0), ms(0));
    election.observe("operator-b", "10", ms(3_000), ms(10));
    assert_eq!(verdict(&election, 10), Verdict::Lost);
}

#[test]
fn write_timeouts_lengthen_the_lease_until_writes_are_fast_again() {
    let mut election = Election::default();
    let times = LeaseTimes::default();
    for _ in 0..10 {
        election.record_timeout(Call::Write, ms(0));
    }
    assert!(election.call_timeout(Call::Write, &times) > ms(10_000));
    election.record_write(ME, "1", &times, ms(0), ms(10_000));
    assert_eq!(election.duration(&times), ms(48_000));
    assert_eq!(verdict(&election, 20_000), Verdict::Renew);
    for shorter in [24_000, 12_000, 6_000, 3_000, 3_000] {
        for _ in 0..LEASE_QUICK_WRITES {
            election.record_write(ME, "2", &times, ms(20_000), ms(20_010));
        }
        assert_eq!(election.duration(&times), ms(shorter));
        assert_eq!(verdict(&election, 20_000 + shorter - 1), Verdict::Lost);
    }
}

#[test]
fn isolated_fast_writes_do_not_shorten_the_lease() {
    let mut election = Election::default();
    let times = LeaseTimes::default();
    election.record_timeout(Call::Write, ms(0));
    for took in [10, 1_200].repeat(20) {
        election.record_write(ME, "1", &times, ms(0), ms(took));
    }
    assert_eq!(election.duration(&times), ms(6_000));
}

#[test]
fn a_follower_resets_its_write_stretch_after_a_while() {
    let mut election = Election::default();
    let times = LeaseTimes::default();
    election.record_timeout(Call::Write, ms(0));
    for (now, duration) in [(1_000, 6_000), (LEASE_STRETCH_KEPT_MS, 3_000)] {
        election.record_read(&times, ms(now), ms(now));
        assert_eq!(election.duration(&times), ms(duration));
    }
}

#[test]
fn a_write_timeout_does_not_extend_the_leaders_deadline() {
    let mut election = Election::default();
    election.record_write(ME, "9", &LeaseTimes::default(), ms(0), ms(10));
    election.record_timeout(Call::Write, ms(0));
    assert_eq!(verdict(&election, 2_200), Verdict::Lost);
}

#[test]
fn read_timeouts_extend_only_the_read_timeout() {
    let mut election = Election::default();
    let times = LeaseTimes::default();
    election.record_timeout(Call::Read, ms(0));
    assert!(election.call_timeout(Call::Read, &times) > ms(LEASE_CALL_MS));
    assert_eq!(election.duration(&times), times.duration);
    election.record_read(&times, ms(0), ms(10));
    assert_eq!(election.call_timeout(Call::Read, &times), ms(LEASE_CALL_MS));
}

#[test]
fn another_holders_lease_duration_is_honored_within_bounds() {
    for (asked, lasts) in [(0, 3_000), (12_000, 12_000), (9_000_000, 48_000)] {
        let mut election = Election::default();
        election.observe("operator-b", "7", ms(asked), ms(0));
        assert_ne!(verdict(&election, lasts - 1), Verdict::Acquire);
        assert_eq!(verdict(&election, lasts), Verdict::Acquire);
    }
}

#[test]
fn takeover_happens_within_five_seconds_of_a_leader_crash() {
    let times = LeaseTimes::default();
    let worst = times.duration.plus(times.retry_every);
    assert!(worst < ms(5_000));
}

#[test]
fn a_renew_deadline_not_below_the_duration_is_rejected() {
    let times = LeaseTimes {
        renew_deadline: ms(3_000),
        ..LeaseTimes::default()
    };
    let error = times.check().expect_err("the deadline equals the duration");
    assert_eq!(
        error,
        "--lease-renew-every-ms 1000 must be below --lease-renew-deadline-ms 3000, and that below \
             --lease-duration-ms 3000"
    );
}

#[test]
fn a_zero_time_is_rejected_with_its_flag_name() {
    let times = LeaseTimes {
        retry_every: ms(0),
        ..LeaseTimes::default()
    };
    let error = times.check().expect_err("zero would cause a busy loop");
    assert_eq!(error, "--lease-retry-every-ms is 0: it must be 1 or more");
}

/// A leader that last renewed at 0, and was suspended at its deadline.
fn suspended() -> Election {
    let mut election = Election::default();
    election.record_write(ME, "9", &LeaseTimes::default(), ms(0), ms(0));
    assert_eq!(verdict(&election, 2_200), Verdict::Lost);
    assert!(election.suspend(ME, ms(2_200)));
    assert!(!election.is_leader());
    election
}

#[test]
fn a_suspended_leader_resumes_if_the_lease_still_names_it() {
    let mut election = suspended();
    // A renewal that seemed lost may have been written.
    election.observe(ME, "10", ms(3_000), ms(9_000));
    assert_eq!(verdict(&election, 9_000), Verdict::Acquire);
    election.record_write(ME, "11", &LeaseTimes::default(), ms(9_000), ms(9_010));
    assert!(election.is_leader() && !election.is_suspended());
}

#[test]
fn a_suspension_is_final_after_another_holder_a_restored_store_or_its_time_limit() {
    let limit = 2_200 + LEASE_SUSPENDED_MAX_MS;
    for (holder, version, now) in [
        ("operator-b", "10", 4_000),
        ("", "11", 4_000),
        (ME, "8", 4_000),
        (ME, "9", limit),
    ] {
        let mut election = suspended();
        election.observe(holder, version, ms(3_000), ms(now));
        assert_eq!(verdict(&election, now), Verdict::Lost, "{holder} {version}");
        assert!(!election.suspend(ME, ms(now)));
    }
}

#[test]
fn a_leader_that_has_seen_another_holder_is_not_suspended() {
    let mut election = Election::default();
    election.record_write(ME, "9", &LeaseTimes::default(), ms(0), ms(0));
    election.observe("operator-b", "10", ms(3_000), ms(10));
    assert!(!election.suspend(ME, ms(10)));
}

#[test]
fn the_holder_gets_one_moment_to_resume_after_an_outage() {
    let mut election = Election::default();
    let mut read = |now| {
        election.record_read(&LeaseTimes::default(), ms(now), ms(now));
        election.observe("operator-b", "7", ms(3_000), ms(now));
        verdict(&election, now)
    };
    read(5_000);
    assert_eq!(read(12_000), Verdict::Follow { wait: ms(500) });
    // Reads that stay slow do not postpone the takeover again.
    assert_eq!(read(14_000), Verdict::Acquire);
}
