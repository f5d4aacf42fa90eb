//! A cluster is called healthy only if it is what its spec asks for.

use serde_json::json;
use standby_operator_core::status::after_internal_error;

use crate::simulation::Sim;

const HEALTHY: &str = "Cluster in healthy state";

fn headline(sim: &Sim) -> &str {
    sim.status().phase.as_deref().expect("a headline")
}

fn why(sim: &Sim) -> &str {
    sim.status().why.as_deref().expect("an explanation")
}

#[test]
fn an_unknown_time_zone_is_in_the_headline() {
    let mut sim = Sim::new(3);
    assert_eq!(headline(&sim), HEALTHY);
    sim.allows_invalid_spec = true;
    let window =
        json!({"schedule": "0 3 * * 6", "durationMinutes": 60, "timeZone": "Europe/Berlim"});
    sim.patch(&json!({"maintenance": {"windows": [window]}}));
    sim.step();
    assert_eq!(sim.condition("Stalled"), "True/Invalid");
    assert_eq!(
        headline(&sim),
        "Waiting for user action: the spec is invalid"
    );
    assert!(why(&sim).contains("Europe/Berlim"), "{}", why(&sim));
}

#[test]
fn an_update_that_waits_for_its_window_is_pending() {
    let mut sim = Sim::new(3);
    sim.set_window(false);
    sim.set_image("node:2");
    sim.settle();
    assert_eq!(headline(&sim), "Pending: update db-1, db-2, db-3");
    assert!(why(&sim).contains("maintenance window"), "{}", why(&sim));
    sim.set_window(true);
    sim.settle();
    assert_eq!(headline(&sim), HEALTHY);
}

#[test]
fn a_bug_in_the_operator_replaces_the_headline() {
    let sim = Sim::new(3);
    let status = after_internal_error(&sim.resource, "a panic", sim.operator.moment().wall);
    assert!(status.phase.unwrap().contains("the operator has a bug"));
}
