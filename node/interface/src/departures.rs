//! Notifies the connections that come through a relay when that relay is about to stop.

use std::net::IpAddr;

use tokio::sync::broadcast::{self, error::RecvError};

/// How many announcements a connection may be behind before it misses the oldest.
const BACKLOG: usize = 256;

/// The addresses of relays that are stopping. Cheap to clone.
///
/// A relay passes TLS through, so only the server can ask its clients to reconnect while their
/// requests in flight finish.
#[derive(Clone, Debug)]
pub struct Departures {
    sender: broadcast::Sender<IpAddr>,
}

impl Default for Departures {
    fn default() -> Self {
        Self {
            sender: broadcast::Sender::new(BACKLOG),
        }
    }
}

impl Departures {
    /// Resolves the futures of [`Departures::of`] that exist for `relay`.
    pub fn announce(&self, relay: IpAddr) {
        // This fails only if no client is connected.
        let _ = self.sender.send(relay.to_canonical());
    }

    /// Resolves when `source` is announced after this call. A connection on a Unix socket has no source,
    /// so its future never resolves.
    pub fn of(&self, source: Option<IpAddr>) -> impl Future<Output = ()> + use<> {
        let mut announcements = self.sender.subscribe();
        let source = source.map(|address| address.to_canonical());
        async move {
            loop {
                match announcements.recv().await {
                    Ok(relay) if Some(relay) == source => return,
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => std::future::pending().await,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
