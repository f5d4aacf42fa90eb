use super::is_set_by_cargo;

#[test]
fn user_settings_are_passed_to_cargo() {
    for name in ["CARGO", "CARGO_MANIFEST_DIR", "CARGO_PKG_VERSION_MAJOR"] {
        assert!(is_set_by_cargo(name), "{name}");
    }
    for name in [
        "CARGO_HOME",
        "CARGO_TARGET_DIR",
        "CARGO_NET_OFFLINE",
        "PATH",
    ] {
        assert!(!is_set_by_cargo(name), "{name}");
    }
}
