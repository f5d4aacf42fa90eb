//! The storage node's process.

mod allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    standby_node::cli::run(allocator::purge_near)
}
