use super::*;
use crate::election::{Verdict, evaluate};

fn ms(millis: u64) -> Micros {
    Micros::from_millis(millis)
}

fn holder(renew_every_ms: u64) -> Holder {
    Holder {
        host: "h1".into(),
        renew_every: ms(renew_every_ms),
    }
}

/// A follower that saw a renewal at time 0, and has lost a primary on the leader's host.
fn follower() -> Election {
    let mut election = Election::default();
    election.record_read(&LeaseTimes::default(), ms(0), ms(0));
    election.observe("operator-b", "7", ms(3_000), ms(0));
    election.observe_holder(Some(holder(1_000)));
    election.set_silent_hosts(["h1".to_owned()].into());
    election
}

fn verdict(election: &Election, now: u64) -> Verdict {
    evaluate(election, "operator-a", &LeaseTimes::default(), ms(now))
}

#[track_caller]
fn assert_waits_for_expiry(election: &Election, duration: u64) {
    let before = verdict(election, duration - 1);
    assert_eq!(before, Verdict::Follow { wait: ms(1) });
    assert_eq!(verdict(election, duration), Verdict::Acquire);
}

#[test]
fn the_lease_is_taken_once_the_leaders_host_is_silent_and_a_renewal_is_overdue() {
    let mut election = follower();
    assert_eq!(verdict(&election, 1_000), Verdict::Follow { wait: ms(200) });
    assert_eq!(verdict(&election, 1_200), Verdict::AcquireEarly);
    election.observe("operator-b", "8", ms(3_000), ms(1_200));
    assert_eq!(verdict(&election, 1_200), Verdict::Follow { wait: ms(500) });
}

#[test]
fn an_overdue_renewal_is_not_enough() {
    for hosts in [BTreeSet::new(), ["h2".to_owned()].into()] {
        let mut election = follower();
        election.set_silent_hosts(hosts);
        assert_waits_for_expiry(&election, 3_000);
    }
}

#[test]
fn a_leader_that_does_not_name_its_host_keeps_its_whole_lease() {
    let mut election = follower();
    election.observe_holder(None);
    assert_eq!(election.monitored_host(Some("h2"), ms(0)), None);
    assert_waits_for_expiry(&election, 3_000);
}

#[test]
fn a_renewal_is_overdue_by_the_leaders_own_interval() {
    let mut election = follower();
    election.observe_holder(Some(holder(2_000)));
    assert_eq!(verdict(&election, 2_199), Verdict::Follow { wait: ms(1) });
    assert_eq!(verdict(&election, 2_200), Verdict::AcquireEarly);
    election.observe_holder(Some(holder(60_000)));
    assert_waits_for_expiry(&election, 3_000);
}

#[test]
fn a_slow_api_server_rules_out_an_early_takeover() {
    let mut election = follower();
    election.record_read(&LeaseTimes::default(), ms(1_000), ms(1_200));
    assert_waits_for_expiry(&election, 3_000);

    let mut election = follower();
    election.observe("operator-b", "7", ms(6_000), ms(0));
    assert_waits_for_expiry(&election, 6_000);
}

#[test]
fn a_slow_read_is_repeated_soon_if_the_leaders_host_is_silent() {
    let mut election = follower();
    election.record_read(&LeaseTimes::default(), ms(1_000), ms(1_900));
    assert_eq!(verdict(&election, 1_900), Verdict::Follow { wait: ms(100) });
    election.record_read(&LeaseTimes::default(), ms(2_000), ms(2_010));
    assert_eq!(verdict(&election, 2_010), Verdict::AcquireEarly);
}

#[test]
fn a_follower_monitors_the_leaders_host_from_elsewhere_while_it_reads_the_lease() {
    let election = follower();
    assert_eq!(election.monitored_host(Some("h2"), ms(500)), Some("h1"));
    assert_eq!(election.monitored_host(None, ms(500)), Some("h1"));
    assert_eq!(election.monitored_host(Some("h1"), ms(500)), None);
    let late = ms(LEASE_UNREAD_MAX_MS);
    assert_eq!(election.monitored_host(Some("h2"), late), None);
}

#[test]
fn the_annotation_counts_only_for_the_replica_that_wrote_it() {
    let text = holder(1_000).annotation("operator-b");
    let read = Holder::from_annotation(&text, "operator-b");
    assert_eq!(read, Some(holder(1_000)));
    assert_eq!(Holder::from_annotation(&text, "operator-c"), None);
    for malformed in [
        "",
        "[]",
        r#"{"identity":"b","host":"h1"}"#,
        r#"{"identity":"b","host":"h1","renewEveryMs":18446744073709551615}"#,
    ] {
        assert_eq!(Holder::from_annotation(malformed, "b"), None);
    }
}
