use super::*;

#[test]
fn samples_yield_the_oldest_and_the_recent_revision() {
    let mut samples = RevisionSamples::default();
    let newest = |tick: usize| i64::try_from(tick * 100).expect("fits an i64");
    for tick in 0..3 * COMPACTION_SAMPLES {
        samples.record(newest(tick));
        let then = tick.checked_sub(COMPACTION_SAMPLES).map(newest);
        assert_eq!(samples.oldest(), then);
        assert_eq!(samples.recent(), tick.checked_sub(1).map(newest));
    }
}

#[test]
fn revision_mode_keeps_the_given_number_of_revisions() {
    let mut samples = RevisionSamples::default();
    for (newest, expected) in [
        (1, None),
        (1_000, None),
        (1_001, Some(1)),
        (9_000, Some(8_000)),
    ] {
        samples.record(newest);
        assert_eq!(samples.expired(Retention::Revisions(1_000)), expected);
        assert_eq!(samples.expired(Retention::UntilNearQuota(60_000)), None);
    }
}

#[test]
fn compactions_of_a_full_state_back_off() {
    let mut backoff = CompactionBackoff::default();
    let times: Vec<u32> = (0..40).filter(|_| backoff.is_due()).collect();
    assert_eq!(times, [0, 2, 6, 14, 30]);
    let day = 24 * 3_600_000 / COMPACTION_CHECK_MS;
    let often = (0..day).filter(|_| backoff.is_due()).count();
    assert!((20..30).contains(&often), "{often}");
}
