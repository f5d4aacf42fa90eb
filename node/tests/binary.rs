//! The node's only integration test in the quick tier. Cargo builds a package's binary only for such
//! a test, and the tests of the local demo need it.

use std::process::Command;

#[test]
fn the_binary_prints_its_version() -> std::io::Result<()> {
    let mut node = Command::new(env!("CARGO_BIN_EXE_standby-node"));
    let output = node.arg("--version").output()?;
    let expected = concat!("standby-node ", env!("CARGO_PKG_VERSION"), "\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
    Ok(())
}
