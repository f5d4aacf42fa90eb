//! The process-wide settings that every command needs.

use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::signal::unix::{SignalKind, signal};

use crate::limits::MACOS_OPEN_FILES_MAX;

/// Sets the panic hook and the open file limit, and disables huge pages.
pub(super) fn prepare() {
    abort_on_panic();
    disable_huge_pages();
    raise_file_limit();
}

/// Aborts the process when any thread panics, so that a partly working node cannot appear healthy.
fn abort_on_panic() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        tracing::error!(%panic, "aborting after a panic");
        if !standby_stderr::is_blocked() {
            default_hook(panic);
        }
        std::process::abort();
    }));
}

/// With transparent huge pages at `always`, each of the allocator's arenas would take 4 MiB that no
/// budget counts.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::disable_transparent_huge_pages(true) {
        tracing::warn!(%error, "cannot disable transparent huge pages");
    }
}

/// Raises the open file limit to its maximum. Client connections and storage files share this
/// limit, many systems default to a low one, and failing to open a log segment is fatal.
pub(crate) fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    let raised = limit.current.map(|files| files.max(MACOS_OPEN_FILES_MAX));
    limit.current = limit.maximum.or(raised);
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
}

/// Resolves on SIGTERM or SIGINT, for which PID 1 in a container has no default handlers.
pub(crate) fn termination() -> std::io::Result<impl Future<Output = ()> + Send + 'static> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}
