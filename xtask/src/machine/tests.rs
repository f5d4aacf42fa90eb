use super::is_recent;

#[test]
fn an_old_or_unparsable_go_version_is_rejected() {
    assert!(is_recent("go1.27.5"));
    assert!(is_recent("go1.28"));
    assert!(is_recent("go2.0"));
    assert!(!is_recent("go1.26.8"));
    assert!(!is_recent("devel"));
}

#[cfg(target_os = "linux")]
#[test]
#[ignore = "needs the static C library"]
fn a_missing_static_c_library_is_named() {
    use super::{Command, link_static_program};

    link_static_program(&mut Command::new("cc")).unwrap();
    let without_library =
        link_static_program(Command::new("cc").args(["-nodefaultlibs", "-lmissing"]));
    let error = without_library.unwrap_err().to_string();
    assert!(
        error.contains("glibc-static") && error.contains("-lmissing"),
        "{error}"
    );
}
