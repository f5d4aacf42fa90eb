use super::MtuOutcome::{Arrived, Inconclusive, Lost};
use super::*;

#[test]
fn a_streak_ends_with_another_outcome_and_its_end_is_reported_at_once() {
    // Each outcome, the arrivals and losses after it, and whether a report is due.
    let steps = [
        (Arrived, (1, 0), false),
        (Arrived, (2, 0), false),
        (Inconclusive, (0, 0), true),
        (Inconclusive, (0, 0), false),
        (Lost, (0, 1), true),
        (Inconclusive, (0, 1), false),
        (Lost, (0, 2), true),
        (Arrived, (1, 0), true),
        (Lost, (0, 1), true),
        // A partition follows.
        (Inconclusive, (0, 1), false),
        (Inconclusive, (0, 0), true),
    ];
    let results = MtuResults::default();
    for (step, (outcome, counts, is_due)) in steps.into_iter().enumerate() {
        assert_eq!(results.record("db-2", outcome), is_due, "step {step}");
        let report = results.report();
        assert_eq!((report[0].arrived, report[0].lost), counts, "step {step}");
        assert_eq!(results.has_losses(), counts.1 > 0, "step {step}");
    }
}

#[test]
fn a_removed_peer_is_forgotten() {
    let results = MtuResults::default();
    results.record("db-2", Arrived);
    results.record("db-3", Lost);
    results.retain(|name| name == "db-2");
    assert_eq!(results.report().len(), 1);
    assert!(!results.has_losses());
}
