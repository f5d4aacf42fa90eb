//! The part of a node's report that concerns the feed, which carries committed entries to nodes
//! that never take over (V12).

use standby_core::Micros;

/// The feature that a node must report to serve or follow the feed.
pub const FEATURE_FEED: &str = "feed";

/// A node's part in the feed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedReport {
    /// Present exactly if the process never takes over.
    pub subscription: Option<Subscription>,
    /// The size of the entries that the process has applied since it started.
    pub committed_bytes: u64,
}

impl FeedReport {
    /// Zeroes the fields that change in normal operation.
    pub(super) fn clear_progress(&mut self) {
        self.committed_bytes = 0;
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
    pub failure: Option<FeedFailure>,
    /// One sentence that names the source and the cause of `failure`.
    pub failure_message: String,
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

/// Why a source does not feed a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedFailure {
    /// The source does not answer.
    Unreachable,
    /// The source has not committed everything that the node has.
    Behind,
    /// The node holds entries that are not part of the source's history.
    Diverged,
    /// The source belongs to another cluster.
    OtherCluster,
    /// The source serves another interface.
    OtherInterface,
    /// The source's format level is above what the node supports.
    NewerFormat,
    /// The source does not list the node's site.
    SiteNotListed,
    /// One side does not trust the other's certificate.
    CertificateRejected,
    /// A certificate has expired.
    CertificateExpired,
}
