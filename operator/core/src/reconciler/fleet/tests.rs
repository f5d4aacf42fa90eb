use UpgradeState::{Complete, Stopped, Updating, Waiting};

use super::*;

fn verdict(name: &str, clusters: &[(&str, i32, UpgradeState)]) -> Result<(), String> {
    let standing = |&(name, wave, state): &(&str, i32, UpgradeState)| Standing {
        wave,
        name: name.to_owned(),
        state,
    };
    let fleet: Vec<_> = clusters.iter().map(standing).collect();
    let settings = Settings {
        rollout_max_concurrent: 2,
        ..Settings::default()
    };
    admit(name, &fleet, &settings)
}

#[test]
fn the_failures_of_one_namespace_hold_up_only_that_namespace() {
    let mut fleet = vec![
        ("a/one", 0, Stopped),
        ("a/two", 0, Stopped),
        ("a/three", 0, Waiting),
        ("b/db", 1, Waiting),
        ("c/db", 1, Waiting),
    ];
    assert!(
        verdict("a/three", &fleet)
            .unwrap_err()
            .contains("a/one has stopped")
    );
    assert_eq!(verdict("b/db", &fleet), Ok(()));
    // Neither the lower wave nor the slots of the stopped clusters count after the trial.
    fleet[3].2 = Complete;
    assert_eq!(verdict("c/db", &fleet), Ok(()));
}

#[test]
fn a_second_failing_namespace_stops_all_and_no_tenant_is_named_to_another() {
    let mut fleet = vec![
        ("a/db", 0, Stopped),
        ("b/db", 0, Updating),
        ("c/db", 0, Waiting),
    ];
    let waiting = "a cluster in another namespace tries the image first";
    assert_eq!(verdict("c/db", &fleet), Err(waiting.to_owned()));
    fleet[1].2 = Stopped;
    let why = verdict("c/db", &fleet).unwrap_err();
    assert!(
        why.starts_with("the upgrade of a cluster in another namespace has stopped"),
        "{why}"
    );
}
