//! Decides what a cluster makes of the other archives at its URL: which are not its own past (B9), and
//! which of those that it has superseded expire (B5).

use std::collections::{BTreeMap, BTreeSet};

use standby_core::lineage::End;

use crate::catalog::{Base, Catalog};
use crate::clock::is_future;
use crate::format::names::is_cluster_id;
use crate::limits::LISTED_MAX;
use crate::retention::{Now, Policy};

/// The archives whose place a cluster has taken, with where each ended then. That is unknown for a
/// source in which the restore left no record.
pub type Links = BTreeMap<String, Option<End>>;

/// Another archive at the URL.
#[derive(Clone, Debug, Default)]
pub struct Neighbor {
    /// The ID of its cluster.
    pub id: String,
    /// The archives that it has replaced.
    pub links: Links,
    /// Where it ends.
    pub end: End,
    /// Whether it has a base backup or a log object.
    pub has_data: bool,
    /// Whether it has a base backup that is not retired.
    pub has_base: bool,
    /// Its last restorable time.
    pub until_ms: u64,
    /// When its newest object was written, by the store's clock.
    pub stored_ms: u64,
    /// Whether its cluster is hibernated, and so may exist although the archive does not grow.
    pub is_hibernated: bool,
}

/// A cluster's own links, and the other archives, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Kin {
    /// The archives that the cluster has replaced.
    pub links: Links,
    /// The others.
    pub neighbors: Vec<Neighbor>,
}

/// One step of an archive's expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Hide its base backups from new restores.
    Retire(String),
    /// Delete all its objects.
    Delete(String),
}

impl Kin {
    /// The neighbors that `links` name, each with whether it has grown since, if that is known.
    fn linked<'a>(
        &'a self,
        links: &'a Links,
    ) -> impl Iterator<Item = (&'a Neighbor, Option<bool>)> {
        self.neighbors.iter().filter_map(|neighbor| {
            let end = links.get(&neighbor.id)?;
            Some((neighbor, end.map(|end| neighbor.end > end)))
        })
    }

    /// The IDs that a chain of links reaches, if `follows` admits each link by whether its archive has grown.
    fn reach(&self, follows: impl Fn(Option<bool>) -> bool) -> BTreeSet<&str> {
        let mut reached = BTreeSet::new();
        let mut open = vec![&self.links];
        while let Some(links) = open.pop() {
            for (neighbor, has_grown) in self.linked(links) {
                if follows(has_grown) && reached.insert(neighbor.id.as_str()) {
                    open.push(&neighbor.links);
                }
            }
        }
        reached
    }

    /// The newest archives that the cluster does not supersede, oldest first.
    pub fn unrelated(&self) -> Vec<String> {
        let ancestors = self.reach(|_| true);
        let all = self.neighbors.iter();
        let ancestors = all.filter(|neighbor| ancestors.contains(neighbor.id.as_str()));
        let links = ancestors
            .map(|neighbor| &neighbor.links)
            .chain([&self.links]);
        let past: BTreeSet<_> = links
            .flat_map(|links| self.linked(links))
            .filter_map(|(neighbor, has_grown)| (has_grown != Some(true)).then_some(&neighbor.id))
            .collect();
        let others = self.neighbors.iter().filter(|neighbor| neighbor.has_data);
        // A message suggests a command with one of these IDs.
        let ids = others
            .map(|neighbor| &neighbor.id)
            .filter(|id| is_cluster_id(id));
        let mut ids: Vec<_> = ids.filter(|id| !past.contains(id)).cloned().collect();
        ids.split_off(ids.len().saturating_sub(LISTED_MAX))
    }

    /// The steps that are due. `own` is the cluster's archive.
    pub fn expiry(&self, own: &Catalog, policy: Policy, now: Now) -> Vec<Expiry> {
        let is_proven = |base: &Base| {
            base.manifest.losses == 0
                && (base.verified_ms.is_some() || !policy.keep_verified)
                && !own.forks.contains(&base.history)
        };
        let Some(now_ms) = policy
            .now_ms(own, now)
            .filter(|_| own.bases().any(is_proven))
        else {
            return Vec::new();
        };
        let superseded = self.reach(|has_grown| has_grown == Some(false));
        let step = |neighbor: &Neighbor| {
            // Without this archive, nothing would show that the ones before it are superseded.
            let mut earlier = self.linked(&neighbor.links);
            let is_link = earlier.any(|(_, has_grown)| has_grown != Some(true));
            if is_link || neighbor.is_hibernated || !superseded.contains(neighbor.id.as_str()) {
                return None;
            }
            // An archive is as young as any clock says, but a time from the future has no age (B7).
            let until_ms = Some(neighbor.until_ms).filter(|ms| !is_future(*ms, now_ms));
            let age_ms = now_ms.saturating_sub(neighbor.stored_ms.max(until_ms.unwrap_or(0)));
            let id = neighbor.id.clone();
            if neighbor.has_base {
                (age_ms > policy.window_ms).then_some(Expiry::Retire(id))
            } else {
                // The markers that retired its base backups are its newest objects.
                (age_ms > policy.delay_ms).then_some(Expiry::Delete(id))
            }
        };
        self.neighbors.iter().filter_map(step).collect()
    }
}

#[cfg(test)]
mod tests;
