//! The published suites of ZEO and ZODB, as `cargo xtask conformance zeo` runs them.

use crate::support::run_with_node;

#[test]
fn quick_subset_passes() {
    run_with_node("conformance", &["--quick"]);
}

#[test]
#[ignore = "takes minutes; runs with --full"]
fn published_suites_pass() {
    run_with_node("conformance", &[]);
}
