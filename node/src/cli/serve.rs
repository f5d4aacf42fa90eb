//! The command `serve`, which is the default: runs a node.

use std::process::ExitCode;

use super::process;
use crate::config::Config;

/// Makes the binary's allocator keep within a memory limit, in bytes.
pub type LimitAllocator = fn(u64) -> std::io::Result<()>;

pub(super) fn run(config: &Config, limit_allocator: LimitAllocator) -> ExitCode {
    match serve(config, limit_allocator) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn serve(config: &Config, limit_allocator: LimitAllocator) -> anyhow::Result<()> {
    config.start_logging()?;
    Config::warn_of_ignored_variables();
    process::prepare();
    config.memory_limit.map_or(Ok(()), limit_allocator)?;
    crate::run::run(config, None)
}
