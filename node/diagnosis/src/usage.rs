//! Sums up the space that a database's keys take, for the command `usage`.
//!
//! For etcd, keys are grouped by prefix. For ZEO, a key is an object, and objects are grouped by class.

use serde::{Deserialize, Serialize};

use crate::groups::{Figures, Groups};
use crate::limits::USAGE_GROUPS_MAX;
use crate::text::{escape, shorten};

/// The class of a ZODB record that is encrypted or no pickle.
pub const UNKNOWN_CLASS: &str = "(unknown)";

/// The size of some keys, as clients wrote them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Size {
    /// The keys that exist.
    pub keys: u64,
    /// The size of their current versions.
    pub live_bytes: u64,
    /// The replaced versions and the deletions that are still stored.
    pub history_versions: u64,
    /// The size of the replaced versions and the deletions.
    pub history_bytes: u64,
}

impl Size {
    /// Live data and history together.
    pub const fn bytes(&self) -> u64 {
        self.live_bytes.saturating_add(self.history_bytes)
    }
}

impl Figures for Size {
    fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_versions += other.history_versions;
        self.history_bytes += other.history_bytes;
    }

    fn weight(&self) -> u64 {
        self.bytes()
    }
}

/// A prefix or a class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// Its name.
    pub name: String,
    /// Its size.
    #[serde(flatten)]
    pub size: Size,
}

/// A key with a large current version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Large {
    /// The key.
    pub name: String,
    /// The size of its current version.
    pub bytes: u64,
}

/// A key with many versions in the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewritten {
    /// The key.
    pub name: String,
    /// The number of its versions in the history.
    pub versions: u64,
    /// The size of its versions in the history.
    pub bytes: u64,
}

/// What an etcd user with a quota stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TenantUsage {
    /// Its name.
    pub user: String,
    /// The size of all retained versions in its writable ranges.
    pub disk_bytes: u64,
    /// The memory of their keys.
    pub memory_bytes: u64,
    /// What counts toward the quota.
    pub used_bytes: u64,
    /// The quota.
    pub quota_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct History {
    versions: u64,
    bytes: u64,
}

impl Figures for History {
    fn add(&mut self, other: &Self) {
        self.versions += other.versions;
        self.bytes += other.bytes;
    }

    fn weight(&self) -> u64 {
        self.versions
    }
}

/// The result of a scan. Each list has its largest entry first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Usage {
    /// The etcd revision that was scanned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<i64>,
    /// The last ZODB transaction that was scanned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_transaction: Option<String>,
    /// The size of the whole database. For etcd, it is what counts toward the quota.
    pub database_bytes: u64,
    /// The size at which writes are refused.
    pub quota_bytes: Option<u64>,
    /// The largest tenants, if they have a quota.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tenants: Vec<TenantUsage>,
    /// The sum of `groups` and `rest`.
    pub total: Size,
    /// The largest groups.
    pub groups: Vec<Group>,
    /// The sum of all other groups.
    pub rest: Size,
    /// The largest keys.
    pub largest: Vec<Large>,
    /// The keys with the most history.
    pub most_rewritten: Vec<Rewritten>,
    /// Why figures may be inexact.
    pub warnings: Vec<String>,
}

/// Sums up a scan in bounded memory.
#[derive(Debug)]
pub struct Tally {
    rows: usize,
    total: Size,
    groups: Groups<Size>,
    largest: Vec<Large>,
    rewritten: Groups<History>,
}

impl Tally {
    /// Starts a report with up to `rows` entries in each list.
    pub fn new(rows: usize) -> Self {
        Self {
            rows,
            total: Size::default(),
            groups: Groups::new(USAGE_GROUPS_MAX),
            largest: Vec::new(),
            rewritten: Groups::new(USAGE_GROUPS_MAX),
        }
    }

    /// Counts versions of `key`. Its history may come in several calls.
    pub fn add(&mut self, group: &[u8], key: &[u8], size: Size) {
        self.total.add(&size);
        self.groups.add(shorten(group), &size);
        if size.keys > 0 {
            let bytes = size.live_bytes;
            let at = self.largest.partition_point(|large| large.bytes >= bytes);
            if at < self.rows {
                self.largest.truncate(self.rows - 1);
                let name = escape(key);
                self.largest.insert(at, Large { name, bytes });
            }
        }
        if size.history_versions > 0 {
            let versions = size.history_versions;
            let bytes = size.history_bytes;
            self.rewritten
                .add(shorten(key), &History { versions, bytes });
        }
    }

    /// The report, without the facts about the database as a whole.
    pub fn finish(mut self) -> Usage {
        let mut usage = Usage {
            total: self.total,
            largest: self.largest,
            ..Usage::default()
        };
        for (name, size) in self.groups.take_heaviest(self.rows) {
            let name = escape(&name);
            usage.groups.push(Group { name, size });
        }
        usage.rest = self.groups.rest;
        for (name, history) in self.rewritten.take_heaviest(self.rows) {
            usage.most_rewritten.push(Rewritten {
                name: escape(&name),
                versions: history.versions,
                bytes: history.bytes,
            });
        }
        let overflow_warning = |what| {
            format!(
                "there are more than {USAGE_GROUPS_MAX} {what}, so their rows are lower bounds; \
                 the total is exact, and a longer prefix narrows the scan"
            )
        };
        if self.groups.overflowed {
            usage.warnings.push(overflow_warning("groups"));
        }
        if self.rewritten.overflowed {
            usage.warnings.push(overflow_warning("keys with history"));
        }
        usage
    }
}

#[cfg(test)]
mod tests;
