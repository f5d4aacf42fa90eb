//! What an export leaves out, and whether that affects the current state or only the history.

use std::collections::BTreeMap;

use standby_zeo_protocol::{Oid, Tid};

use crate::history::Damage;
use crate::limits::EXPORT_SKIPPED_LISTED_MAX;

#[derive(Default)]
pub(super) struct Skipped {
    pub count: u64,
    listed: Vec<Damage>,
    /// The objects whose newest revision so far is damaged.
    current: BTreeMap<Oid, Tid>,
}

impl Skipped {
    pub fn add(&mut self, damage: Damage) {
        self.count += 1;
        if let Some(oid) = damage.oid {
            let newest = self.current.entry(oid).or_insert(damage.tid);
            *newest = damage.tid.max(*newest);
        }
        if self.listed.len() < EXPORT_SKIPPED_LISTED_MAX {
            self.listed.push(damage);
        }
    }

    /// Notes an exported revision, which supersedes earlier ones.
    pub fn exported(&mut self, oid: Oid, tid: Tid) {
        if self.current.get(&oid).is_some_and(|damaged| *damaged < tid) {
            self.current.remove(&oid);
        }
    }

    /// A summary, and a line for each part.
    pub fn warnings(mut self) -> Vec<String> {
        if self.count == 0 {
            return Vec::new();
        }
        let effect = match self.current.len() {
            0 => "the current state is whole".to_owned(),
            count => format!("objects that are missing, outdated or without their blob: {count}"),
        };
        let mut lines = vec![format!(
            "the export is incomplete; damaged parts left out: {}; {effect}",
            self.count
        )];
        self.listed.sort_by_key(|damage| (damage.tid, damage.oid));
        lines.extend(self.listed.iter().map(|damage| {
            let current = damage.oid.and_then(|oid| self.current.get(&oid));
            let place = if current == Some(&damage.tid) {
                "the current state"
            } else {
                "the history"
            };
            format!("left out of {place}: {}", damage.message)
        }));
        let unlisted = self.count - self.listed.len() as u64;
        if unlisted > 0 {
            lines.push(format!("{unlisted} more parts are not listed"));
        }
        lines
    }
}
