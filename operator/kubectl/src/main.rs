//! The `kubectl-standby` binary, which kubectl runs for `kubectl standby`.

use std::process::ExitCode;

use clap::Parser;
use rustix::fs::Mode;
use rustix::process::umask;
use standby_kubectl::cli::Arguments;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    resolve_without_modules();
    // An export holds all data, which other users of this host must not read.
    umask(umask(Mode::RWXO) | Mode::RWXO);
    ExitCode::from(standby_kubectl::run(Arguments::parse()).await)
}

/// Resolves names only from `/etc/hosts` and DNS, as a static kubectl does. A static glibc would load
/// the modules that `nsswitch.conf` names, and crashes in some, such as systemd's `myhostname`.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
fn resolve_without_modules() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
    }
    for (database, services) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: Both strings are static and end with a NUL, and no other thread runs yet.
        unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
    }
}
