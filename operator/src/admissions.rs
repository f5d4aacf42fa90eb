//! Gives clusters their slots in an upgrade of the node image.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use standby_api::v1alpha1::UpgradeState;
use standby_operator_core::reconciler::fleet::{Standing, admit};
use standby_operator_core::spec::validate::Settings;

/// The clusters that this leader has admitted. It covers the time until the cache has their status, in
/// which another cluster could get the same slot.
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
        admitted.retain(|admitted| {
            let mut waiting = fleet
                .iter_mut()
                .filter(|standing| standing.state == UpgradeState::Waiting);
            let found = waiting.find(|standing| standing.name == *admitted);
            found
                .map(|standing| standing.state = UpgradeState::Updating)
                .is_some()
        });
        admit(name, &fleet, settings)?;
        admitted.insert(name.to_owned());
        Ok(())
    }
}

#[cfg(test)]
mod tests;
