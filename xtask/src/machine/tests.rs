use super::is_recent;

#[test]
fn an_old_or_unparsable_go_version_is_rejected() {
    assert!(is_recent("go1.26.8"));
    assert!(is_recent("go1.27"));
    assert!(is_recent("go2.0"));
    assert!(!is_recent("go1.25.9"));
    assert!(!is_recent("devel"));
}
