//! Counts what each tenant stores. A tenant is a user without the root role, and it stores every retained
//! version in its writable ranges, regardless of which user wrote it. Tombstones count nothing on disk,
//! because no compaction removes those of the newest revision.
//!
//! Tenants' ranges may overlap. So the keys are cut into *regions* at every bound of a range. A change
//! is booked to one region, and a tenant's usage is the sum of its regions.
//!
//! Nothing here is stored. A new region is counted from the index in steps, between the groups that are
//! applied. Meanwhile only changes to the keys that the count has passed are booked.

pub(super) mod counting;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;

use crate::auth::AuthStore;
use crate::limits::{LEDGER_WRITER_BYTES, QUOTA_RECORD_BYTES};

/// What some keys take, or a change in that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stored {
    pub disk_bytes: i64,
    pub memory_bytes: i64,
}

impl std::ops::AddAssign for Stored {
    fn add_assign(&mut self, other: Self) {
        self.disk_bytes += other.disk_bytes;
        self.memory_bytes += other.memory_bytes;
    }
}

#[derive(Clone, Debug, Default)]
struct Region {
    start: Bytes,
    /// `None` means no upper bound.
    end: Option<Bytes>,
    stored: Stored,
    /// The history that the count found, less what compactions have freed since.
    inherited_bytes: u64,
    /// The tenants that may write here, by their position among all.
    writers: BTreeSet<usize>,
    /// The first key that is not counted yet, until all are.
    uncounted_from: Option<Bytes>,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// In key order. Keys that no tenant may write are in none.
    regions: Vec<Region>,
    /// Each tenant's positions in `regions`.
    tenants: BTreeMap<String, Vec<Range<usize>>>,
}

/// Only the apply thread changes the ledger. Requests read it without waiting for the index.
pub(super) type SharedLedger = Arc<RwLock<Ledger>>;

/// The estimated memory of a ledger for the tenants of `auth`. It lists each of them in each of its regions.
pub(crate) fn ledger_bytes(auth: &AuthStore) -> u64 {
    let bounds = Vec::from_iter(bounds_of(auth));
    let position = |bound: &Bytes| bounds.partition_point(|other| *other < bound);
    let ranges = auth.tenants().flat_map(|(_, user)| user.writable_ranges());
    let regions = ranges.map(|(start, end)| end.map_or(bounds.len(), position) - position(start));
    regions.sum::<usize>() as u64 * LEDGER_WRITER_BYTES
}

fn bounds_of(auth: &AuthStore) -> BTreeSet<&Bytes> {
    let ranges = auth.tenants().flat_map(|(_, user)| user.writable_ranges());
    let mut bounds = BTreeSet::new();
    // Collecting would first copy every tenant's bounds.
    bounds.extend(ranges.flat_map(|(start, end)| [Some(start), end]).flatten());
    bounds
}

impl Ledger {
    /// A ledger for the tenants of `auth`. It keeps the counts of the regions that have not changed.
    fn with_tenants_of(&self, auth: &AuthStore) -> Self {
        let ranges = || auth.tenants().flat_map(|(_, user)| user.writable_ranges());
        let bounds = bounds_of(auth);
        let starts: BTreeSet<_> = ranges()
            .flat_map(|(start, end)| {
                let within = move |bound: &&Bytes| end.is_none_or(|end| *bound < end);
                bounds
                    .range::<&Bytes, _>(start..)
                    .copied()
                    .take_while(within)
            })
            .collect();
        let mut regions: Vec<_> = starts
            .into_iter()
            .map(|start| self.region(start, bounds.range::<&Bytes, _>(start..).nth(1).copied()))
            .collect();
        let position = |bound: &Bytes| regions.partition_point(|region| region.start < *bound);
        let positions = |(start, end): (&Bytes, Option<&Bytes>)| {
            position(start)..end.map_or(regions.len(), position)
        };
        let tenants: BTreeMap<_, Vec<_>> = auth
            .tenants()
            .map(|(name, user)| {
                (
                    name.to_owned(),
                    user.writable_ranges().map(positions).collect(),
                )
            })
            .collect();
        for (tenant, ranges) in tenants.values().enumerate() {
            for at in ranges.iter().cloned().flatten() {
                regions[at].writers.insert(tenant);
            }
        }
        Self { regions, tenants }
    }

    fn region(&self, start: &Bytes, end: Option<&Bytes>) -> Region {
        let known = self.position_of(start).map(|at| &self.regions[at]);
        let unchanged = known.filter(|region| region.start == start && region.end.as_ref() == end);
        match unchanged {
            Some(region) => Region {
                writers: BTreeSet::new(),
                ..region.clone()
            },
            None => Region {
                start: start.clone(),
                end: end.cloned(),
                uncounted_from: Some(start.clone()),
                ..Region::default()
            },
        }
    }

    fn position_of(&self, key: &[u8]) -> Option<usize> {
        let at = self
            .regions
            .partition_point(|region| region.start[..] <= *key)
            .checked_sub(1)?;
        self.regions[at]
            .end
            .as_deref()
            .is_none_or(|end| key < end)
            .then_some(at)
    }

    pub(super) fn book(&mut self, key: &[u8], change: Stored) {
        let Some(at) = self.position_of(key) else {
            return;
        };
        let region = &mut self.regions[at];
        if region
            .uncounted_from
            .as_deref()
            .is_none_or(|from| key < from)
        {
            region.stored += change;
            if change.disk_bytes < 0 {
                region.inherited_bytes = region
                    .inherited_bytes
                    .saturating_add_signed(change.disk_bytes);
            }
        }
    }

    /// What the user `name` stores; `None` if it is no tenant.
    pub fn stored_by(&self, name: &str) -> Option<Stored> {
        let mut sum = Stored::default();
        for at in self.tenants.get(name)?.iter().cloned().flatten() {
            sum += self.regions[at].stored;
        }
        Some(sum)
    }

    /// What counts against a write of the user `name` to `keys`, and the inherited history in that. It
    /// leaves out the regions that a user without access to the keys may have filled.
    pub fn counted_against<'a>(
        &self,
        name: &str,
        keys: impl Iterator<Item = &'a [u8]>,
    ) -> Option<(Stored, u64)> {
        let written: BTreeSet<_> = keys.filter_map(|key| self.position_of(key)).collect();
        let (mut stored, mut inherited_bytes) = (Stored::default(), 0);
        for at in self.tenants.get(name)?.iter().cloned().flatten() {
            let region = &self.regions[at];
            let has_its_writers =
                |at: &usize| self.regions[*at].writers.is_superset(&region.writers);
            if written.iter().any(has_its_writers) {
                stored += region.stored;
                inherited_bytes += region.inherited_bytes;
            }
        }
        Some((stored, inherited_bytes))
    }

    pub fn tenants(&self) -> impl Iterator<Item = (&str, Stored)> {
        self.tenants
            .keys()
            .filter_map(|name| Some((name.as_str(), self.stored_by(name)?)))
    }
}

/// What a record of `bytes` counts.
pub(super) const fn record_cost(bytes: usize) -> i64 {
    (bytes as u64 + QUOTA_RECORD_BYTES).cast_signed()
}
