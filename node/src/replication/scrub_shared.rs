//! What the scrub thread shares with the rest of the node.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use prometheus::IntCounter;
use standby_control::v1;

/// The scrub's inputs and results. No lock is held during I/O.
#[derive(Debug, Default)]
pub struct ScrubShared {
    /// A configuration that the scrub thread has not taken yet.
    config: Mutex<Option<v1::ScrubConfig>>,
    configured: Condvar,
    /// The node is receiving a snapshot.
    pub restoring: AtomicBool,
    /// Each outgoing snapshot holds a clone.
    pub sending: Arc<()>,
    /// A read has met damage, and the node kept running.
    pub read_failed: AtomicBool,
    /// The state has a loss that has not been reported to any scrub since the process started.
    pub has_new_loss: AtomicBool,
    /// The latest report.
    pub report: Mutex<v1::ScrubReport>,
    /// The work of this run.
    pub counters: ScrubCounters,
}

/// The scrub's Prometheus counters.
#[derive(Debug)]
pub struct ScrubCounters {
    /// The bytes read.
    pub verified_bytes: IntCounter,
    /// The passes finished.
    pub passes: IntCounter,
}

impl Default for ScrubCounters {
    fn default() -> Self {
        let counter = |name, help| IntCounter::new(name, help).expect("the name is valid");
        Self {
            verified_bytes: counter(
                "standby_node_scrub_verified_bytes_total",
                "Bytes that the scrub has read.",
            ),
            passes: counter("standby_node_scrub_passes_total", "Finished scrub passes."),
        }
    }
}

impl ScrubShared {
    /// Passes on the operator's configuration.
    pub fn configure(&self, config: v1::ScrubConfig) {
        *self.config.lock() = Some(config);
        self.configured.notify_one();
    }

    /// Takes the configuration, if one has arrived since the last call.
    pub fn take_config(&self) -> Option<v1::ScrubConfig> {
        self.config.lock().take()
    }

    /// Blocks until there is a configuration to take, or for `timeout`.
    pub fn await_config(&self, timeout: Duration) {
        let mut config = self.config.lock();
        if config.is_none() {
            self.configured.wait_for(&mut config, timeout);
        }
    }

    /// Whether the node is sending a snapshot, for a resync or a base backup.
    pub fn is_sending(&self) -> bool {
        Arc::strong_count(&self.sending) > 1
    }
}
