//! What a node reports about the background verification of its files.

use jiff::Timestamp;

/// The progress and the results of a node's scrub.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubReport {
    /// The pass in progress.
    pub pass: Option<ScrubPass>,
    /// The latest requests whose passes have ended.
    pub answered: Vec<String>,
    /// When the last pass without findings ended, on the node's clock. For display only.
    pub last_clean: Option<Timestamp>,
    /// The first few damaged files.
    pub findings: Vec<ScrubFinding>,
    /// A random ID that stays the same while there are findings. Empty without any.
    pub damage_id: String,
    /// Why the pass cannot continue, for a reason other than damage.
    pub failure: Option<String>,
    /// The revision at which this node proposes to compare hashes. Zero if it proposes none.
    pub proposed_revision: i64,
    /// The last hash that the node computed.
    pub hash: Option<KvHash>,
}

/// The progress of one pass over a node's files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubPass {
    /// The bytes read so far.
    pub verified_bytes: u64,
    /// An estimate, which is never below `verified_bytes`.
    pub total_bytes: u64,
}

/// A damaged file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubFinding {
    /// The path, relative to the data directory.
    pub file: String,
    /// What is wrong with the file.
    pub problem: String,
}

/// A result of etcd's `HashKV`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KvHash {
    /// The last revision that the hash covers.
    pub revision: i64,
    /// The node's compacted revision at the time.
    pub compacted: i64,
    /// The hash.
    pub hash: u32,
}

impl ScrubReport {
    /// Whether a pass that began after the node received `request` has ended.
    #[must_use]
    pub fn has_answered(&self, request: &str) -> bool {
        self.answered.iter().any(|answered| answered == request)
    }

    /// Whether the node has verified all its files since `request`, and knows of no damage.
    #[must_use]
    pub fn is_clean_for(&self, request: &str) -> bool {
        self.has_answered(request) && self.findings.is_empty() && self.failure.is_none()
    }
}

impl KvHash {
    /// Whether the two hashes cover the same revisions and differ.
    #[must_use]
    pub fn contradicts(&self, other: &Self) -> bool {
        (self.revision, self.compacted) == (other.revision, other.compacted)
            && self.hash != other.hash
    }
}
