//! The part of a node's report that concerns the feed, which carries committed entries to nodes
//! that never take over (V12).

use jiff::Timestamp;
use standby_api::reasons::SiteReason;
use standby_core::{Epoch, Micros};

/// A node's part in the feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedReport {
    /// Present exactly if the process never takes over.
    pub subscription: Option<Subscription>,
    /// The size of the entries that the process has applied since it started.
    pub committed_bytes: u64,
    /// The nodes of other sites that this node feeds.
    pub sites: Vec<SiteSubscriber>,
    /// Another site has announced a forced promotion above this node's epoch.
    pub superseded_by: Option<Superseded>,
}

/// A node of another site, as its source sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteSubscriber {
    /// The site's name, from its certificate.
    pub site: String,
    /// The size of the committed entries that it lacks.
    pub lag_bytes: u64,
    /// It is receiving a snapshot.
    pub in_snapshot: bool,
    /// When the certificate that it presented expires.
    pub certificate_expires: Option<Timestamp>,
}

/// Another site's forced promotion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Superseded {
    /// The site's name, from its certificate.
    pub site: String,
    /// The epoch of the promotion.
    pub epoch: Epoch,
}

impl FeedReport {
    /// Zeroes the fields that change in normal operation.
    pub(super) fn clear_progress(&mut self) {
        self.committed_bytes = 0;
        for subscriber in &mut self.sites {
            subscriber.lag_bytes = 0;
        }
        if let Some(subscription) = &mut self.subscription {
            (subscription.lag, subscription.lag_bytes) = (Micros(0), 0);
        }
    }
}

/// The feed as a node that never takes over sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    /// What the node is receiving.
    pub state: FeedState,
    /// The name of the current source. Empty while connecting.
    pub source: String,
    /// Upper bound on the age of the node's data.
    pub lag: Micros,
    /// The node has not been current since it started, so `lag` is only a lower bound.
    pub lag_unknown: bool,
    /// The size of the committed entries that it lacked at the last contact with a source.
    pub lag_bytes: u64,
    /// A serving primary was recently reachable through the chain of sources.
    pub attached: bool,
    /// The node has a state and serves reads.
    pub readable: bool,
    /// The most serious reason why no source feeds it.
    pub failure: Option<SiteReason>,
    /// One sentence that names the source and the cause of `failure`.
    pub failure_message: String,
    /// When the certificate with which it connects to another site expires.
    pub certificate_expires: Option<Timestamp>,
}

/// What a subscriber is receiving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FeedState {
    /// No source has accepted it.
    #[default]
    Connecting,
    /// Entries.
    Streaming,
    /// A snapshot.
    Resyncing,
}
