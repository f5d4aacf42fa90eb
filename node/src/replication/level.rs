//! Raises the format level for a client's call that needs it.

use std::time::Duration;

use standby_interface::LevelError;
use tokio::sync::mpsc::UnboundedSender;

use super::{Command, Notification, Shared};
use crate::limits::LEVEL_TIMEOUT_MS;

/// A request for a level, reported to the operator until dropped. A call that has timed out must
/// not rule out a rollback later.
struct Wanted<'a>(&'a Shared, u32);

impl Drop for Wanted<'_> {
    fn drop(&mut self) {
        let mut levels = self.0.clients.wanted_levels.lock();
        if let Some(at) = levels.iter().position(|level| *level == self.1) {
            levels.swap_remove(at);
        }
    }
}

impl Shared {
    /// The highest format level that a client's call is waiting for; zero if there is none.
    #[must_use]
    pub fn wanted_level(&self) -> u32 {
        self.clients
            .wanted_levels
            .lock()
            .iter()
            .copied()
            .max()
            .unwrap_or(0)
    }
}

/// Resolves once `level` is stored.
pub(super) async fn require(
    shared: &Shared,
    driver: &UnboundedSender<Command>,
    level: u32,
) -> Result<(), LevelError> {
    if shared.level() >= level {
        return Ok(());
    }
    shared.clients.wanted_levels.lock().push(level);
    let _wanted = Wanted(shared, level);
    let notification =
        if shared.setup.standalone && shared.setup.capabilities.check_level(level).is_ok() {
            Notification::RaiseLevel(level)
        } else {
            Notification::ReportNow
        };
    // The driver stops only when the process exits.
    let _ = driver.send(Command::Notification(notification));
    let after_ms = LEVEL_TIMEOUT_MS;
    let stored = tokio::time::timeout(Duration::from_millis(after_ms), shared.level_stored(level));
    stored.await.map_err(|_| LevelError { level, after_ms })
}

#[cfg(test)]
mod tests;
