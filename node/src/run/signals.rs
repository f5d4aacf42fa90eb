//! Termination signals. As PID 1 in a container, the process has no default handlers: an unhandled
//! SIGTERM is ignored until the kubelet kills the process 30 seconds later.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::cli::process::termination;
use crate::disk_watch::restart;

/// Watches for SIGTERM and SIGINT.
pub(super) struct Signals {
    requested: CancellationToken,
    /// Whether the node is serving, and so needs a graceful shutdown.
    serves: Arc<AtomicBool>,
}

impl Signals {
    /// Installs the handlers on `runtime`, because startup can block the main thread for minutes.
    /// Until the node serves, a signal exits immediately, which is safe at any point of startup.
    pub(super) fn watch(runtime: &Handle) -> io::Result<Self> {
        let _entered = runtime.enter();
        let terminated = termination()?;
        // logrotate sends SIGUSR2, which must not kill a node that is starting or has no log file. The
        // handler stays installed without its stream.
        drop(signal(SignalKind::user_defined2())?);
        let requested = CancellationToken::new();
        let serves = Arc::new(AtomicBool::new(false));
        let request = requested.clone();
        let serving = Arc::clone(&serves);
        restart::allow(true);
        runtime.spawn(async move {
            terminated.await;
            // A restarted process would not know of the signal, and would keep running.
            restart::allow(false);
            if !serving.load(Ordering::SeqCst) {
                tracing::info!("termination requested during startup");
                std::process::exit(0);
            }
            request.cancel();
        });
        Ok(Self { requested, serves })
    }

    /// Installs no handlers; `requested` takes the place of a signal.
    pub(super) fn from_token(requested: CancellationToken) -> Self {
        Self {
            requested,
            serves: Arc::default(),
        }
    }

    /// Switches to graceful shutdown. The returned token is canceled on a signal.
    pub(super) fn graceful(self) -> CancellationToken {
        self.serves.store(true, Ordering::SeqCst);
        self.requested
    }
}
