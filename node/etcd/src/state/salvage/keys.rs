//! What the readable records say about their keys.
//!
//! Keys are held as hashes, so that this needs less memory than the node's own index of them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};

use crate::state::index::Rev;
use crate::state::records::Metadata;

/// A keyed hash of 128 bits, so no client can choose keys that collide.
type KeyHash = [u64; 2];

/// The result of a [`Survey`].
#[derive(Default)]
pub(super) struct Keys {
    hashers: [RandomState; 2],
    /// The start of the last unbroken run of records, for each key that has several runs.
    whole_from: BTreeMap<KeyHash, Rev>,
    pub has_any: bool,
    /// The leases to which keys are attached.
    pub leases: BTreeSet<i64>,
}

impl Keys {
    fn hash(&self, key: &[u8]) -> KeyHash {
        self.hashers.each_ref().map(|hasher| hasher.hash_one(key))
    }

    /// Whether a record belongs to its key's last unbroken run. Earlier ones must be dropped, because the
    /// index derives a key's version by counting them.
    pub fn keeps(&self, key: &[u8], rev: Rev) -> bool {
        self.whole_from.get(&self.hash(key)) <= Some(&rev)
    }
}

struct Newest {
    created: i64,
    version: i64,
    lease: i64,
}

/// Follows each key through the records, which must be added in order.
#[derive(Default)]
pub(super) struct Survey {
    keys: Keys,
    /// A hash table would need three times its size while it grows.
    newest: BTreeMap<KeyHash, Newest>,
}

impl Survey {
    pub fn add(&mut self, rev: Rev, kv: &Metadata) {
        let newest = Newest {
            created: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
        };
        // Version 0 is a deletion. It can follow any version, and only version 1 can follow it.
        let follows = |before: Newest| match (before.version, kv.version) {
            (0, version) => version == 1,
            (_, 0) => true,
            (old, new) => new == old + 1 && before.created == kv.create_revision,
        };
        let hash = self.keys.hash(&kv.key);
        if !self.newest.insert(hash, newest).is_none_or(follows) {
            self.keys.whole_from.insert(hash, rev);
        }
    }

    pub fn finish(mut self) -> Keys {
        self.keys.has_any = !self.newest.is_empty();
        let leases = self.newest.into_values().map(|newest| newest.lease);
        self.keys.leases.extend(leases.filter(|id| *id != 0));
        self.keys
    }
}
