//! A node on a mount that the kernel lists as a network file system.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::mount::Mount;

const VARIABLE: &str = "STANDBY_ALLOW_NETWORK_FILE_SYSTEM";
const STARTED: &str = "node started";

/// Returns what the command logs until it exits or serves.
fn run(mount: &Mount, arguments: &[&str], is_allowed: bool) -> Result<String> {
    let mut node = Command::new(env!("CARGO_BIN_EXE_standby-node"))
        .args(arguments)
        .arg("--data-dir")
        .arg(mount.volume().join("data"))
        .envs(is_allowed.then_some((VARIABLE, "true")))
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(node.stderr.take().context("no pipe")?);
    let mut log = String::new();
    while lines.read_line(&mut log)? > 0 && !log.contains(STARTED) {}
    node.kill()?;
    node.wait()?;
    Ok(log)
}

#[test]
fn data_is_created_there_only_on_request_and_always_opens() -> Result<()> {
    let mount = Mount::of_type("glusterfs")?;
    let serve = [
        "--standalone",
        "--client-listen=127.0.0.1:0",
        "--log-segment-bytes=4Mi",
    ];
    for command in [&serve[..], &["restore", "--etcd-snapshot=etcd.db"]] {
        let log = run(&mount, command, false)?;
        assert!(log.contains(VARIABLE) && !log.contains(STARTED), "{log}");
    }
    for is_allowed in [true, false] {
        let log = run(&mount, &serve, is_allowed)?;
        assert!(log.contains(STARTED), "{log}");
        assert_eq!(log.contains("(glusterfs)"), !is_allowed, "{log}");
    }
    Ok(())
}
