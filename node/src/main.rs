//! The storage node's process.

#[cfg(feature = "jemalloc")]
mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(feature = "jemalloc")]
    let limit_allocator = allocator::purge_near;
    #[cfg(not(feature = "jemalloc"))]
    let limit_allocator = |_| Ok(());
    standby_node::cli::run(limit_allocator)
}
