use super::*;

fn minute(minutes: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + minutes * 60).unwrap()
}

/// Moves `role` away from `db-2`, and returns what the next leader knows.
fn moved(mut moves: SlowMoves, role: Role, at: i64) -> SlowMoves {
    moves.started = Some(SlowMove {
        epoch: Epoch(2),
        role,
        old: NodeId::new("db-2", "2"),
        new: NodeId::new("db-3", "3"),
        stalled_at: None,
        why: String::new(),
    });
    assert_eq!(moves.history_for(Epoch(4), minute(at)), None);
    let mut next = SlowMoves::default();
    next.load(&moves.history_for(Epoch(3), minute(at)).unwrap());
    next
}

#[test]
fn the_wait_doubles_up_to_a_limit_and_starts_over_after_a_quiet_time() {
    let mut moves = SlowMoves::default();
    let mut times = Vec::new();
    for at in (0..200).chain(2_000..2_004) {
        if moves.pending_wait(Role::Standby, minute(at)).is_none() {
            moves = moved(moves, Role::Standby, at);
            times.push(at);
        }
    }
    assert_eq!(
        times,
        [0, 1, 3, 7, 15, 31, 63, 127, 191, 2_000, 2_001, 2_003]
    );
}

#[test]
fn each_role_has_its_own_wait() {
    let moves = moved(SlowMoves::default(), Role::Standby, 0);
    assert_eq!(moves.pending_wait(Role::Primary, minute(0)), None);
    let moves = moved(moves, Role::Primary, 0);
    let waits = Role::ALL.map(|role| moves.pending_wait(role, minute(0)));
    assert_eq!(waits, [Some(Micros::from_millis(60_000)); 2]);
}

#[test]
fn a_wrong_clock_or_a_malformed_history_blocks_nothing() {
    let mut moves = moved(SlowMoves::default(), Role::Standby, 1_000_000);
    assert_eq!(moves.pending_wait(Role::Standby, minute(0)), None);
    assert!(!moves.avoids("db-2", minute(0)));
    for text in [
        "",
        "[1]",
        r#"{"standby":{"from":"db-2","time":"soon","doublings":1}}"#,
    ] {
        moves.load(text);
        assert_eq!(moves, SlowMoves::default());
    }
}
