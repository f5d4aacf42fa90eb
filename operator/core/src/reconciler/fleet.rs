//! Decides which cluster gets a slot for a new node image of the operator. `rules/rollout/trial.rs`
//! explains what the cluster then does with the image.
//!
//! One cluster of the lowest wave goes first. Once it has stayed `Ready` for the soak time, a limited
//! number go at once, wave by wave. The decision needs only the resources, so a new leader continues
//! where the last one stopped.
//!
//! A tenant can make its own clusters fail on any image. So the failures of one namespace hold up only
//! that namespace, and it takes a second one to stop the upgrade for all.

use std::collections::BTreeSet;

use standby_api::{StandbyCluster, UpgradeState, UpgradeStatus};

use crate::spec::last_healthy::needs_slot;
use crate::spec::validate::Settings;

/// A cluster's place in the upgrade. Standings sort in the order in which clusters are admitted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
    /// `spec.maintenance.wave`.
    pub wave: i32,
    /// `NAMESPACE/NAME`.
    pub name: String,
    /// How far the cluster has come.
    pub state: UpgradeState,
}

impl Standing {
    /// The place of `resource` in the upgrade to `image`, if it takes part. A status that predates the
    /// upgrade counts as waiting, so that no cluster overtakes one whose status is about to be written.
    #[must_use]
    pub fn of(resource: &StandbyCluster, image: &str) -> Option<Self> {
        let meta = &resource.metadata;
        let spec = &resource.spec;
        if spec.image.is_some() || meta.deletion_timestamp.is_some() {
            return None;
        }
        let state = match resource.status.as_ref()?.rollout.as_deref() {
            None => UpgradeState::Waiting,
            Some(rollout) => {
                let mut specs = rollout.last_healthy.iter();
                let is_behind = specs.any(|spec| spec.group.is_none() && needs_slot(spec, image));
                let stored = stored_state(rollout.upgrade.as_ref(), image, is_behind);
                stored.or(is_behind.then_some(UpgradeState::Waiting))?
            }
        };
        Some(Self {
            wave: spec.maintenance.wave.unwrap_or_default(),
            name: format!("{}/{}", meta.namespace.as_ref()?, meta.name.as_ref()?),
            state,
        })
    }

    fn namespace(&self) -> &str {
        self.name.split('/').next().unwrap_or_default()
    }

    /// How the status of `reader` may refer to this cluster. Tenants do not learn each other's names.
    fn name_for(&self, reader: &Self) -> &str {
        if self.namespace() == reader.namespace() {
            &self.name
        } else {
            "a cluster in another namespace"
        }
    }
}

/// The state of the upgrade to `image` that `status` records. A stopped upgrade passes its slot on to the
/// next image, which may be the fix, provided that the cluster `is_behind` that image.
pub(super) fn stored_state(
    status: Option<&UpgradeStatus>,
    image: &str,
    is_behind: bool,
) -> Option<UpgradeState> {
    match status?.state.parse().ok()? {
        state if status?.image == image => Some(state),
        UpgradeState::Stopped if is_behind => Some(UpgradeState::Updating),
        _ => None,
    }
}

/// Checks that the waiting cluster `name`, which is part of `fleet`, may start. The error says what
/// it waits for. Those messages change rarely, because each change causes a write of the status.
pub fn admit(name: &str, fleet: &[Standing], settings: &Settings) -> Result<(), String> {
    let own = fleet.iter().find(|standing| standing.name == name);
    let own = own.ok_or("waiting for its status to be written")?;
    let queue = Queue::of(own, fleet);
    let is_image_proven = queue.in_states(&[UpgradeState::Complete]).next().is_some();
    if !is_image_proven {
        return queue.check_goes_first();
    }
    queue.check_lower_waves()?;
    queue.check_free_slot(settings.rollout_max_concurrent)
}

/// A waiting cluster, and the other clusters that it may have to wait for.
struct Queue<'a> {
    own: &'a Standing,
    others: Vec<&'a Standing>,
}

impl<'a> Queue<'a> {
    /// If all stopped clusters are in one namespace, the clusters of other namespaces ignore them,
    /// and also the clusters that wait behind them.
    fn of(own: &'a Standing, fleet: &'a [Standing]) -> Self {
        let stopped = fleet
            .iter()
            .filter(|other| other.state == UpgradeState::Stopped);
        let failing: BTreeSet<&str> = stopped.map(Standing::namespace).collect();
        let is_ignored = |other: &Standing| {
            failing.len() == 1
                && failing.contains(other.namespace())
                && other.namespace() != own.namespace()
                && matches!(other.state, UpgradeState::Stopped | UpgradeState::Waiting)
        };
        let others = fleet
            .iter()
            .filter(|other| other.name != own.name && !is_ignored(other))
            .collect();
        Self { own, others }
    }

    fn in_states(&self, states: &[UpgradeState]) -> impl Iterator<Item = &'a Standing> {
        let others = self.others.iter().copied();
        others.filter(|other| states.contains(&other.state))
    }

    fn waiting_ahead(&self) -> impl Iterator<Item = &'a Standing> {
        let waiting = self.in_states(&[UpgradeState::Waiting]);
        waiting.filter(|other| *other < self.own)
    }

    /// Until some cluster has completed the upgrade, only one at a time tries the image.
    fn check_goes_first(&self) -> Result<(), String> {
        use UpgradeState::{Soaking, Stopped, Updating};
        let started = self.in_states(&[Updating, Stopped, Soaking]).min();
        match started.or_else(|| self.waiting_ahead().min()) {
            Some(first) if first.state == Stopped => Err(self.stopped_message(first)),
            Some(first) => Err(format!(
                "{} tries the image first",
                first.name_for(self.own)
            )),
            None => Ok(()),
        }
    }

    fn check_lower_waves(&self) -> Result<(), String> {
        use UpgradeState::{Soaking, Stopped, Updating, Waiting};
        let is_in_lower_wave = |other: &&Standing| other.wave < self.own.wave;
        if let Some(stopped) = self.in_states(&[Stopped]).filter(is_in_lower_wave).min() {
            return Err(self.stopped_message(stopped));
        }
        let unfinished = self.in_states(&[Waiting, Updating, Soaking]);
        match unfinished.filter(is_in_lower_wave).min() {
            Some(first) => Err(format!("wave {} goes first", first.wave)),
            None => Ok(()),
        }
    }

    /// Checks that one of `slots` is left after the clusters that wait ahead. Zero means no limit.
    fn check_free_slot(&self, slots: usize) -> Result<(), String> {
        use UpgradeState::{Stopped, Updating};
        let taken = self.in_states(&[Updating, Stopped]).count() + self.waiting_ahead().count();
        if slots == 0 || taken < slots {
            return Ok(());
        }
        let are_all_slots_stopped = self.in_states(&[Stopped]).count() >= slots;
        if are_all_slots_stopped && let Some(stopped) = self.in_states(&[Stopped]).min() {
            return Err(self.stopped_message(stopped));
        }
        Err(format!("at most {slots} clusters update at once"))
    }

    fn stopped_message(&self, stopped: &Standing) -> String {
        format!(
            "the upgrade of {} has stopped: correct the node image, or set spec.image to take a \
             cluster out of the upgrade",
            stopped.name_for(self.own)
        )
    }
}

#[cfg(test)]
mod tests;
