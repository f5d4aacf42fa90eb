//! Runs each leadership term on a fresh runtime. On losing leadership for good the runtime is
//! dropped, which stops all of the leader's tasks and the node streams they own, and the process
//! rejoins the election.
//!
//! Exiting would have the same effect, but a rolling restart of the API servers would then put the
//! pod into a crash loop backoff of up to five minutes.

use std::num::NonZero;
use std::time::Instant;

use anyhow::ensure;
use tokio::runtime::{Builder, Runtime};
use tracing::warn;

use crate::limits::{SHUTDOWN_MS, WORKERS_MAX, ms};

/// How a term ended.
#[derive(Debug, PartialEq, Eq)]
pub enum TermEnd {
    /// A shutdown was requested.
    Shutdown,
    /// Leadership was lost.
    LeadershipLost,
}

/// Runs one term after another until shutdown or until a term fails.
pub fn run_terms<F>(mut term: impl FnMut() -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<TermEnd>>,
{
    loop {
        let runtime = runtime()?;
        let result = runtime.block_on(term());
        let started = Instant::now();
        // Cancels every task at its next await point and closes its connections.
        runtime.shutdown_timeout(ms(SHUTDOWN_MS));
        if result? == TermEnd::Shutdown {
            return Ok(());
        }
        let stopped = started.elapsed() < ms(SHUTDOWN_MS);
        ensure!(
            stopped,
            "leadership was lost, but some of the leader's tasks did not stop"
        );
        warn!("leadership was lost; rejoining the election");
    }
}

fn runtime() -> std::io::Result<Runtime> {
    let cpus = std::thread::available_parallelism().map_or(1, NonZero::get);
    Builder::new_multi_thread()
        .worker_threads(cpus.min(WORKERS_MAX))
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests;
