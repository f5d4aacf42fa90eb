//! The feed in the control protocol: the operator's configuration, and the node's report.

use std::sync::atomic::Ordering;

use standby_control::v1;
use standby_core::feed::{FailureKind, Source, SourceKind, State, Subscription};
use standby_store::volume::{FeedSettings, Site};

use crate::limits::FEED_LIST_MAX;
use crate::replication::{Shared, SubscriberInfo};

/// Why a feed configuration is not taken.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidFeed {
    #[error("feed.{0} has {1} items, but at most {FEED_LIST_MAX} are valid")]
    TooLong(&'static str, usize),
    #[error("this node's version does not know the kind {1} of the feed source {0:?}")]
    UnknownKind(String, i32),
}

pub(super) fn settings(config: &v1::FeedConfig) -> Result<FeedSettings, InvalidFeed> {
    for (field, count) in [
        ("sources", config.sources.len()),
        ("sites", config.sites.len()),
        ("announce_to", config.announce_to.len()),
    ] {
        if count > FEED_LIST_MAX {
            return Err(InvalidFeed::TooLong(field, count));
        }
    }
    let sources = |list: &[v1::FeedSource]| list.iter().map(source).collect::<Result<_, _>>();
    let site = |site: &v1::FeedSite| Site {
        name: site.name.clone(),
        may_take_over: site.may_take_over,
    };
    Ok(FeedSettings {
        sources: sources(&config.sources)?,
        sites: config.sites.iter().map(site).collect(),
        announce_to: sources(&config.announce_to)?,
    })
}

fn source(source: &v1::FeedSource) -> Result<Source, InvalidFeed> {
    let name = source.name.clone();
    let address = source.address.clone();
    let kind = match v1::FeedSourceKind::try_from(source.kind) {
        Ok(v1::FeedSourceKind::Home) => SourceKind::Home,
        Ok(v1::FeedSourceKind::Member) => SourceKind::Member,
        Ok(v1::FeedSourceKind::Remote) => SourceKind::Remote,
        Err(_) => return Err(InvalidFeed::UnknownKind(name, source.kind)),
    };
    Ok(Source {
        name,
        address,
        kind,
    })
}

pub(super) fn report(shared: &Shared) -> Option<v1::FeedReport> {
    let feed = &shared.feed;
    if !feed.never_promoted && feed.settings.borrow().is_none() {
        return None;
    }
    let current = feed.subscription.lock().clone();
    let superseded = feed.superseded_by.lock().clone();
    Some(v1::FeedReport {
        subscription: current.map(|current| subscription(current, shared)),
        listening: feed.listening.load(Ordering::Relaxed),
        subscribers: feed.subscribers().into_iter().map(subscriber).collect(),
        superseded_by: superseded.map(|rival| v1::Superseded {
            site: rival.site,
            epoch: rival.epoch.0,
            may_take_over: rival.may_take_over,
        }),
        announced: feed.announced.load(Ordering::Relaxed),
    })
}

fn subscriber(info: SubscriberInfo) -> v1::FeedSubscriber {
    v1::FeedSubscriber {
        name: info.name,
        certificate_expires_unix: info.site.as_ref().map_or(0, |site| site.expires_unix),
        site: info.site.map_or_default(|site| site.name),
        commit_index: info.commit.0,
        lag_bytes: info.lag_bytes,
        in_snapshot: info.in_snapshot,
    }
}

fn subscription(current: Subscription, shared: &Shared) -> v1::Subscription {
    let state = match current.state {
        State::Connecting => v1::FeedState::Connecting,
        State::Streaming => v1::FeedState::Streaming,
        State::Resyncing => v1::FeedState::Resyncing,
    };
    let (failure, failure_message) = match current.failure {
        None => (v1::FeedFailure::None, String::new()),
        Some((source, error)) => (
            failure(error.kind),
            format!(
                "the source {} does not feed this node: {error}",
                source.name
            ),
        ),
    };
    v1::Subscription {
        state: state.into(),
        source: current.source.map_or_default(|source| source.name),
        lag_ms: current.lag.as_millis(),
        lag_unknown: current.lag_unknown,
        lag_bytes: current.lag_bytes,
        attached: current.attached,
        readable: shared.is_readable(),
        failure: failure.into(),
        failure_message,
        certificate_expires_unix: shared.feed.credential_expires_unix.load(Ordering::Relaxed),
    }
}

fn failure(kind: FailureKind) -> v1::FeedFailure {
    match kind {
        FailureKind::Unreachable => v1::FeedFailure::Unreachable,
        FailureKind::Behind => v1::FeedFailure::Behind,
        FailureKind::NoCredential => v1::FeedFailure::NoCredential,
        FailureKind::CertificateRejected => v1::FeedFailure::CertificateRejected,
        FailureKind::CertificateExpired => v1::FeedFailure::CertificateExpired,
        FailureKind::SiteNotListed => v1::FeedFailure::SiteNotListed,
        FailureKind::NewerFormat => v1::FeedFailure::NewerFormat,
        FailureKind::OtherInterface => v1::FeedFailure::OtherInterface,
        FailureKind::OtherCluster => v1::FeedFailure::OtherCluster,
        FailureKind::Diverged => v1::FeedFailure::Diverged,
    }
}

#[cfg(test)]
mod tests;
