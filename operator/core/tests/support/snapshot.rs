//! Snapshot assertions. Run the tests with `INSTA_UPDATE=always` to accept changes.

/// Compares `text` with `tests/snapshots/<directory>/<name>.snap`.
pub fn assert_snapshot(directory: &str, name: &str, text: &str) {
    insta::with_settings!({
        snapshot_path => format!("../snapshots/{directory}"),
        prepend_module_to_snapshot => false,
        omit_expression => true,
    }, {
        insta::assert_snapshot!(name, text);
    });
}
