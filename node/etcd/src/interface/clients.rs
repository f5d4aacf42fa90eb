//! Redirects clients when this node stops being primary. After a switchover, their requests are
//! forwarded so that none is refused; then their connections are closed so that they reconnect to
//! the new primary. Clients that only read from this node are unaffected.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use standby_core::{Epoch, NodeId};
use standby_interface::{Host, Role, RoleInfo};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::limits::{
    CLIENTS_CLOSED_AFTER_MS, FORWARD_ATTEMPTS, FORWARD_CLOSED_AFTER_MS, FORWARD_MS,
    FORWARD_RETRY_MS, REQUESTS_HELD_MS,
};
use crate::server::{EtcdServer, SwitchoverProxy};

/// Follows the node's role and redirects its clients.
pub(super) struct Clients {
    pub(super) server: EtcdServer,
    pub(super) role: watch::Receiver<RoleInfo>,
    pub(super) host: Arc<dyn Host>,
    /// See [`standby_interface::ServeParts::service_delay`].
    pub(super) service_delay: Duration,
}

impl Clients {
    /// Runs until the driver stops.
    pub(super) async fn run(mut self) {
        let mut before = Role::Unassigned;
        let mut epoch = Epoch(0);
        let mut handled_epoch = None;
        loop {
            let now = self.role.borrow_and_update().clone();
            let steps_down = now.role == Role::SteppedDown && handled_epoch != Some(now.epoch);
            // Requests are held before the role changes, and the watch can miss a short-lived role.
            let held = self.server.proxy().is_active() && now.role != Role::SteppedDown;
            if steps_down || (held && (!now.role.is_primary() || now.epoch != epoch)) {
                if steps_down {
                    handled_epoch = Some(now.epoch);
                }
                self.handle_switchover().await;
                // Re-read the role immediately, since it may have changed meanwhile.
                (before, epoch) = (Role::Follower, now.epoch);
                continue;
            }
            if before.is_primary() && !now.role.is_primary() {
                self.close_until_rerouted();
            }
            (before, epoch) = (now.role, now.epoch);
            if self.role.changed().await.is_err() {
                return;
            }
        }
    }

    /// Handles a switchover. Holds requests until the new primary is known, then forwards them for
    /// as long as hosts may need to pick up the Service change. However that ends, this node then
    /// answers requests itself again.
    async fn handle_switchover(&mut self) {
        let proxy = self.server.proxy().clone();
        proxy.hold();
        let limit = Duration::from_millis(REQUESTS_HELD_MS);
        let (next, connection) = match timeout(limit, self.forward_with_retries(&proxy)).await {
            Ok(Ok(Some(connected))) => connected,
            Ok(Ok(None)) => return proxy.stop(),
            Ok(Err(error)) => return self.abandon_forwarding(&proxy, &error.to_string()),
            Err(_) => {
                let why = format!("no new primary after {REQUESTS_HELD_MS} ms");
                return self.abandon_forwarding(&proxy, &why);
            }
        };
        for after_ms in FORWARD_CLOSED_AFTER_MS {
            self.close_after(Duration::from_millis(after_ms) + self.service_delay);
        }
        let elsewhere = |info: &RoleInfo| info.primary.as_ref() != Some(&next);
        let stopped_early = tokio::select! {
            () = sleep(Duration::from_millis(FORWARD_MS) + self.service_delay) => None,
            _ = connection => Some("the connection to it closed"),
            _ = self.role.wait_for(elsewhere) => Some("the primary changed again"),
        };
        proxy.stop();
        if let Some(why) = stopped_early {
            tracing::info!(why, "stopped forwarding requests to the new primary");
            self.close_until_rerouted();
        }
    }

    /// Abandons forwarding. Clients are refused until they reconnect to the new primary.
    fn abandon_forwarding(&self, proxy: &SwitchoverProxy, why: &str) {
        proxy.stop();
        tracing::warn!(why, "cannot forward requests to the new primary");
        self.close_until_rerouted();
    }

    /// Starts forwarding, with a few retries because the new primary may be busy with its
    /// promotion.
    async fn forward_with_retries(
        &self,
        proxy: &SwitchoverProxy,
    ) -> io::Result<Option<(NodeId, JoinHandle<()>)>> {
        let mut tries = 1;
        loop {
            match self.forward_to(proxy).await {
                Err(error)
                    if tries < FORWARD_ATTEMPTS && error.kind() != io::ErrorKind::TimedOut =>
                {
                    tracing::debug!(%error, "the new primary is not reachable yet");
                    tries += 1;
                    sleep(Duration::from_millis(FORWARD_RETRY_MS)).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// Waits until this node follows a new primary, and starts forwarding to it. Returns `None` if
    /// this node becomes primary again.
    async fn forward_to(
        &self,
        proxy: &SwitchoverProxy,
    ) -> io::Result<Option<(NodeId, JoinHandle<()>)>> {
        let settled = |info: &RoleInfo| match info.role {
            Role::Primary | Role::PrimaryWaiting => true,
            Role::Follower => info.primary_alive,
            Role::SteppedDown | Role::Unassigned => false,
        };
        let mut role = self.role.clone();
        let info = role.wait_for(settled).await;
        let info = info.map_err(io::Error::other)?.clone();
        let Some(next) = info.primary.filter(|_| !info.role.is_primary()) else {
            return Ok(None);
        };
        let stream = self.host.connect(&next).await?;
        let connection = proxy.forward_to(stream).await;
        Ok(Some((next, connection.map_err(io::Error::other)?)))
    }

    /// Closes client connections several times. Clients reconnect immediately, and may reach this
    /// node again until the Service has switched.
    fn close_until_rerouted(&self) {
        for after in CLIENTS_CLOSED_AFTER_MS.map(Duration::from_millis) {
            self.close_after(after);
            if !self.service_delay.is_zero() {
                self.close_after(after + self.service_delay);
            }
        }
    }

    /// Closes client connections after `delay`, unless this node is primary again by then.
    fn close_after(&self, delay: Duration) {
        let server = self.server.clone();
        let role = self.role.clone();
        tokio::spawn(async move {
            sleep(delay).await;
            if !role.borrow().role.is_primary() {
                server.close_all().await;
            }
        });
    }
}
