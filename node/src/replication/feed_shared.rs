//! The feed's state, as the driver, the feed's connections, reports and metrics share it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use parking_lot::Mutex;
use prometheus::{IntCounter, IntCounterVec, Opts};
use standby_core::feed::{SourceKind, Subscription};
use standby_core::{Epoch, Index};
use standby_store::volume::FeedSettings;
use tokio::sync::watch;

use super::shared::Stopwatch;
use crate::tls::CertifiedSite;

/// A node that this node feeds.
#[derive(Clone, Debug)]
pub struct SubscriberInfo {
    /// The name that it gave.
    pub name: String,
    /// Its site, unless it belongs to this Kubernetes cluster.
    pub site: Option<CertifiedSite>,
    /// Its commit index.
    pub commit: Index,
    /// The size of the committed entries that it lacks.
    pub lag_bytes: u64,
    /// It still needs the entries after this index.
    pub needs_after: Index,
    /// It is being sent a snapshot.
    pub in_snapshot: bool,
}

/// A site's announcement of a new history. The greatest one is reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Superseded {
    /// The site is listed as one that may take over.
    pub may_take_over: bool,
    /// The epoch of its forced promotion.
    pub epoch: Epoch,
    /// The site's name.
    pub site: String,
}

/// The feed's shared state.
#[derive(Debug)]
pub struct FeedShared {
    /// The process is never promoted (V12).
    pub never_promoted: bool,
    /// The operator's configuration; `None` if the cluster uses no feed.
    pub settings: watch::Sender<Option<FeedSettings>>,
    /// The replica's latest subscription.
    pub subscription: Mutex<Option<Subscription>>,
    /// The feed port is open.
    pub listening: AtomicBool,
    /// A former home has taken this site's latest announcement.
    pub announced: AtomicBool,
    /// Another site's announcement.
    pub superseded_by: Mutex<Option<Superseded>>,
    /// When the certificate in `--site-dir` expires; zero without one.
    pub credential_expires_unix: AtomicI64,
    /// Bytes sent to subscribers.
    pub sent_bytes: IntCounter,
    /// Bytes received from sources, by their kind.
    pub all_received_bytes: IntCounterVec,
    /// Runs since the last warning about a connection.
    pub warning: Stopwatch,
    subscribers: Mutex<BTreeMap<u64, SubscriberInfo>>,
    registrations: AtomicU64,
}

impl Default for FeedShared {
    fn default() -> Self {
        let sent = Opts::new(
            "standby_node_feed_sent_bytes_total",
            "Bytes sent to subscribers of the feed.",
        );
        let received = Opts::new(
            "standby_node_feed_received_bytes_total",
            "Bytes received from the feed's sources.",
        );
        let received = IntCounterVec::new(received, &["source_kind"]);
        let shared = Self {
            never_promoted: false,
            settings: watch::Sender::new(None),
            subscription: Mutex::new(None),
            listening: AtomicBool::new(false),
            announced: AtomicBool::new(false),
            superseded_by: Mutex::new(None),
            credential_expires_unix: AtomicI64::new(0),
            sent_bytes: IntCounter::with_opts(sent).expect("the metric's name is valid"),
            all_received_bytes: received.expect("the metric's name and label are valid"),
            warning: Stopwatch::default(),
            subscribers: Mutex::default(),
            registrations: AtomicU64::new(0),
        };
        // A rate needs the counter to exist before its first increase.
        for kind in [SourceKind::Home, SourceKind::Member, SourceKind::Remote] {
            shared.received_bytes(kind).reset();
        }
        shared
    }
}

impl FeedShared {
    /// Counts the bytes from sources of one kind.
    #[must_use]
    pub fn received_bytes(&self, kind: SourceKind) -> IntCounter {
        let label = match kind {
            SourceKind::Home => "home",
            SourceKind::Member => "member",
            SourceKind::Remote => "remote",
        };
        self.all_received_bytes.with_label_values(&[label])
    }

    /// Whether `site` is listed as one that may take over.
    #[must_use]
    pub fn may_take_over(&self, site: &str) -> bool {
        let settings = self.settings.borrow();
        let mut listed = settings.iter().flat_map(|settings| &settings.sites);
        listed.any(|listed| listed.name == site && listed.may_take_over)
    }

    /// Lists a subscriber until the result is dropped.
    #[must_use]
    pub fn register(&self, info: SubscriberInfo) -> Registration<'_> {
        let id = self.registrations.fetch_add(1, Ordering::Relaxed);
        self.subscribers.lock().insert(id, info);
        Registration { feed: self, id }
    }

    /// The nodes that this node feeds.
    #[must_use]
    pub fn subscribers(&self) -> Vec<SubscriberInfo> {
        self.subscribers.lock().values().cloned().collect()
    }
}

/// A subscriber's entry in [`FeedShared::subscribers`].
#[derive(Debug)]
pub struct Registration<'a> {
    feed: &'a FeedShared,
    id: u64,
}

impl Registration<'_> {
    /// Changes the entry.
    pub fn update(&self, change: impl FnOnce(&mut SubscriberInfo)) {
        if let Some(info) = self.feed.subscribers.lock().get_mut(&self.id) {
            change(info);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.feed.subscribers.lock().remove(&self.id);
    }
}
