//! Runs a primary and its synchronous standby on loopback until standard input closes. For load
//! generators and profilers.
//!
//! ```text
//! loopback_pair BINARY [DIRECTORY]
//! ```
//!
//! Prints `CLIENT_URL PRIMARY_PID STANDBY_PID`. The temporary volumes are created under DIRECTORY.

#![allow(clippy::print_stdout, reason = "a program that prints its result")]

use std::path::PathBuf;

use anyhow::Context as _;
use standby_testkit::LoopbackCluster;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mut args = std::env::args_os().skip(1).map(PathBuf::from);
    let binary = args.next().context("BINARY is missing")?;
    let directory = args.next();
    let cluster = LoopbackCluster::start(&binary, 2, directory.as_deref()).await?;
    let pid = |at| cluster.node(at).pid().context("the node is not running");
    println!("{} {} {}", cluster.client_url(0), pid(0)?, pid(1)?);
    // Exit at end of input, ignoring its content.
    tokio::task::spawn_blocking(|| std::io::read_to_string(std::io::stdin())).await??;
    Ok(())
}
