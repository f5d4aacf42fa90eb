//! Gives clusters their slots in an upgrade of the node image.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use standby_api::UpgradeState;
use standby_operator_core::reconciler::fleet::{Standing, admit};
use standby_operator_core::spec::validate::Settings;

/// The clusters that this leader has admitted, but whose cached status still says `Waiting`. Without
/// this record, another cluster could get the same slot before the cache catches up.
#[derive(Debug, Default)]
pub struct Admissions(Mutex<BTreeSet<String>>);

impl Admissions {
    /// Gives the waiting cluster `name` a slot, or says what it waits for.
    pub fn request(
        &self,
        name: &str,
        fleet: impl FnOnce() -> Vec<Standing>,
        settings: &Settings,
    ) -> Result<(), String> {
        let mut admitted = self.0.lock();
        let mut fleet = fleet();
        admitted.remove(name);
        let mut still_waiting = BTreeSet::new();
        for standing in &mut fleet {
            if standing.state == UpgradeState::Waiting && admitted.contains(&standing.name) {
                standing.state = UpgradeState::Updating;
                still_waiting.insert(standing.name.clone());
            }
        }
        *admitted = still_waiting;
        admit(name, &fleet, settings)?;
        admitted.insert(name.to_owned());
        Ok(())
    }
}

#[cfg(test)]
mod tests;
