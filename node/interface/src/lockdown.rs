//! Keeps all clients out while nothing else protects the data.
//!
//! Where clients need no credentials, only a `NetworkPolicy` restricts them. Nodes cannot see it, so the
//! operator says when it is missing.

use std::time::Duration;

use tokio::sync::watch;

/// Paces the clients that redial as soon as their connection is closed.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Whether the node refuses all clients. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Lockdown(watch::Sender<bool>);

impl Lockdown {
    /// Begins or ends the lockdown.
    pub fn set(&self, is_on: bool) {
        let has_changed = |was_on: &mut bool| std::mem::replace(was_on, is_on) != is_on;
        if self.0.send_if_modified(has_changed) && is_on {
            tracing::warn!("refusing all clients, because no NetworkPolicy restricts them");
        }
    }

    /// Whether a new connection must be closed. In that case it returns only after a delay.
    pub async fn refuses_connection(&self) -> bool {
        let is_on = *self.0.borrow();
        if is_on {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }
        is_on
    }

    /// Resolves once the lockdown is on.
    pub async fn begins(&self) {
        // This value is a sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(|is_on| *is_on).await;
    }
}
