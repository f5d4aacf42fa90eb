use super::*;
use crate::conformance::selection::Plan;

fn passes(test: &Test, output: &str) -> bool {
    evaluate(test, true, output) == Outcome::Passed
}

#[test]
fn a_test_passes_only_if_it_ran() {
    let test = Test::new("e2e", "TestA");
    assert!(passes(&test, "--- PASS: TestA (0.1s)\nPASS"));
    assert!(!passes(&test, "--- SKIP: TestA (0.0s)\nPASS"));
    assert!(!passes(&test, "testing: warning: no tests to run\nPASS"));
    let skipped = "--- PASS: TestA (0.1s)\n    --- SKIP: TestA/x (0.0s)\n";
    assert!(!passes(&test, skipped));
}

#[test]
fn a_failing_exit_code_overrides_the_report() {
    let outcome = evaluate(&Test::new("e2e", "TestA"), false, "--- PASS: TestA (0.1s)");
    assert_ne!(outcome, Outcome::Passed);
}

#[test]
fn every_selected_case_must_pass() {
    let mut test = Test::new("common", "TestA");
    test.plan = Plan::RunCases {
        cases: vec!["x".to_owned(), "y".to_owned()],
        reason: String::new(),
    };
    assert_eq!(pattern(&test), "^TestA$/^(x|y)$");
    let only_x = "--- PASS: TestA (0.1s)\n    --- PASS: TestA/x (0.1s)\n";
    assert!(!passes(&test, only_x));
    let both = format!("{only_x}    --- PASS: TestA/y/z (0.1s)");
    assert!(passes(&test, &both));
}
