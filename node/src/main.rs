//! The storage node's process.

mod allocator;

use std::process::ExitCode;

use standby_node::{backup, config::Config, logging, relay, run, transfer};

fn main() -> ExitCode {
    if let Some(command) = transfer::Command::from_process() {
        abort_on_panic();
        raise_file_limit();
        return command.run();
    }
    if let Some(command) = backup::Command::from_process() {
        abort_on_panic();
        raise_file_limit();
        return command.run();
    }
    if let Some(command) = relay::Command::from_process() {
        abort_on_panic();
        raise_file_limit();
        return command.run();
    }
    let config = Config::from_process();
    match start(&config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

fn start(config: &Config) -> anyhow::Result<()> {
    logging::start(config)?;
    Config::warn_of_ignored_variables();
    abort_on_panic();
    raise_file_limit();
    config.memory_limit.map_or(Ok(()), allocator::purge_near)?;
    rustls::crypto::ring::default_provider()
        .install_default()
        .map_err(|_| anyhow::anyhow!("a TLS provider is already installed"))?;
    run::run(config)
}

/// Aborts the process when any thread panics, so that a partly working node cannot appear healthy.
fn abort_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tracing::error!(%panic, "aborting after a panic");
        default_hook(panic);
        std::process::abort();
    }));
}

/// Raises the open file limit to its maximum. Client connections and storage files share this
/// limit, many systems default to a low one, and failing to open a log segment is fatal.
fn raise_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
}
