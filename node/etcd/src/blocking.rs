//! Runs slow or disk-bound work without blocking the async runtime. Not for single-key reads, which
//! cost less than handing off the worker's tasks.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs `work` while another thread takes over this worker's tasks.
pub(crate) fn run_blocking<T>(work: impl FnOnce() -> T) -> T {
    let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
    match flavor {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        // Single-threaded runtime, or no runtime.
        _ => work(),
    }
}

#[cfg(test)]
mod tests;
