//! Cuts the power of real node processes, on a file system that loses and reorders what is not
//! synced. A node must then start as the only copy, with every acknowledged write.
//!
//! A seed fixes the values, the operation counts and the losses, but not the timing of the nodes'
//! threads. `POWER_LOSS_SEED` sets the first one.

mod client;
mod cluster;
mod disk;
mod fuse;
mod mount;
mod network_file_system;
mod phases;
mod tree;
mod writer;

use anyhow::{Context as _, Result, ensure};
use standby_testkit::Interface::{self, Etcd, Zeo};

use cluster::{Cluster, NotRecovered};
use disk::{Filter, Operation};
use phases::Phase::{
    self, Checkpoint, Conversion, ManyBlobs, Pack, Recovery, Restart, Resync, Rollover, Seal,
    Standby, Writes,
};

/// Maximum number of cuts that may miss a phase in a row.
const ATTEMPTS: usize = 20;

fn first_seed() -> u64 {
    std::env::var("POWER_LOSS_SEED")
        .map_or(0, |text| text.parse().expect("POWER_LOSS_SEED is a number"))
}

/// Lands one cut in each of `phases`, on a new cluster.
async fn run(
    interface: Interface,
    seed: u64,
    phases: &[Phase],
    ignored_syncs: Option<Filter>,
) -> Result<()> {
    let mut cluster = Cluster::start(interface, seed, ignored_syncs).await?;
    for &phase in phases {
        eprintln!("{interface:?}, seed {seed}: {phase:?}");
        land_cut(&mut cluster, phase).await.with_context(|| {
            let [first, second] = [0, 1].map(|at| cluster.nodes.node(at).log_tail());
            format!("seed {seed}, {phase:?}\nnode-0:\n{first}\nnode-1:\n{second}")
        })?;
    }
    let logs = [0, 1].map(|at| cluster.nodes.node(at).log()).concat();
    eprintln!(
        "{interface:?}, seed {seed}: {} values checked, {} torn logs, {} torn journals",
        cluster.checked_values,
        logs.matches("torn tail of the log").count(),
        logs.matches("torn tail of the engine's journal").count(),
    );
    Ok(())
}

async fn land_cut(cluster: &mut Cluster, phase: Phase) -> Result<()> {
    let mut misses = 0;
    while !cluster.cut_during(phase).await? {
        misses += 1;
        ensure!(misses < ATTEMPTS, "no cut lands in the phase");
    }
    Ok(())
}

/// Lands 200 cuts, on ten clusters.
async fn run_all_phases(interface: Interface, own: Phase) -> Result<()> {
    let phases = [
        Writes, Checkpoint, own, Recovery, Rollover, Pack, Restart, Resync, Pack, Standby,
    ];
    for seed in (first_seed()..).take(10) {
        run(interface, seed, &phases.repeat(2), None).await?;
    }
    Ok(())
}

/// Asserts that a node fails to recover if the file system ignores some syncs.
async fn assert_detected(interface: Interface, phase: Phase, ignored_syncs: Filter) {
    let outcome = run(interface, first_seed(), &[phase; 50], Some(ignored_syncs)).await;
    let error = outcome.expect_err("the missing syncs have no effect");
    assert!(error.is::<NotRecovered>(), "{error:?}");
}

#[tokio::test]
async fn etcd_survives_a_few_cuts() -> Result<()> {
    run(
        Etcd,
        first_seed(),
        &[Checkpoint, Seal, Pack, Resync, Standby],
        None,
    )
    .await
}

#[tokio::test]
async fn zeo_survives_a_few_cuts() -> Result<()> {
    run(
        Zeo,
        first_seed(),
        &[Checkpoint, ManyBlobs, Pack, Resync, Standby],
        None,
    )
    .await
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn etcd_survives_200_cuts() -> Result<()> {
    run_all_phases(Etcd, Seal).await
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn zeo_survives_200_cuts() -> Result<()> {
    run_all_phases(Zeo, ManyBlobs).await
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn etcd_survives_40_cuts_in_conversions() -> Result<()> {
    for seed in (first_seed()..).take(4) {
        run(Etcd, seed, &[Writes, Conversion].repeat(10), None).await?;
    }
    Ok(())
}

#[tokio::test]
async fn etcd_survives_cuts_in_a_conversion() -> Result<()> {
    run(Etcd, first_seed(), &[Conversion; 3], None).await
}

#[tokio::test]
async fn missing_syncs_of_the_log_are_detected() {
    assert_detected(Etcd, Writes, |_, path| path.contains(".segment")).await;
}

#[tokio::test]
#[ignore = "starts seven clusters"]
async fn missing_syncs_of_the_state_and_of_directories_are_detected() {
    assert_detected(Etcd, Writes, |_, path| path.contains(".jnl")).await;
    assert_detected(Etcd, Writes, |_, path| path.contains(".records")).await;
    assert_detected(Etcd, Seal, |_, path| path.ends_with("/segments/")).await;
    assert_detected(Etcd, Rollover, |_, path| path == "/log/").await;
    assert_detected(Zeo, Writes, |_, path| path.contains(".records")).await;
    assert_detected(Zeo, Writes, |_, path| {
        path.contains("/blobs/0x") && path.ends_with('/')
    })
    .await;
    assert_detected(Zeo, ManyBlobs, |operation, _| {
        operation == Operation::SyncFileSystem
    })
    .await;
}
