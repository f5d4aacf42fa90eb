const GO_MOD: (&str, &str) = ("e2e/go/pause/go.mod", "module pause\n\ngo 1.27\n");
const GO_SELF_ASSIGNMENT: &str = "package main\n\nfunc f(x int) {\n\tx = x\n}\n";

fn lint(files: &[(&str, &str)]) -> Result<(), String> {
    let root = tempfile::tempdir().unwrap();
    for (path, text) in files {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    super::run(root.path(), false).map_err(|error| format!("{error:#}"))
}

#[test]
#[ignore = "needs Go"]
fn new_go_files_are_formatted_and_vetted() {
    let error = lint(&[GO_MOD, ("e2e/go/pause/new.go", "package   main\n")]).unwrap_err();
    assert!(error.contains("gofmt -w"), "{error}");

    let error = lint(&[GO_MOD, ("e2e/go/pause/new.go", GO_SELF_ASSIGNMENT)]).unwrap_err();
    assert!(error.contains("self-assignment"), "{error}");
}

#[test]
#[ignore = "needs Go"]
fn exempt_go_files_are_not_linted_next_to_new_ones() {
    let old = ("e2e/go/pause/main.go", GO_SELF_ASSIGNMENT);
    let new = ("e2e/go/pause/new.go", "package main\n");
    assert_eq!(lint(&[GO_MOD, old, new]), Ok(()));
    // In another directory, the finding comes from Go's cache and has the first one's path.
    assert_eq!(lint(&[GO_MOD, old, new]), Ok(()));
}

#[test]
#[ignore = "needs Python"]
fn python_is_linted_everywhere_and_type_checked_outside_tests() {
    let untyped = "def f(x):\n    return x\n";
    let typed = "def f(x: int) -> int:\n    return x\n";
    assert_eq!(lint(&[("tests/a.py", untyped), ("b.py", typed)]), Ok(()));

    let error = lint(&[("a.py", untyped)]).unwrap_err();
    assert!(error.contains("no-untyped-def"), "{error}");

    let error = lint(&[("tests/a.py", "import os\n")]).unwrap_err();
    assert!(error.contains("F401"), "{error}");
}

#[test]
#[ignore = "needs Python"]
fn python_modules_may_share_a_name_and_import_packages_without_stubs() {
    let script = "import ZODB\n\nprint(ZODB)\n";
    assert_eq!(
        lint(&[("a/main.py", script), ("b/main.py", script)]),
        Ok(())
    );
}
