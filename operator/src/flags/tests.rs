use super::*;
use clap::CommandFactory;

#[test]
fn flags_are_consistent() {
    Flags::command().debug_assert();
}

#[test]
fn default_lease_times_are_valid() {
    let flags = Flags::parse_from(["op", "--node-image", "i", "--identity", "a"]);
    assert_eq!(flags.lease_times(), LeaseTimes::default());
    assert_eq!(flags.lease_times().check(), Ok(()));
}

#[test]
fn namespaces_are_split_and_empty_ones_dropped() {
    let text = [
        "op",
        "--node-image",
        "i",
        "--identity",
        "a",
        "--watch-namespaces",
        "a, b,",
    ];
    assert_eq!(Flags::parse_from(text).namespaces(), ["a", "b"]);
}
