use super::*;

#[test]
fn the_upgrade_tests_name_the_released_commit() {
    let source = std::fs::read_to_string(crate::cargo::root().join(RELEASED)).unwrap();
    let commit = commit_in(&source).unwrap();
    assert!(u128::from_str_radix(commit, 16).is_ok(), "{commit}");
}

#[test]
#[ignore = "needs git"]
fn only_files_that_are_known_to_be_released_are_unchanged() {
    let root = tempfile::tempdir().unwrap();
    let git = |line: &str| {
        let mut git = Command::new("git");
        crate::cargo::output(git.current_dir(&root).args(line.split(' '))).unwrap()
    };
    let write = |path: &str, text: &str| {
        let path = root.path().join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    };
    let is_same = |path: &str| is_unchanged(root.path(), Path::new(path));
    for path in ["same/a.go", "edited/below/a.go", "extended/a.go"] {
        write(path, "old\n");
    }
    write("same/go.mod", "module same\n\ngo 1.26.0\n");
    git("init --quiet");
    git("add .");
    git("-c user.name=a -c user.email=a@example.org commit --quiet --no-gpg-sign -m release");
    let release = |commit: &str| write(RELEASED, &format!("const COMMIT: &str = {commit:?};"));
    release("322b914f");
    assert!(!is_same("same"), "the clone lacks that commit");

    release(&git("rev-parse HEAD"));
    write("same/go.mod", "module same\n\ngo 1.27.0\n");
    write("edited/below/a.go", "new\n");
    write("extended/b.go", "");
    assert!(is_same("same"));
    assert!(!is_same("edited") && !is_same("extended"));
}
