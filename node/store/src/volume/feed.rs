//! The node's part in the feed, stored so that a replica group heals without an operator, and what
//! is known to be committed in its log (V12).

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use standby_core::Position;
use standby_core::feed::Source;

use super::checksummed::{self, Record};
use super::directory::Volume;
use super::error::VolumeError;

pub(super) const FEED_FILE: &str = "feed";

/// A site that the feed port admits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Site {
    /// The site's name, as in its certificate.
    pub name: String,
    /// Whether its forced promotion supersedes this site.
    pub may_take_over: bool,
}

/// The feed's configuration, as the operator pushed it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FeedSettings {
    /// The node's sources, most preferred first.
    pub sources: Vec<Source>,
    /// The sites that may subscribe.
    pub sites: Vec<Site>,
    /// The former home's endpoints, after a forced promotion of this site.
    pub announce_to: Vec<Source>,
}

/// How much of the log is known to be committed, beyond what the state has applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Committed {
    /// All of it, because only the feed appends to it.
    All,
    /// The log up to this position, where it ended when the node became a candidate.
    Through(Position),
}

/// The contents of the feed file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredFeed {
    /// `None` if the cluster uses no feed.
    pub settings: Option<FeedSettings>,
    /// `None` if the node has always been a candidate.
    pub committed: Option<Committed>,
}

impl Record for StoredFeed {
    const MAGIC: &'static str = "standby-feed";
    const VERSIONS: RangeInclusive<u32> = 1..=1;
}

impl Volume {
    /// Returns the feed file's contents, which are empty if it was never written.
    ///
    /// # Errors
    /// [`VolumeError::Damaged`] or [`VolumeError::Version`] if the file cannot be read.
    pub fn load_feed(&self) -> Result<StoredFeed, VolumeError> {
        Ok(checksummed::read(self.dir(), FEED_FILE)?.unwrap_or_default())
    }

    /// Atomically and durably changes the feed file. Writes nothing if `change` changes nothing.
    ///
    /// # Errors
    /// Like [`Volume::load_feed`], or [`VolumeError::Io`].
    pub fn update_feed(&mut self, change: impl FnOnce(&mut StoredFeed)) -> Result<(), VolumeError> {
        let before = self.load_feed()?;
        let mut after = before.clone();
        change(&mut after);
        if after == before {
            return Ok(());
        }
        checksummed::write(self.dir(), FEED_FILE, &after)
    }
}
