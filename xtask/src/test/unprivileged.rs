//! Runs the tests of a plain `cargo test` as an ordinary user, although the default tier needs root.
//! A test that needs root, or a program from the cache, then fails until it is marked as such.

use std::path::Path;
use std::process::Command;
use std::sync::LazyLock;

use crate::cargo;

/// The user `nobody`, who may also read the clone and the build output wherever they are.
const SETPRIV_OPTIONS: [&str; 5] = [
    "--reuid=65534",
    "--regid=65534",
    "--clear-groups",
    "--inh-caps=+dac_read_search",
    "--ambient-caps=+dac_read_search",
];

/// False for an ordinary user, and for root in a user namespace.
static CAN_CHANGE_USER: LazyLock<bool> = LazyLock::new(|| {
    let mut probe = Command::new("setpriv");
    let output = probe.args(SETPRIV_OPTIONS).arg("true").output();
    output.is_ok_and(|output| output.status.success())
});

/// A command for `program` without a home directory, and so without the caches of Go, Python and Helm.
pub fn command(program: &Path) -> Command {
    let mut command = if *CAN_CHANGE_USER {
        let mut setpriv = cargo::tool("setpriv");
        setpriv.args(SETPRIV_OPTIONS).arg(program);
        setpriv
    } else {
        cargo::tool(program)
    };
    command
        .env("HOME", "/nonexistent")
        .env_remove("XDG_CACHE_HOME");
    command
}

#[cfg(all(test, target_os = "linux"))]
mod tests;
