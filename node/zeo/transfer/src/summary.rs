//! The outcome of an import or export.

use std::fmt;

use indicatif::HumanBytes;
use standby_zeo_protocol::Tid;
use standby_zeo_protocol::datafs::Record;

/// What was copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// Transactions copied.
    pub transactions: u64,
    /// Transactions that the target already had.
    pub already_present: u64,
    /// Object revisions copied.
    pub records: u64,
    /// Blob files copied.
    pub blobs: u64,
    /// The size of the copied records and blobs.
    pub bytes: u64,
    /// Damaged parts that an export left out. `warnings` lists them.
    pub skipped: u64,
    /// The newest transaction of the copy; zero if it has none.
    pub last: Tid,
    /// What the user should know about the copy.
    pub warnings: Vec<String>,
}

impl Summary {
    pub(crate) fn add_record(&mut self, record: &Record) {
        self.records += 1;
        self.bytes += record.data.as_ref().map_or(0, |data| data.len() as u64);
    }

    pub(crate) fn add_blob(&mut self, size: u64) {
        self.blobs += 1;
        self.bytes += size;
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            transactions,
            records,
            blobs,
            last,
            ..
        } = self;
        let bytes = HumanBytes(self.bytes);
        write!(
            f,
            "{transactions} transactions, {records} records and {blobs} blobs ({bytes})"
        )?;
        if self.already_present > 0 {
            write!(
                f,
                "; {} transactions were already present",
                self.already_present
            )?;
        }
        write!(f, "; the last transaction is {last}")?;
        self.warnings
            .iter()
            .try_for_each(|warning| write!(f, "\nwarning: {warning}"))
    }
}

/// Counts the findings of one kind, and keeps the first.
#[derive(Default)]
pub(crate) struct Findings<T = String> {
    pub count: u64,
    pub first: T,
}

impl<T> Findings<T> {
    pub fn add(&mut self, finding: T) {
        if self.count == 0 {
            self.first = finding;
        }
        self.count += 1;
    }
}

impl Findings {
    pub fn summary(&self, kind: &str) -> Option<String> {
        let Self { count, first } = self;
        (*count > 0).then(|| format!("{kind}: {count} (the first: {first})"))
    }
}
