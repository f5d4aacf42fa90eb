use super::*;

#[test]
fn merges_of_a_full_state_back_off() {
    let mut merges = MergeBackoff::default();
    let mut after = |checks: u64| (1..=checks).filter(|_| merges.is_due(true, 7)).count();
    let first = MERGE_RETRY_MIN_MS / QUOTA_CHECK_MS;
    assert_eq!((after(first - 1), after(1)), (0, 1));
    assert_eq!((after(2 * first - 1), after(1)), (0, 1));
    let day = 24 * 3_600_000 / QUOTA_CHECK_MS;
    let times = after(day);
    assert!((24..32).contains(&times), "{times}");
    let mut soon = |compacted| {
        (1..=first)
            .filter(|_| merges.is_due(true, compacted))
            .count()
    };
    assert_eq!(
        (soon(7), soon(9)),
        (0, 1),
        "a new compaction resets the backoff"
    );
    merges.is_due(false, 9);
    let soon = (1..=first).filter(|_| merges.is_due(true, 9)).count();
    assert_eq!(soon, 1, "dropping below the quota resets the backoff");
}
