//! Leases and their attached keys. Deadlines are tracked by the primary's [`crate::lessor`], and an
//! expiry arrives as a command.

use std::collections::{BTreeSet, HashMap, VecDeque};

use bytes::Bytes;

use crate::limits::{LEASE_CHANGES_KEPT, MEMORY_LEASE_BYTES, MEMORY_LEASED_KEY_BYTES};

/// A lease in the replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    /// Its TTL, and the entry that granted it.
    pub grant: Grant,
    /// The attached keys.
    pub keys: BTreeSet<Bytes>,
}

/// A lease without its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The granted TTL in seconds.
    pub ttl_s: i64,
    /// Index of the entry that granted it. Distinguishes leases that reuse an ID.
    pub index: u64,
}

/// The lease changes that the lessor has not seen yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseChanges {
    /// The total number of changes, to pass to the next call.
    pub seen: u64,
    pub changed: Changed,
}

/// Which leases changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Changed {
    /// The current grant of each changed lease; `None` if it was revoked.
    Incremental(Vec<(i64, Option<Grant>)>),
    /// All leases, when the individual changes are no longer known.
    All(HashMap<i64, Grant>),
}

#[derive(Debug, Default)]
pub(crate) struct Leases {
    by_id: HashMap<i64, LeaseInfo>,
    of_key: HashMap<Bytes, i64>,
    /// Total length of the attached keys.
    key_bytes: u64,
    /// Total number of grants and revocations, so that the lessor can detect new ones.
    changes: u64,
    /// Lease IDs of the most recent changes, oldest first.
    changed: VecDeque<i64>,
}

impl Leases {
    pub fn get(&self, id: i64) -> Option<&LeaseInfo> {
        self.by_id.get(&id)
    }

    /// The lease that `key` is attached to.
    pub fn of_key(&self, key: &[u8]) -> Option<i64> {
        self.of_key.get(key).copied()
    }

    pub fn contains(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    pub fn iter(&self) -> impl Iterator<Item = (i64, &LeaseInfo)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    /// Estimated memory of the leases and their attached keys.
    pub fn memory_bytes(&self) -> u64 {
        self.by_id.len() as u64 * MEMORY_LEASE_BYTES
            + self.of_key.len() as u64 * MEMORY_LEASED_KEY_BYTES
            + self.key_bytes
    }

    /// The part of [`Self::memory_bytes`] that `key` takes.
    pub fn memory_of_key(&self, key: &[u8]) -> u64 {
        self.of_key(key)
            .map_or(0, |_| MEMORY_LEASED_KEY_BYTES + key.len() as u64)
    }

    fn record_change(&mut self, id: i64) {
        self.changes += 1;
        self.changed.push_back(id);
        if self.changed.len() > LEASE_CHANGES_KEPT {
            self.changed.pop_front();
        }
    }

    /// Returns the changes after the first `seen`, or all leases if those are no longer known.
    pub fn changes_since(&self, seen: Option<u64>) -> LeaseChanges {
        let behind = seen.and_then(|seen| self.changes.checked_sub(seen));
        let behind = behind.and_then(|behind| usize::try_from(behind).ok());
        let changed = match behind {
            Some(behind) if behind <= self.changed.len() => {
                let new = self.changed.iter().skip(self.changed.len() - behind);
                let now = |id: &i64| (*id, self.by_id.get(id).map(|lease| lease.grant));
                Changed::Incremental(new.map(now).collect())
            }
            _ => Changed::All(self.iter().map(|(id, lease)| (id, lease.grant)).collect()),
        };
        LeaseChanges {
            seen: self.changes,
            changed,
        }
    }

    /// Creates a lease, or replaces its grant and keeps its keys.
    pub fn grant(&mut self, id: i64, ttl_s: i64, index: u64) {
        self.record_change(id);
        let grant = Grant { ttl_s, index };
        let keys = self.by_id.remove(&id).map_or_default(|lease| lease.keys);
        self.by_id.insert(id, LeaseInfo { grant, keys });
    }

    /// Removes the lease. Its keys must already be deleted.
    pub fn revoke(&mut self, id: i64) {
        self.record_change(id);
        let lease = self.by_id.remove(&id);
        assert!(
            lease.is_none_or(|lease| lease.keys.is_empty()),
            "lease {id} was revoked with keys still attached"
        );
        // Memory that is no longer counted must be freed.
        if self.by_id.capacity() > 4 * self.by_id.len() {
            self.by_id.shrink_to(2 * self.by_id.len());
        }
    }

    /// Attaches `key` to the lease `id`, or detaches it if `id` is 0.
    pub fn bind(&mut self, key: &[u8], id: i64) {
        if id == 0 {
            self.detach(key);
        } else if self.of_key.get(key) != Some(&id) {
            self.detach(key);
            // Copy the key, because its buffer may be a slice of a whole request.
            let key = Bytes::copy_from_slice(key);
            if let Some(lease) = self.by_id.get_mut(&id) {
                lease.keys.insert(key.clone());
                self.key_bytes += key.len() as u64;
                self.of_key.insert(key, id);
            }
        }
    }

    pub fn detach(&mut self, key: &[u8]) {
        // Saves hashing the key.
        if self.of_key.is_empty() {
            return;
        }
        let Some(id) = self.of_key.remove(key) else {
            return;
        };
        self.key_bytes -= key.len() as u64;
        if self.of_key.capacity() > 4 * self.of_key.len() {
            self.of_key.shrink_to(2 * self.of_key.len());
        }
        if let Some(lease) = self.by_id.get_mut(&id) {
            lease.keys.remove(key);
        }
    }
}
