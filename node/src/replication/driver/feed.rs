//! The driver's part in the feed: its settings, the subscriber's outputs and status, and the log
//! that is retained for subscribers.

use std::sync::atomic::Ordering;

use standby_core::feed::{self, Subscription};
use standby_core::replica::Input;
use standby_core::{Index, Micros};
use standby_store::volume::FeedSettings;

use super::Driver;
use crate::limits::{FEED_RETAIN_FACTOR, LOG_RETAIN_DISK_DIVISOR};
use crate::replication::LogJob;

impl<O: Send + 'static> Driver<O> {
    pub(super) fn set_feed_settings(&mut self, settings: Option<FeedSettings>) {
        let published = &self.parts.shared.feed.settings;
        if *published.borrow() == settings {
            return;
        }
        published.send_replace(settings.clone());
        self.log_job(LogJob::StoreFeed(settings));
        self.pass_sources();
    }

    /// Gives the replica its sources, once the feed's tasks can dial them.
    pub(super) fn pass_sources(&mut self) {
        let settings = self.parts.shared.feed.settings.borrow().clone();
        if self.feed_outputs.is_some() {
            let sources = feed::Input::Sources(settings.unwrap_or_default().sources);
            let now = self.parts.clock.now();
            self.parts.replica.step(now, Input::Feed(sources));
        }
    }

    pub(super) fn execute_feed(&self, output: feed::Output) {
        if output == feed::Output::MarkCommittedOnly {
            self.log_job(LogJob::MarkCommittedOnly);
        } else if let Some(outputs) = &self.feed_outputs {
            // The task stops only when the process exits.
            let _ = outputs.send(output);
        }
    }

    /// Publishes the subscription, if there is one, and triggers a report if it changed materially.
    pub(super) fn publish_subscription(&self, now: Micros) -> Option<Subscription> {
        let current = self.parts.replica.subscription(now)?;
        let published = &self.parts.shared.feed.subscription;
        let before = published.lock().replace(current.clone());
        let digest = |subscription: &Subscription| {
            let failure = subscription
                .failure
                .as_ref()
                .map(|(_, failure)| failure.kind);
            (
                subscription.state,
                subscription.source.clone(),
                subscription.attached,
                failure,
            )
        };
        if before.as_ref().map(digest) != Some(digest(&current)) {
            log_subscription(&current);
            self.parts.changed.send_modify(|count| *count += 1);
        }
        Some(current)
    }

    /// The index after which connected subscribers still need the log. One that is too far behind
    /// does not count, and resyncs from a snapshot.
    pub(super) fn needed_by_subscribers(&self) -> Option<Index> {
        let shared = &self.parts.shared;
        let affordable = shared.disk.total_bytes.load(Ordering::Relaxed) / LOG_RETAIN_DISK_DIVISOR;
        let bound = self.parts.retain_bytes.saturating_mul(FEED_RETAIN_FACTOR);
        let within = |index: &Index| self.parts.tail.bytes_after(*index) <= bound.min(affordable);
        let subscribers = shared.feed.subscribers().into_iter();
        subscribers
            .map(|subscriber| subscriber.needs_after)
            .filter(within)
            .min()
    }
}

fn log_subscription(subscription: &Subscription) {
    let state = subscription.state;
    let attached = subscription.attached;
    if let Some((source, error)) = &subscription.failure {
        let source = &source.name;
        let reason = error.kind;
        tracing::warn!(?state, source, ?reason, %error, "a source does not feed this node");
    } else {
        let source = subscription.source.as_ref().map(|source| &source.name);
        tracing::info!(?state, source, attached, "the feed's state changed");
    }
}
