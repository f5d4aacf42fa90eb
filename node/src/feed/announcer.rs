//! After a forced promotion of this site, announces the new history to the former home, so that its
//! operator can fence it once the link returns.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use standby_core::Epoch;
use standby_core::feed::limits::SILENT_AFTER;
use standby_core::feed::{Failure, Reply, Request, Source};
use tokio_util::codec::Framed;

use super::dial::classify;
use super::wire::{self, Packet};
use super::{FeedContext, codec};
use crate::limits::{FEED_ANNOUNCE_EVERY_MS, FEED_REQUEST_BYTES, PEER_WARNING_EVERY_MS};

/// Announces for as long as endpoints are configured, because the former home's nodes keep an
/// announcement only in memory.
pub(super) async fn run<O: Send + 'static>(context: Arc<FeedContext<O>>) {
    let mut settings = context.feed().settings.subscribe();
    loop {
        let current = settings.borrow_and_update().clone().unwrap_or_default();
        if context.site_dir.is_some() {
            // Publishes the expiry of a replaced credential, although no connection needs it yet.
            let _ = context.site_credential().await;
        }
        let announced = announce_to_all(&context, &current.announce_to).await;
        if context.feed().announced.swap(announced, Ordering::Relaxed) != announced {
            context.report_now();
        }
        let pause = Duration::from_millis(FEED_ANNOUNCE_EVERY_MS);
        // Either event starts the next round.
        let _ = tokio::time::timeout(pause, settings.changed()).await;
    }
}

/// Returns whether any endpoint took the announcement.
async fn announce_to_all<O: Send + 'static>(
    context: &FeedContext<O>,
    endpoints: &[Source],
) -> bool {
    if endpoints.is_empty() {
        return false;
    }
    let Ok(offer) = context.offer().await else {
        return false;
    };
    // A forced promotion that has committed nothing supersedes nothing.
    if offer.history == Epoch(0) || offer.log.last.epoch < offer.history {
        return false;
    }
    let cluster_id = offer.cluster_id;
    let epoch = offer.history;
    let request = Request::Announce { cluster_id, epoch };
    let attempts = endpoints
        .iter()
        .map(|endpoint| attempt(context, endpoint, &request));
    futures::future::join_all(attempts).await.contains(&true)
}

async fn attempt<O: Send + 'static>(
    context: &FeedContext<O>,
    endpoint: &Source,
    request: &Request,
) -> bool {
    let limit = Duration::from_micros(SILENT_AFTER.0);
    let outcome = tokio::time::timeout(limit, announce(context, endpoint, request)).await;
    let Err(error) = outcome.unwrap_or_else(|_| Err(Failure::unreachable("timed out"))) else {
        return true;
    };
    if context.feed().warning.restart_after(PEER_WARNING_EVERY_MS) {
        let address = &endpoint.address;
        tracing::warn!(address, %error, "cannot announce the new history to the former home");
    }
    false
}

async fn announce<O: Send + 'static>(
    context: &FeedContext<O>,
    endpoint: &Source,
    request: &Request,
) -> Result<(), Failure> {
    let mut frames = Framed::new(context.connect(endpoint).await?, codec(FEED_REQUEST_BYTES));
    let sent = frames.send(wire::encode_request(request, &context.build()));
    sent.await.map_err(|error| classify(endpoint, &error))?;
    let frame = frames.next().await.transpose();
    let frame = frame.map_err(|error| classify(endpoint, &error))?;
    match frame.map(|frame| wire::decode(frame.freeze())) {
        Some(Ok(Packet::Reply(Reply::Announced))) => Ok(()),
        Some(Ok(Packet::Reply(Reply::Refused(failure)))) => Err(failure),
        _ => Err(Failure::unreachable("it did not answer the announcement")),
    }
}
