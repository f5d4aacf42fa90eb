//! Decides which cluster takes a new node image of the operator next.
//!
//! One cluster of the lowest wave goes first. Once it has stayed `Ready` for the soak time, a limited
//! number go at once, wave by wave. The decision needs only the resources, so a new leader continues
//! where the last one stopped.
//!
//! A tenant can make its own clusters fail on any image. So the failures of one namespace hold up only
//! that namespace, and it takes a second one to stop the upgrade for all.

use std::collections::BTreeSet;

use standby_api::v1alpha1::{StandbyCluster, UpgradeState};

use crate::spec::last_healthy::needs_slot;
use crate::spec::validate::Settings;

/// A cluster's place in the upgrade. The order is that of admission.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Standing {
    /// `spec.maintenance.wave`.
    pub wave: i32,
    /// `NAMESPACE/NAME`.
    pub name: String,
    /// Its state.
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
            Some(rollout) => match &rollout.upgrade {
                Some(upgrade) if upgrade.image == image => upgrade.state.parse().ok()?,
                earlier => {
                    let mut healthy = rollout.last_healthy.iter();
                    healthy.find(|spec| spec.group.is_none() && needs_slot(spec, image))?;
                    match earlier.as_ref().map(|upgrade| upgrade.state.parse()) {
                        Some(Ok(UpgradeState::Stopped)) => UpgradeState::Updating,
                        _ => UpgradeState::Waiting,
                    }
                }
            },
        };
        Some(Self {
            wave: spec.maintenance_wave.unwrap_or_default(),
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

/// Checks that the waiting cluster `name` may start. `fleet` includes it. The error says what it waits
/// for, in words that change rarely, because each change is a write of the status.
pub fn admit(name: &str, fleet: &[Standing], settings: &Settings) -> Result<(), String> {
    use UpgradeState::{Complete, Soaking, Stopped, Updating, Waiting};
    let own = fleet.iter().find(|standing| standing.name == name);
    let own = own.ok_or("waiting for its status to be written")?;
    let stopped_clusters = fleet.iter().filter(|other| other.state == Stopped);
    let failing: BTreeSet<&str> = stopped_clusters.map(Standing::namespace).collect();
    let is_set_aside = |other: &Standing| {
        failing.len() == 1
            && failing.contains(other.namespace())
            && other.namespace() != own.namespace()
            && matches!(other.state, Stopped | Waiting)
    };
    let others = |states: &'static [UpgradeState]| {
        let all = fleet.iter().filter(|other| !is_set_aside(other));
        all.filter(move |other| other.name != name && states.contains(&other.state))
    };
    let ahead = || others(&[Waiting]).filter(|other| *other < own);
    let stopped = |other: &Standing| {
        format!(
            "the upgrade of {} has stopped: correct the node image, or set spec.image to take a \
             cluster out of the upgrade",
            other.name_for(own)
        )
    };
    if others(&[Complete]).next().is_none() {
        let first = others(&[Updating, Stopped, Soaking]).min();
        return match first.or_else(|| ahead().min()) {
            Some(first) if first.state == Stopped => Err(stopped(first)),
            Some(first) => Err(format!("{} tries the image first", first.name_for(own))),
            None => Ok(()),
        };
    }
    let unfinished = others(&[Waiting, Updating, Stopped, Soaking]);
    let lower_wave = unfinished
        .map(|other| other.wave)
        .min()
        .filter(|wave| *wave < own.wave);
    let slots = settings.rollout_max_concurrent;
    let has_slot = slots == 0 || others(&[Updating, Stopped]).count() + ahead().count() < slots;
    let blocker = others(&[Stopped]).min();
    match lower_wave {
        Some(wave) => Err(blocker
            .filter(|blocker| blocker.wave < own.wave)
            .map_or_else(|| format!("wave {wave} goes first"), stopped)),
        None if has_slot => Ok(()),
        None => Err(blocker
            .filter(|_| others(&[Stopped]).count() >= slots)
            .map_or_else(
                || format!("at most {slots} clusters update at once"),
                stopped,
            )),
    }
}

#[cfg(test)]
mod tests;
