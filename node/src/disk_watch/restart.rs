//! Recovers a node whose disk filled up in the middle of a write to the state.
//!
//! Only a start can reopen the engine and replay the log onto it, and a start needs space. So the
//! failed write blocks, like one on a hung disk, while the node serves reads and reports the full
//! disk. Once there is space, the process executes itself again, which to the data and to the other
//! nodes is a crash and a restart. The wait has no timeout, because a restart without space would
//! only end the reads and the reports. A termination signal ends it.
//!
//! The state here is static because a restart concerns the whole process.

use std::error::Error;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use std::{env, iter};

use parking_lot::Mutex;
use standby_store::disk::DiskSpace;
use standby_store::engine::{EngineError, EngineErrorKind, FjallEngine};

use super::{is_disk_full, is_short};
use crate::limits::{APPLY_MIN_FREE_BYTES, DISK_CHECK_MS, DISK_RESTART_PAUSE_MS};
use crate::replication::exit_fatally;

/// Whether the process is a node that is not terminating. Other commands fail instead.
static ALLOWED: AtomicBool = AtomicBool::new(false);
/// Whether a [`Monitor`] runs. Until then, startup itself waits for space.
static MONITORED: AtomicBool = AtomicBool::new(false);
/// Whether the disk has been full, which the engine may notice much later.
static WAS_FULL: AtomicBool = AtomicBool::new(false);
/// Whether a write has failed on the full disk, and waits for the restart.
static REQUESTED: AtomicBool = AtomicBool::new(false);
static ENGINE: Mutex<Option<Weak<dyn AsRef<FjallEngine> + Send + Sync>>> = Mutex::new(None);

/// Sets whether the process may restart itself.
pub(crate) fn allow(allowed: bool) {
    ALLOWED.store(allowed, SeqCst);
}

/// Registers the state's engine with the [`Monitor`], so that a failure is noticed without a further write.
pub(crate) fn watch(engine: &Arc<impl AsRef<FjallEngine> + Send + Sync + 'static>) {
    *ENGINE.lock() = Some(Arc::downgrade(engine) as _);
}

/// Requests a restart if a full disk caused `error`, and returns whether it did.
pub(crate) fn request(error: &(dyn Error + 'static)) -> bool {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    let is_poisoned = causes.any(|cause| {
        cause.downcast_ref().map(EngineError::kind) == Some(EngineErrorKind::Poisoned)
    });
    let applies = ALLOWED.load(SeqCst)
        && MONITORED.load(SeqCst)
        && (is_disk_full(error) || (is_poisoned && WAS_FULL.load(SeqCst)));
    if applies && !REQUESTED.swap(true, SeqCst) {
        tracing::error!(%error, "the disk filled up during a write; the node restarts once there is space");
    }
    applies
}

/// Blocks until the restart if a full disk caused `error`. Otherwise the caller handles the error.
pub(crate) fn await_if_disk_full(error: &(dyn Error + 'static)) {
    while request(error) {
        std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
    }
}

/// How long to wait before restarting a failed state; `None` if a start would lack space.
/// `unused_bytes` are in files that a start removes, such as the output of the failed merge.
pub(super) fn delay(space: &DiskSpace, unused_bytes: u64, was_full: bool) -> Option<Duration> {
    if was_full && !is_short(space) {
        return Some(Duration::ZERO);
    }
    // The write may fail again, because this disk is still nearly full or another file system is the full
    // one. The pause keeps the node from restarting in a tight loop.
    let fits = space.free_bytes.saturating_add(unused_bytes) >= APPLY_MIN_FREE_BYTES;
    (fits && !space.inodes.are_exhausted()).then_some(Duration::from_millis(DISK_RESTART_PAUSE_MS))
}

/// Performs the restart, on the thread that polls the disk.
pub(super) struct Monitor {
    was_short: bool,
    /// Since when the state has needed a restart and the disk has had enough space for one.
    ready_since: Option<Instant>,
}

impl Monitor {
    pub(super) fn start() -> Self {
        MONITORED.store(true, SeqCst);
        Self {
            was_short: false,
            ready_since: None,
        }
    }

    pub(super) fn poll(&mut self, space: &DiskSpace) {
        let is_short = is_short(space);
        // The engine may have failed since the last poll, even if the space has been freed meanwhile.
        let is_suspect = self.was_short || is_short;
        self.was_short = is_short;
        if !ALLOWED.load(SeqCst) || !(is_suspect || REQUESTED.load(SeqCst)) {
            return;
        }
        if is_short {
            WAS_FULL.store(true, SeqCst);
        }
        let was_full = WAS_FULL.load(SeqCst);
        let Some(engine) = ENGINE.lock().as_ref().and_then(Weak::upgrade) else {
            return;
        };
        let engine: &FjallEngine = (*engine).as_ref();
        // The engine is asked last, because asking on a completely full disk could poison it.
        let due = delay(space, engine.unused_bytes(), was_full)
            .filter(|_| REQUESTED.load(SeqCst) || engine.is_poisoned());
        let Some(delay) = due else {
            self.ready_since = None;
            return;
        };
        if self.ready_since.get_or_insert_with(Instant::now).elapsed() >= delay {
            restart();
        }
    }
}

fn restart() -> ! {
    tracing::warn!("restarting to recover from a write that failed on the full disk");
    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = match env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).exec(),
        Err(error) => error,
    };
    exit_fatally("restarting after a full disk", &error.to_string())
}
