use super::*;

const START: Moment = Moment {
    time: Micros(5),
    first: Index(100),
    state_bytes: 4 << 30,
};

const LATE: Moment = Moment {
    time: Micros(5 + ABSENCE_MAX_MS * 1_000),
    ..START
};

fn absent_since(since: Moment) -> Absences {
    let mut absences = Absences::default();
    absences.update(&["a", "b"], |name| name == "b", since);
    absences
}

#[test]
fn the_log_is_kept_until_the_node_returns_or_keeping_it_is_useless() {
    let released = Moment {
        first: Index(200),
        ..START
    };
    for (now, log_bytes) in [(LATE, 0), (released, 0), (START, START.state_bytes)] {
        let mut absences = absent_since(START);
        assert_eq!(absences.needed(START, 1 << 30), Some(Index(99)));
        absences.update(&["b"], |name| name == "b", now);
        assert_eq!(absences.needed(now, log_bytes), None);
        for is_absent in [false, true] {
            absences.update(&["b"], |_| is_absent, now);
            assert_eq!(absences.needed(now, 0).is_some(), is_absent);
        }
    }
}

#[test]
fn a_node_that_left_a_small_state_gets_the_normal_retention() {
    let small = Moment {
        state_bytes: LOG_RETAIN_BYTES,
        ..START
    };
    assert_eq!(absent_since(small).needed(START, 0), None);
}

#[test]
fn a_node_without_an_address_counts_until_the_timeout() {
    let mut absences = Absences::default();
    absences.update(&["b"], |_| false, START);
    absences.update(&[], |_| true, START);
    assert_eq!(absences.needed(START, 0), Some(Index(99)));
    absences.update(&[], |_| true, LATE);
    assert!(absences.0.is_empty());
}
