//! Finds which of a file's missing blobs an application can still open. Old sites often lack the
//! blobs of deleted content, which is harmless.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use standby_zeo_protocol::datafs::Record;
use standby_zeo_protocol::{Oid, record};

/// The most files that the description names.
const NAMED_MAX: usize = 20;

/// The current revisions of the records that were added.
#[derive(Default)]
pub(super) struct Current {
    references: HashMap<Oid, Box<[Oid]>>,
    missing: BTreeMap<Oid, PathBuf>,
    /// Whether a record hides its references, so that any object may be reachable.
    has_hidden: bool,
}

impl Current {
    /// Adds the next record, and the path of its blob if that is `missing`.
    pub fn add(&mut self, record: &Record, missing: Option<PathBuf>) {
        let mut references = Vec::new();
        if let Some(data) = &record.data {
            self.has_hidden |= record::references(data, |oid| references.push(oid)).is_err();
        }
        if references.is_empty() {
            self.references.remove(&record.oid);
        } else {
            self.references.insert(record.oid, references.into());
        }
        match missing {
            Some(path) => self.missing.insert(record.oid, path),
            None => self.missing.remove(&record.oid),
        };
    }

    pub fn describe_missing(mut self) -> String {
        let mut live = Vec::new();
        let mut unvisited = vec![Oid::ROOT];
        while let Some(oid) = unvisited.pop() {
            live.extend(self.missing.remove(&oid));
            unvisited.extend(self.references.remove(&oid).into_iter().flatten());
        }
        if self.has_hidden {
            live.extend(self.missing.into_values());
        }
        if live.is_empty() {
            return "no missing blob is live: all belong to old revisions or to deleted content"
                .into();
        }
        live.sort();
        let named = live
            .iter()
            .take(NAMED_MAX)
            .map(|path| path.display().to_string());
        let more = if live.len() > NAMED_MAX { ", ..." } else { "" };
        format!(
            "missing blobs that are live, and that the site will fail to open: {} ({}{more})",
            live.len(),
            named.collect::<Vec<_>>().join(", ")
        )
    }
}
