use super::*;

fn at(epoch: u64, index: u64) -> Position {
    Position::new(Epoch(epoch), Index(index))
}

fn log(positions: &[(u64, u64)]) -> LogIndex {
    let mut log = LogIndex::recovered(LogOutline::EMPTY);
    for (epoch, index) in positions {
        log.append(at(*epoch, *index));
    }
    log
}

#[test]
fn two_empty_logs_share_the_start() {
    assert_eq!(
        LogOutline::EMPTY.common(&LogOutline::EMPTY),
        Some(Position::START)
    );
}

#[test]
fn logs_diverge_where_epochs_differ() {
    let old = log(&[(1, 1), (1, 2), (1, 3), (1, 4)]);
    let new = log(&[(1, 1), (1, 2), (2, 3)]);
    assert_eq!(new.outline().common(old.outline()), Some(at(1, 2)));
    assert_eq!(old.outline().common(new.outline()), Some(at(1, 2)));
}

#[test]
fn prefix_is_common_up_to_its_end() {
    let long = log(&[(1, 1), (1, 2), (3, 3), (3, 4)]);
    let short = log(&[(1, 1), (1, 2), (3, 3)]);
    assert_eq!(long.outline().common(short.outline()), Some(at(3, 3)));
}

#[test]
fn no_common_position_before_the_retained_range() {
    let mut long = log(&[(1, 1), (1, 2), (1, 3), (2, 4)]);
    long.release_through(Index(3));
    let short = log(&[(1, 1), (1, 2)]);
    assert_eq!(long.outline().common(short.outline()), None);
    let enough = log(&[(1, 1), (1, 2), (1, 3)]);
    assert_eq!(long.outline().common(enough.outline()), Some(at(1, 3)));
}

#[test]
fn last_released_entry_becomes_the_base() {
    let mut log = log(&[(1, 1), (1, 2), (2, 3), (2, 4)]);
    log.release_through(Index(3));
    assert_eq!(log.base(), at(2, 3));
    assert_eq!(log.position_at(Index(4)), Some(at(2, 4)));
    assert_eq!(log.position_at(Index(2)), None);
    log.release_through(Index(4));
    assert_eq!(log.outline().epochs, vec![]);
    log.append(at(2, 5));
    assert_eq!(log.position_at(Index(5)), Some(at(2, 5)));
}

#[test]
fn completion_for_truncated_entries_is_ignored() {
    let mut log = log(&[(1, 1), (1, 2), (1, 3)]);
    log.truncate_after(Index(1));
    log.append(at(2, 2));
    log.mark_durable(at(1, 3));
    log.mark_durable(at(1, 2));
    assert_eq!(log.durable(), Index(0));
    log.mark_durable(at(2, 2));
    assert_eq!(log.durable(), Index(2));
}

#[test]
#[should_panic(expected = "cannot follow")]
fn appending_with_a_gap_panics() {
    log(&[(1, 1), (1, 3)]);
}
