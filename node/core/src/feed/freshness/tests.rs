use super::*;

fn ms(millis: u64) -> Micros {
    Micros::from_millis(millis)
}

#[test]
fn data_is_as_old_as_the_last_commit_index_that_it_reached() {
    let mut freshness = Freshness::default();
    freshness.record_commit(Index(0), Index(10), ms(1_000), ms(50));
    freshness.record_commit(Index(0), Index(20), ms(2_000), ms(50));
    assert_eq!(freshness.age(Index(9), ms(3_000)), None);
    assert_eq!(freshness.age(Index(15), ms(3_000)), Some(ms(2_050)));
    assert_eq!(freshness.age(Index(20), ms(3_000)), Some(ms(1_050)));
}

#[test]
fn an_age_may_exceed_the_process_s_own() {
    let mut freshness = Freshness::default();
    freshness.record_commit(Index(5), Index(5), ms(10), ms(60_000));
    assert_eq!(freshness.age(Index(5), ms(20)), Some(ms(60_010)));
}

#[test]
fn a_staler_source_does_not_make_the_data_older() {
    let mut freshness = Freshness::default();
    freshness.record_commit(Index(5), Index(5), ms(1_000), ms(0));
    freshness.record_commit(Index(5), Index(5), ms(2_000), ms(9_000));
    assert_eq!(freshness.age(Index(5), ms(2_000)), Some(ms(1_000)));
}

#[test]
fn pending_heartbeats_are_bounded() {
    let mut freshness = Freshness::default();
    for index in 1..10_000 {
        freshness.record_commit(Index(0), Index(index), ms(index), ms(0));
    }
    assert!(freshness.pending.len() <= HEARTBEATS_PENDING_MAX);
    assert_eq!(freshness.age(Index(9_999), ms(10_000)), Some(ms(1)));
}
