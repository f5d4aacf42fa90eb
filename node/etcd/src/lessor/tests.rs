use super::*;
use crate::command;
use crate::limits::LEASE_CHANGES_KEPT;
use crate::state::tests::Machine;

const EPOCH: Epoch = Epoch(3);

fn seconds(s: u64) -> Micros {
    Micros::from_millis(s * 1_000)
}

/// A state with `leases` ten-second leases, and a lessor promoted at 100 s.
fn promoted(leases: i64) -> (Machine, Lessor) {
    let mut m = Machine::new();
    for id in 1..=leases {
        m.grant(id).unwrap();
    }
    let lessor = Lessor::default();
    lessor.promote(EPOCH, &m.state.view(), seconds(100));
    (m, lessor)
}

fn expired(lessor: &Lessor, m: &Machine, now: Micros) -> Vec<i64> {
    let expired = lessor.take_expired(&m.state.view(), now, 1_000);
    expired.into_iter().map(|expired| expired.id).collect()
}

#[test]
fn lease_expires_after_its_ttl() {
    let (mut m, lessor) = promoted(0);
    m.grant(7).unwrap();
    assert_eq!(expired(&lessor, &m, seconds(200)), [] as [i64; 0]);
    assert_eq!(
        lessor.remaining(7, &m.state.view(), seconds(204)),
        Some(seconds(6))
    );
    assert_eq!(
        expired(&lessor, &m, Micros(seconds(210).0 - 1)),
        [] as [i64; 0]
    );
    assert_eq!(expired(&lessor, &m, seconds(210)), [7]);
}

#[test]
fn promotion_gives_every_lease_its_ttl_plus_grace() {
    let (m, lessor) = promoted(1);
    let grace = Micros::from_millis(LEASE_PROMOTION_GRACE_MS);
    assert_eq!(
        lessor.remaining(1, &m.state.view(), seconds(100)),
        Some(seconds(10).plus(grace))
    );
    assert_eq!(expired(&lessor, &m, seconds(110)), [] as [i64; 0]);
    assert_eq!(expired(&lessor, &m, seconds(110).plus(grace)), [1]);
}

#[test]
fn renewal_resets_the_ttl() {
    let (m, lessor) = promoted(1);
    let view = m.state.view();
    assert_eq!(lessor.renew(1, &view, seconds(105)), Renewal::Renewed(10));
    assert_eq!(expired(&lessor, &m, seconds(114)), [] as [i64; 0]);
    assert_eq!(expired(&lessor, &m, seconds(115)), [1]);
    assert_eq!(lessor.renew(9, &view, seconds(105)), Renewal::Unknown);
}

#[test]
fn expired_lease_cannot_be_renewed() {
    let (mut m, lessor) = promoted(1);
    let view = m.state.view();
    assert_eq!(lessor.renew(1, &view, seconds(120)), Renewal::Expired);
    m.revoke(1).unwrap();
    assert_eq!(lessor.renew(1, &view, seconds(120)), Renewal::Unknown);
}

#[test]
fn failed_revocation_is_retried() {
    let (m, lessor) = promoted(1);
    assert_eq!(expired(&lessor, &m, seconds(120)), [1]);
    assert_eq!(expired(&lessor, &m, seconds(121)), [] as [i64; 0]);
    assert_eq!(expired(&lessor, &m, seconds(123)), [1]);
}

#[test]
fn lease_whose_only_revocation_was_refused_can_be_renewed() {
    let (m, lessor) = promoted(1);
    let view = m.state.view();
    for at in [120, 123] {
        assert_eq!(expired(&lessor, &m, seconds(at)), [1]);
        lessor.postpone(1);
    }
    assert_eq!(lessor.renew(1, &view, seconds(124)), Renewal::Renewed(10));

    // The first of these two revocations may still take effect.
    for at in [134, 137] {
        assert_eq!(expired(&lessor, &m, seconds(at)), [1]);
    }
    lessor.postpone(1);
    assert_eq!(lessor.renew(1, &view, seconds(138)), Renewal::Expired);
}

#[test]
fn lease_that_reuses_an_id_gets_a_new_deadline() {
    let (mut m, lessor) = promoted(1);
    assert_eq!(expired(&lessor, &m, seconds(120)), [1]);
    m.run(command::revoke_lease(1));
    m.grant(1).unwrap();
    assert_eq!(expired(&lessor, &m, seconds(124)), [] as [i64; 0]);
    assert_eq!(
        lessor.renew(1, &m.state.view(), seconds(130)),
        Renewal::Renewed(10)
    );
}

#[test]
fn promotion_spreads_out_expiries() {
    let (m, lessor) = promoted(2_000);
    let counts: Vec<usize> = (111..115)
        .map(|at| {
            lessor
                .take_expired(&m.state.view(), seconds(at), 5_000)
                .len()
        })
        .collect();
    assert_eq!(
        counts,
        [750, 750, 500, 750],
        "the last count is retries of the first leases"
    );
}

#[test]
fn leases_expire_only_on_the_primary() {
    let (m, lessor) = promoted(1);
    lessor.demote();
    let view = m.state.view();
    assert_eq!(expired(&lessor, &m, seconds(1_000)), [] as [i64; 0]);
    assert_eq!(lessor.renew(1, &view, seconds(101)), Renewal::NotPrimary);
    lessor.promote(EPOCH, &view, seconds(1_000));
    assert_eq!(expired(&lessor, &m, seconds(1_001)), [] as [i64; 0]);
}

#[test]
fn leases_are_listed_by_deadline() {
    let (m, lessor) = promoted(3);
    let view = m.state.view();
    lessor.renew(1, &view, seconds(105));
    lessor.renew(2, &view, seconds(104));
    assert_eq!(lessor.by_deadline(&view, seconds(106)), Some(vec![3, 2, 1]));
}

#[test]
fn lessor_that_missed_changes_rescans_all_leases() {
    let (mut m, lessor) = promoted(1);
    m.run(command::revoke_lease(1));
    for id in 2..=i64::try_from(LEASE_CHANGES_KEPT).unwrap() + 10 {
        m.grant(id).unwrap();
    }
    let view = m.state.view();
    assert_eq!(lessor.renew(1, &view, seconds(101)), Renewal::Unknown);
    assert_eq!(lessor.renew(2, &view, seconds(101)), Renewal::Renewed(10));
}

#[test]
fn renewal_fails_once_the_revocation_is_in_flight() {
    let (m, lessor) = promoted(1);
    assert_eq!(expired(&lessor, &m, seconds(111)), [1]);
    assert_eq!(
        lessor.renew(1, &m.state.view(), seconds(110)),
        Renewal::Expired
    );
}

#[test]
fn deadlines_start_over_only_after_a_skipped_epoch() {
    let (m, lessor) = promoted(1);
    let view = m.state.view();
    let now = seconds(105);
    for (epoch, remaining) in [(4, 6), (3, 6), (5, 6), (7, 11)] {
        lessor.hold(Epoch(epoch), now);
        lessor.promote(Epoch(epoch), &view, now);
        assert_eq!(lessor.remaining(1, &view, now), Some(seconds(remaining)));
    }
}
