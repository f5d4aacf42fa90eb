//! The feed port. It is open while the operator has configured a feed, so that adding the first
//! replica group restarts no pod. It admits the cluster's nodes and the listed sites.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_core::feed::limits::DIAL_TIMEOUT;
use standby_core::feed::{Failure, FailureKind};
use standby_interface::{Slot, Slots, accept};
use standby_store::volume::FeedSettings;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{FeedContext, source};
use crate::limits::{
    FEED_BIND_RETRY_MS, FEED_LINGER_MS, FEED_SUBSCRIBERS_MAX, HANDSHAKES_MAX, PEER_WARNING_EVERY_MS,
};
use crate::peers::network::Accept;
use crate::tls::CertifiedSite;

/// Opens and closes the port as the settings come and go.
pub(super) async fn run<O: Send + 'static>(context: Arc<FeedContext<O>>) {
    let mut settings = context.feed().settings.subscribe();
    // The sender lives as long as `context`.
    while settings.wait_for(Option::is_some).await.is_ok() {
        let removed = async { drop(settings.wait_for(Option::is_none).await) };
        tokio::select! {
            () = removed => {}
            () = listen(&context) => {}
        }
        context.feed().listening.store(false, Ordering::Relaxed);
        tracing::info!("closed the feed port");
    }
}

/// Accepts connections. Dropping the future closes them all.
async fn listen<O: Send + 'static>(context: &Arc<FeedContext<O>>) {
    let address = context.address;
    let listener = loop {
        match standby_interface::listen(address) {
            Ok(listener) => break listener,
            // The cluster's own replication must not depend on this port.
            Err(error) => warn(context, &format!("cannot listen on {address}: {error}")),
        }
        sleep(Duration::from_millis(FEED_BIND_RETRY_MS)).await;
    };
    tracing::info!(%address, "opened the feed port");
    context.feed().listening.store(true, Ordering::Relaxed);
    context.report_now();
    // A subscriber keeps its slot after the handshake, so the limit covers both kinds of connection.
    let slots = Slots::new(HANDSHAKES_MAX + FEED_SUBSCRIBERS_MAX);
    let subscribers = Arc::new(Semaphore::new(FEED_SUBSCRIBERS_MAX));
    let mut connections = JoinSet::new();
    loop {
        let stream = accept("feed", || Accept::accept(&listener)).await;
        let source = stream.peer_addr().ok().map(|address| address.ip());
        let slot = slots.acquire(source).await;
        let context = Arc::clone(context);
        let subscribers = Arc::clone(&subscribers);
        connections.spawn(slot.eviction().run_until_cancelled_owned(async move {
            serve(&context, stream, &slot, &subscribers).await;
        }));
        while connections.try_join_next().is_some() {}
    }
}

fn warn<O: Send + 'static>(context: &FeedContext<O>, error: &str) {
    if context.feed().warning.restart_after(PEER_WARNING_EVERY_MS) {
        tracing::warn!(error, "the feed port failed to admit a subscriber");
    }
}

async fn serve<O: Send + 'static>(
    context: &FeedContext<O>,
    mut stream: TcpStream,
    slot: &Slot,
    subscribers: &Semaphore,
) {
    if let Some(tls) = &context.node.tls {
        let limit = Duration::from_micros(DIAL_TIMEOUT.0);
        match timeout(limit, tls.accept_feed(&mut stream)).await {
            Ok(Ok((stream, site))) => admit(context, stream, site, slot, subscribers).await,
            Ok(Err(error)) if error.is_disconnect() => {}
            Ok(Err(error)) => warn(context, &error.to_string()),
            Err(_) => return,
        }
    } else {
        admit(context, &mut stream, None, slot, subscribers).await;
    }
    // Closing with unread data would send a reset, which can overtake the reason for a refusal.
    let linger = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await
    };
    let _ = timeout(Duration::from_millis(FEED_LINGER_MS), linger).await;
}

/// Serves an authenticated peer for as long as its site, if it has one, is listed.
async fn admit<O: Send + 'static>(
    context: &FeedContext<O>,
    stream: impl AsyncRead + AsyncWrite + Unpin,
    site: Option<CertifiedSite>,
    slot: &Slot,
    subscribers: &Semaphore,
) {
    let mut settings = context.feed().settings.subscribe();
    let is_unlisted = |settings: &Option<FeedSettings>| {
        let mut listed = settings.iter().flat_map(|settings| &settings.sites);
        site.as_ref()
            .is_some_and(|site| !listed.any(|entry| entry.name == site.name))
    };
    let unlisted = is_unlisted(&settings.borrow());
    if let Some(site) = site.as_ref().filter(|_| unlisted) {
        let detail = format!("it does not list the site {} in spec.feed.sites", site.name);
        warn(context, &format!("the site {} is not listed", site.name));
        return source::refuse(stream, Failure::new(FailureKind::SiteNotListed, detail)).await;
    }
    let Ok(_subscriber) = subscribers.try_acquire() else {
        let detail = format!("it already has {FEED_SUBSCRIBERS_MAX} subscribers");
        return source::refuse(stream, Failure::unreachable(detail)).await;
    };
    slot.identify();
    let revoked = async { drop(settings.wait_for(is_unlisted).await) };
    tokio::select! {
        () = revoked => tracing::info!(?site, "closed the feed of a site that is no longer listed"),
        () = source::serve(context, stream, site.as_ref()) => {}
    }
}
