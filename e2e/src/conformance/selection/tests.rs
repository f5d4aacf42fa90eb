use super::*;

fn plan(yaml: &str) -> Result<Vec<Test>> {
    let selection: Selection = serde_yaml::from_str(yaml)?;
    selection.plan(vec![Test::new("e2e", "TestA"), Test::new("e2e", "TestB")])
}

#[test]
fn a_test_that_is_not_listed_runs() {
    let tests = plan("notApplicable: [{reason: raft, tests: [e2e/TestA]}]").expect("valid");
    assert_eq!(tests[0].plan, Plan::NotApplicable("raft".to_owned()));
    assert_eq!(tests[1].plan, Plan::Run);
}

#[test]
fn the_quick_subset_can_name_one_subtest() {
    let mut tests = plan("quick: [e2e/TestA/NoTLS, e2e/TestB]").expect("valid");
    assert!(
        tests
            .iter()
            .all(|test| test.quick && test.plan == Plan::Run)
    );
    tests.iter_mut().for_each(Test::keep_quick_case);
    assert_eq!(tests[0].cases(), ["NoTLS"]);
    assert_eq!(tests[1].plan, Plan::Run);
}

#[test]
fn unknown_and_repeated_names_are_rejected() {
    let error = |yaml| plan(yaml).expect_err("invalid").to_string();
    assert!(error("quick: [common/TestA]").ends_with("common/TestA matches no test"));
    let twice = "exceptions: [{reason: logs, tests: [e2e/TestA, e2e/TestA]}]";
    assert!(error(twice).ends_with("e2e/TestA is listed twice"));
}

#[test]
fn the_manual_lists_every_exception() {
    let page = repository().join("docs/reference/etcd-compatibility.md");
    let page = std::fs::read_to_string(page).expect("the page exists");
    let selection = Selection::read().expect("the selection is valid");
    for test in selection.exceptions.iter().flat_map(|group| &group.tests) {
        assert!(page.contains(&format!("`{test}`")), "{test} is missing");
    }
}
