//! Tests of the node's I/O layer on a simulated network with simulated time. Several nodes run real
//! drivers, logs, volumes, dialers, listeners and connections on one thread, while links are
//! partitioned, stalled and delayed, and nodes are killed and restarted.
//!
//! TCP, time, the operator and the state machine are simulated. Tasks stand in for the log and
//! apply threads and run one job at a time, so a node can be killed between any two jobs.
//!
//! Seeds are fixed and printed. They determine the delays, the host order and the faults, but not
//! the order in which `tokio::select!` polls its branches.

mod clients;
mod cluster;
mod connections;
mod crashes;
mod forwarding;
mod levels;
pub(crate) mod machine;
mod network;
mod node;
mod ordered;
mod partitions;
mod resume;

use standby_core::replica::{Replica, Start, Timing};
use standby_core::{ClusterId, Index, LogOutline, Micros, NodeId};

/// How many seeds each test with random faults runs.
const RANDOM_SEEDS: u64 = if cfg!(feature = "system-tests") { 6 } else { 1 };

/// The replica of node `a/1` of cluster `c`, on a new volume, started at time zero.
pub(crate) fn empty_replica() -> Replica {
    let start = Start {
        cluster_id: ClusterId("c".into()),
        node: NodeId::new("a", "1"),
        run: "run".into(),
        view: None,
        log: LogOutline::EMPTY,
        applied: Index(0),
        refusal: None,
        timing: Timing::default(),
    };
    Replica::new(start, Micros(0))
}
