use super::{INSTALLED, PYTHON_VERSION, Venv, check_pinned, python};

#[test]
fn requirements_must_be_pinned() {
    check_pinned("# comment\n\nZEO==6.2  # why\n").unwrap();
    for unpinned in ["ZEO", "ZEO>=6", "ZEO # ==6.2", "ZEO; os_name == 'posix'"] {
        let error = check_pinned(unpinned).unwrap_err().to_string();
        assert!(error.contains("must be pinned"), "{error}");
    }
}

#[test]
#[ignore = "needs Python"]
fn concurrent_callers_share_one_installation() {
    let cache = tempfile::tempdir().unwrap();
    let python = python(PYTHON_VERSION).unwrap();
    let get = || {
        let venv = Venv::get_in(cache.path(), &python, "empty", "# nothing\n").unwrap();
        let marker = std::fs::metadata(venv.directory.join(INSTALLED)).unwrap();
        (marker.modified().unwrap(), venv)
    };
    let (first, second) = std::thread::scope(|scope| {
        let other = scope.spawn(get);
        (get(), other.join().unwrap())
    });
    assert_eq!(first.0, second.0);
    let in_venv = "import sys; assert sys.prefix != sys.base_prefix";
    let status = first.1.python().args(["-c", in_venv]).status().unwrap();
    assert!(status.success());
}

#[test]
#[ignore = "needs Python"]
fn an_environment_has_the_version_that_the_repository_names() {
    let venv = Venv::get("empty", "# nothing\n").unwrap();
    let version = venv.python().arg("--version").output().unwrap().stdout;
    let expected = format!("Python {PYTHON_VERSION}.");
    assert!(version.starts_with(expected.as_bytes()));
}
