use super::*;

fn status(epoch: i64, generation: i64) -> StandbyClusterStatus {
    StandbyClusterStatus {
        epoch: Some(epoch),
        observed_generation: Some(generation),
        ..Default::default()
    }
}

#[test]
fn a_late_change_of_roles_overtakes_the_batch() {
    let wait = Micros::from_millis(STATUS_OVERDUE_MS);
    let stored = status(2, 1);
    let mut overdue = OverdueStatus::default();
    let batch = overdue.superseded.clone();
    assert_eq!(overdue.due_in(&stored, &stored, Micros(0)), None);
    assert_eq!(overdue.due_in(&stored, &status(3, 2), Micros(0)), None);
    assert_eq!(
        overdue.due_in(&stored, &status(3, 1), Micros(0)),
        Some(wait)
    );
    assert_eq!(
        overdue.due_in(&stored, &status(4, 1), wait),
        Some(Micros(0))
    );

    overdue.start();
    assert!(batch.is_cancelled() && !overdue.superseded.is_cancelled());
    // A failed write is repeated only after a longer wait.
    overdue.is_writing = false;
    assert_eq!(
        overdue.due_in(&stored, &status(4, 1), wait),
        Some(wait.plus(wait))
    );
}

#[test]
fn a_status_that_keeps_failing_is_retried_with_a_backoff() {
    let [old, new] = [2, 3].map(|epoch| status(epoch, 1));
    let mut overdue = OverdueStatus::default();
    for seconds in [1, 2, 4, 8, 16, 30, 30] {
        let wait = Micros::from_millis(seconds * 1_000);
        assert_eq!(overdue.due_in(&old, &new, Micros(0)), Some(wait));
        overdue.start();
        assert_eq!(overdue.due_in(&old, &new, Micros(0)), None);
        overdue.is_writing = false;
    }

    assert_eq!(overdue.due_in(&new, &new, Micros(0)), None);
    assert_eq!(
        overdue.due_in(&new, &status(4, 1), Micros(0)),
        Some(Micros::from_millis(STATUS_OVERDUE_MS))
    );
}

#[test]
fn a_late_change_of_health_overtakes_the_batch() {
    for kind in [CONDITION_READY, CONDITION_SAFE] {
        let [yes, no, unknown] = ["True", "False", "Unknown"].map(|value| {
            let condition = serde_json::json!({
                "type": kind, "status": value, "reason": "Any", "message": "",
                "lastTransitionTime": "2027-01-01T00:00:00Z",
            });
            let mut status = status(2, 1);
            status
                .conditions
                .push(serde_json::from_value(condition).unwrap());
            status
        });
        let is_due = |stored, current| {
            OverdueStatus::default()
                .due_in(stored, current, Micros(0))
                .is_some()
        };
        assert!(is_due(&yes, &no) && is_due(&no, &yes));
        assert!(is_due(&unknown, &yes) && is_due(&unknown, &no));
        assert!(!is_due(&yes, &unknown));
    }
}
