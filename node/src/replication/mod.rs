//! Runs the replica on three threads: the driver, the log writer and the applier. They execute its
//! outputs against the disk, the sockets and the state machine, and feed the completions back.

mod admission;
mod apply;
mod capabilities;
mod clock;
mod driver;
mod feed_shared;
mod handle;
mod jobs;
mod log_thread;
pub mod memory;
mod messages;
mod ordered;
mod pending;
mod proposals;
mod scrub_shared;
mod shared;
mod spin_wait;
mod tail;
mod writer;

#[cfg(test)]
pub(crate) use apply::Snapshots;
pub use apply::{ApplyJob, ApplyThread, SnapshotRequest};
pub use capabilities::{Capabilities, UnsupportedLevel};
pub use clock::{Clock, unix_ms};
pub use driver::{Driver, DriverParts};
pub use feed_shared::{FeedShared, Registration, SubscriberInfo, Superseded};
pub use handle::NodeReplication;
pub use jobs::{Closed, Jobs, jobs};
pub(crate) use log_thread::bytes_of as log_thread_bytes;
pub use log_thread::{LogJob, LogThread};
pub use messages::{Command, Cursor, Notification, PeerLink};
pub use proposals::{Proposal, Proposals};
pub use scrub_shared::ScrubShared;
pub use shared::{LogBacklog, LogSpace, Rebuildable, Shared};
pub use tail::{Tail, TailFrames};
#[cfg(test)]
pub(crate) use writer::NodeWriter;

/// The prefix of the panic message that stands in for a process exit in tests.
#[cfg(test)]
pub(crate) const FATAL_EXIT: &str = "fatal error, exiting";

/// Exits the process immediately, because the state of the disk is unknown after the operation `what`
/// has failed. The next start recovers from the log.
///
/// # Panics
/// In tests, where many nodes share one process, it panics instead of exiting.
pub fn exit_fatally(what: &'static str, error: &str) -> ! {
    tracing::error!(what, %error, "fatal error, exiting");
    #[cfg(test)]
    panic!("{FATAL_EXIT}: {what}: {error}");
    #[cfg(not(test))]
    std::process::exit(1);
}

/// Exits because the operation `what` failed, logging `error` with its chain of causes.
pub(crate) fn fatal(what: &'static str, error: &dyn std::error::Error) -> ! {
    let causes = std::iter::successors(Some(error), |error| error.source());
    let causes: Vec<_> = causes.map(ToString::to_string).collect();
    exit_fatally(what, &causes.join(": "))
}
