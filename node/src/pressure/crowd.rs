//! Notices when a crowd of clients connects, or resumes its work after a change of primary.
//!
//! Any node is slow then, and the nodes are unevenly so. Relays and the operator wait that out, because
//! moving clients or roles would add work. The number of connections counts, and not that of handshakes,
//! so that clients which keep reconnecting cannot hide a slow node for good.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use standby_core::NodeId;
use standby_interface::{Departures, RoleInfo};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::window::push;
use crate::limits::{CROWD_CONNECTIONS_MIN, CROWD_SETTLES_MS, PRESSURE_EVERY_MS};

/// Whether this node has a crowd.
#[derive(Debug, Default)]
pub struct Crowd(AtomicBool);

impl Crowd {
    /// Whether the crowd is still arriving or settling.
    pub fn is_present(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Follows the `clients` and the primary, until the driver stops.
    pub async fn run(self: Arc<Self>, clients: Departures, mut role: watch::Receiver<RoleInfo>) {
        let mut meter = CrowdMeter::default();
        let interval = Duration::from_millis(PRESSURE_EVERY_MS);
        while !matches!(timeout(interval, role.changed()).await, Ok(Err(_))) {
            let primary = role.borrow_and_update().primary.clone();
            let is_present = meter.record(clients.connections(), primary, Instant::now());
            self.0.store(is_present, Ordering::Relaxed);
        }
    }
}

#[derive(Debug, Default)]
struct CrowdMeter {
    connections: VecDeque<usize>,
    primary: Option<NodeId>,
    settles_at: Option<Instant>,
}

impl CrowdMeter {
    fn record(&mut self, connections: usize, primary: Option<NodeId>, now: Instant) -> bool {
        push(&mut self.connections, connections);
        let settled = self
            .connections
            .iter()
            .min()
            .filter(|_| primary == self.primary);
        if connections - settled.unwrap_or(&0) >= CROWD_CONNECTIONS_MIN {
            self.settles_at = Some(now + Duration::from_millis(CROWD_SETTLES_MS));
        }
        self.primary = primary;
        self.settles_at.is_some_and(|at| now < at)
    }
}

#[cfg(test)]
mod tests;
