//! Hides a failover from `hasleader` checks and health checks.

use std::time::Duration;

use standby_interface::RoleInfo;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use crate::limits::NO_LEADER_TIMEOUT_MS;

/// Copies `role` to `steady`, where a lost primary stays alive for [`NO_LEADER_TIMEOUT_MS`].
pub(super) async fn follow(mut role: watch::Receiver<RoleInfo>, steady: watch::Sender<RoleInfo>) {
    let mut was_alive = false;
    let mut until = Instant::now();
    loop {
        let mut info = role.borrow_and_update().clone();
        if was_alive && !info.primary_alive {
            until = Instant::now() + Duration::from_millis(NO_LEADER_TIMEOUT_MS);
        }
        was_alive = info.primary_alive;
        let hides_loss = !info.primary_alive && Instant::now() < until;
        info.primary_alive |= hides_loss;
        steady.send_replace(info);
        tokio::select! {
            changed = role.changed() => if changed.is_err() {
                return;
            },
            () = sleep_until(until), if hides_loss => {}
        }
    }
}

#[cfg(test)]
mod tests;
