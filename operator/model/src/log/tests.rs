use super::*;

fn log(counts: &[(Epoch, u8)]) -> Log {
    let add = |log: Log, (epoch, count): &(Epoch, u8)| log.with(*epoch, *count);
    counts.iter().fold(Log::default(), add)
}

#[test]
fn common_prefix_ends_at_the_first_differing_epoch() {
    let old = log(&[(1, 1), (2, 3)]);
    let new = log(&[(1, 1), (2, 1), (3, 2)]);
    assert_eq!(old.common_prefix(new), log(&[(1, 1), (2, 1)]));
    assert_eq!(new.common_prefix(old), log(&[(1, 1), (2, 1)]));
    assert!(log(&[(1, 1)]).is_prefix_of(old));
    assert!(!old.is_prefix_of(new));
}

#[test]
fn advancing_appends_the_earliest_missing_entry() {
    let whole = log(&[(1, 1), (2, 2), (4, 1)]);
    let mut at = Log::default();
    let mut steps = 0;
    while let Some(next) = at.advance_toward(whole) {
        assert!(at.is_prefix_of(whole) && next.len() == at.len() + 1);
        (at, steps) = (next, steps + 1);
    }
    assert_eq!((at, steps), (whole, 4));
    assert_eq!(whole.first(2), log(&[(1, 1), (2, 1)]));
    assert_eq!(whole.up_to(2, 1), log(&[(1, 1), (2, 1)]));
    assert_eq!(whole.last_epoch(), 4);
}
