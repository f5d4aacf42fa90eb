use super::*;

#[test]
fn the_reason_of_an_ignored_test_selects_its_tier() {
    let report = "\nrunning 3 tests\n\
        test chart::lints ... ignored, needs Helm\n\
        test seeds::many ... ignored, takes minutes, and needs luck\n\
        test without_reason ... ignored\n\n\
        test result: ok. 0 passed; 0 failed; 3 ignored";
    assert_eq!(with_prerequisites(report), ["chart::lints"]);
}

/// Guards against a change in the test runner's output, which would silently drop such tests.
#[test]
fn the_reasons_are_read_from_a_real_binary() {
    let binary = TestBinary {
        name: "xtask/src/main.rs".to_owned(),
        executable: std::env::current_exe().unwrap(),
        package: cargo::root().join("xtask"),
        is_system_test: false,
    };
    let ignored = binary.ignored_tests().unwrap();
    let expected = "lint::tests::new_go_files_are_formatted_and_vetted".to_owned();
    assert!(ignored.with_prerequisites.contains(&expected));
    assert!(!ignored.long.contains(&expected));
}
