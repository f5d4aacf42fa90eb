//! The load and checker that fault tests use, independent of the cluster's interface.

use futures::future::LocalBoxFuture;

use crate::database::Database;
use crate::error::{Result, ensure};
use standby_workload::{Load, Target};

/// Clients that write to a cluster, and a checker for the history that they record.
pub trait CheckedWorkload: Load {
    /// A number that grows with every write, as a new connection to `target` sees it.
    fn position<'a>(&'a self, target: &'a Target) -> LocalBoxFuture<'a, Result<i64>>;

    /// Prepares for a stopped server, whose kernel still acknowledges packets. Clients without a
    /// request timeout block until it resumes, so the load must continue on new ones.
    fn tolerate_stopped_server(&self) -> LocalBoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }

    /// Stops the clients and checks their history against every node. A history with violations is
    /// kept under `name`.
    fn check(self: Box<Self>, name: &str) -> LocalBoxFuture<'_, Result<Outcome>>;

    /// Like [`CheckedWorkload::check`], for a cluster that has been recreated with new Services
    /// and certificates.
    fn check_at<'a>(self: Box<Self>, db: &'a Database<'_>) -> LocalBoxFuture<'a, Result<Outcome>>;

    /// Like [`CheckedWorkload::check`], but any violation is an error.
    fn finish_clean(self: Box<Self>, name: &str) -> LocalBoxFuture<'_, Result<Outcome>> {
        let outcome = self.check(name);
        Box::pin(async { outcome.await?.expect_clean() })
    }
}

/// The result of checking a history.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The number of acknowledged writes.
    pub acknowledged: usize,
    /// The number of writes whose outcome the client never learned.
    pub in_doubt: usize,
    /// The number of reads.
    pub reads: usize,
    /// The number of events across all watches, if the interface has any.
    pub watch_events: usize,
    /// One line for the test's output.
    pub summary: String,
    /// Descriptions of the violations. Empty if the history is clean.
    pub problems: Vec<String>,
}

impl Outcome {
    /// Prints the summary, and returns the violations as an error if there are any.
    pub fn expect_clean(self) -> Result<Self> {
        eprintln!("       {}", self.summary);
        ensure(self.problems.is_empty(), || {
            format!("the history is not clean: {:?}", self.problems)
        })?;
        Ok(self)
    }
}
