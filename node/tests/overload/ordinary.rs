//! Runs seeded ordinary loads against a node and against real etcd or `runzeo`, each in a cgroup of the
//! same size and with mutual TLS. Whatever the other serves, the node must serve, and no limit may act.
//!
//! There is one exception. A connection keeps memory for each call that was open at once, and how many
//! calls of a burst overlap depends on the machine. If rare bursts fill the node in this way, it may ask
//! idle connections to reconnect.

mod loads;
mod server;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use standby_testkit::{Certificates, Interface};
use tokio::time::timeout;

use self::loads::Load;
use self::server::{Program, Server};
use crate::{logs, setting, take_machine};

const LOAD_TIMEOUT: Duration = Duration::from_mins(5);

/// `scale` multiplies the numbers of clients and of values.
async fn compare(limit_mib: u64, scale: usize) -> Result<()> {
    let _machine = take_machine().await?;
    let seed = setting("OVERLOAD_SEED", 1)?;
    let mut failures = Vec::new();
    let mut compared = 0;
    for load in Load::ALL {
        let run = async |program| {
            let server = Server::start(program, load.interface(), limit_mib).await?;
            let started = Instant::now();
            let outcome = load.run(&server, scale, StdRng::seed_from_u64(seed));
            let outcome = timeout(LOAD_TIMEOUT, Box::pin(outcome)).await;
            let outcome = outcome.unwrap_or_else(|elapsed| Err(elapsed.into()));
            let peak = server.peak_mib().ok();
            eprintln!(
                "{load:?} on {program:?}: {:.1?}, a peak of {peak:?} MiB, served: {}",
                started.elapsed(),
                outcome.is_ok()
            );
            anyhow::Ok((server, outcome))
        };
        let ((node, ours), (_, theirs)) =
            tokio::try_join!(run(Program::Standby), run(Program::Original))?;
        compared += usize::from(theirs.is_ok());
        let ours = if theirs.is_ok() {
            let is_full = node.peak_mib().is_ok_and(|peak| peak > limit_mib / 4 * 3);
            let allowed = (matches!(load, Load::RareBursts) && is_full).then_some("stream_tables");
            ours.and(node.expect_no_reaction_except(allowed).await)
        } else {
            Ok(())
        };
        if let Err(error) = ours.and(node.await_empty_shares().await) {
            logs::keep("node", &node.log());
            failures.push(format!("{load:?}: {error:#}"));
        }
    }
    ensure!(failures.is_empty(), "{failures:#?}");
    ensure!(
        2 * compared > Load::ALL.len(),
        "the originals served only {compared} loads"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_serves_what_the_original_serves() -> Result<()> {
    compare(128, 1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; runs with --full"]
async fn a_node_serves_what_the_original_serves_to_many_clients() -> Result<()> {
    compare(256, 6).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "makes 100,000 TLS connections for each interface; runs with --full"]
async fn memory_levels_off_while_connections_come_and_go() -> Result<()> {
    let _machine = take_machine().await?;
    for interface in [Interface::Etcd, Interface::Zeo] {
        let node = Server::start(Program::Standby, interface, 256).await?;
        let mut peaks = Vec::new();
        for _ in 0..4 {
            loads::come_and_go(&node, 25_000).await?;
            peaks.push(node.peak_mib()?);
        }
        eprintln!("{interface:?}: peaks of {peaks:?} MiB");
        ensure!(peaks[3] <= peaks[1] + 4, "peaks of {peaks:?} MiB");
        node.await_empty_shares().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_client_with_a_foreign_certificate_cannot_flood_the_log() -> Result<()> {
    for interface in [Interface::Etcd, Interface::Zeo] {
        let mut node = Server::start(Program::Standby, interface, 128).await?;
        node.present(&*Certificates::make()?.user("stranger")?);
        let lines_before = node.log().lines().count();
        for _ in 0..50 {
            ensure!(loads::come_and_go(&node, 1).await.is_err());
        }
        let log = node.log();
        ensure!(log.contains("invalid peer certificate"), "{log}");
        ensure!(log.lines().count() < lines_before + 25, "{log}");
    }
    Ok(())
}
