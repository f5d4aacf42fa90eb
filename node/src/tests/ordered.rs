//! Ordered writes through view changes and faults.

use bytes::Bytes;
use futures::FutureExt as _;
use standby_core::replica::Input;
use standby_interface::{ReplicationError, ReplicationFuture, Writer as _};

use super::cluster::{Cluster, HEALED_MS};
use crate::replication::{Command, NodeWriter};

fn open(cluster: &Cluster, at: usize) -> Result<NodeWriter, ReplicationError> {
    let live = cluster.live(at).expect("the node is running");
    NodeWriter::open(&live.shared, &live.driver)
}

fn numbered(number: usize) -> Bytes {
    number.to_string().into()
}

/// Asserts that the node holds the commands from 0 on without a gap, and returns their number.
fn prefix_len(cluster: &Cluster, at: usize) -> usize {
    let commands = cluster.store(at).lock().now.commands.clone();
    for (number, (_, command)) in commands.iter().enumerate() {
        assert_eq!(*command, numbered(number));
    }
    commands.len()
}

fn finish(
    cluster: &mut Cluster,
    mut future: ReplicationFuture<'_, ()>,
) -> Result<(), ReplicationError> {
    for _ in 0..HEALED_MS {
        if let Some(result) = future.as_mut().now_or_never() {
            return result;
        }
        cluster.step();
    }
    panic!("the future did not resolve");
}

#[test]
fn writer_survives_a_long_stall_and_the_replacement_of_the_standby() {
    let mut cluster = Cluster::of_three(600, 5);
    let writer = open(&cluster, 0).expect("the primary opens a writer");
    assert_eq!(open(&cluster, 1).err(), Some(ReplicationError::NotPrimary));
    for number in 0..100 {
        if number == 50 {
            cluster.kill(1);
        }
        writer.submit(numbered(number)).expect("the writer is open");
        cluster.step();
    }
    let mut flush = writer.flush();
    // Longer than the timeout of a proposal.
    cluster.pass(8_000);
    assert_eq!(flush.as_mut().now_or_never(), None, "not committed (V1)");
    cluster.promote(0, &[0, 2]);
    cluster.pair(0, 2);
    writer.submit(numbered(100)).expect("the writer is open");
    assert_eq!(finish(&mut cluster, flush), Ok(()));
    assert!(prefix_len(&cluster, 0) >= 100);
    assert_eq!(finish(&mut cluster, writer.flush()), Ok(()));
    assert_eq!(prefix_len(&cluster, 0), 101);
    cluster.start(1);
    cluster.check(0);
}

#[test]
fn commands_submitted_before_a_step_down_reach_the_standby() {
    let mut cluster = Cluster::of_three(601, 5);
    let primary = cluster.live(0).expect("the node is running");
    let writer = open(&cluster, 0).expect("the primary opens a writer");
    // With the disk hung, most commands are still queued at the step-down.
    cluster.set_hanging(0, true);
    for number in 0..50 {
        writer.submit(numbered(number)).expect("the writer is open");
        cluster.step();
    }
    let step_down = Input::StepDown(primary.role.borrow().epoch);
    assert!(primary.driver.send(Command::Input(step_down)).is_ok());
    cluster.step();
    assert_eq!(writer.closed().now_or_never(), Some(()));
    assert_eq!(
        writer.submit(numbered(50)),
        Err(ReplicationError::NotPrimary)
    );
    assert_eq!(open(&cluster, 0).err(), Some(ReplicationError::NotPrimary));
    cluster.set_hanging(0, false);
    cluster.until("a drained primary", HEALED_MS, |now| {
        now.status(0).is_some_and(|status| status.drained)
    });
    cluster.promote(1, &[0, 1, 2]);
    cluster.pair(1, 0);
    let next = open(&cluster, 1).expect("the new primary opens a writer");
    assert_eq!(finish(&mut cluster, next.flush()), Ok(()));
    assert_eq!(prefix_len(&cluster, 1), 50);
    cluster.check(1);
}

#[test]
fn replaced_primary_leaves_a_prefix_and_fails_its_flush() {
    let mut cluster = Cluster::of_three(602, 5);
    let writer = open(&cluster, 0).expect("the primary opens a writer");
    for number in 0..100 {
        if number == 50 {
            cluster.partition(0, 1);
        }
        writer.submit(numbered(number)).expect("the writer is open");
        cluster.step();
    }
    let flush = writer.flush();
    cluster.promote(1, &[0, 1, 2]);
    cluster.heal(0, 1);
    cluster.pair(1, 0);
    // The new primary's entries take the indexes that the flush waits for.
    let kept = prefix_len(&cluster, 1);
    assert!((1..=50).contains(&kept), "{kept}");
    cluster.write_all(1, 120);
    cluster.pass(200);
    assert_eq!(finish(&mut cluster, flush), Err(ReplicationError::RoleLost));
    cluster.promote(0, &[0, 1, 2]);
    cluster.pair(0, 1);
    let stale = writer.submit(numbered(100));
    assert_eq!(stale, Err(ReplicationError::NotPrimary), "primary again");
    cluster.check(0);
}
