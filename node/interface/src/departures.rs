//! Notifies the connections that come through a relay when that relay is about to stop.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::broadcast::{self, error::RecvError};

/// How many announcements a connection may be behind before it misses the oldest.
const BACKLOG: usize = 256;
/// The interval between the connections of a gradual departure, if they all fit into its period.
const INTERVAL_MS: u64 = 10;

/// How the clients of a relay leave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Departure {
    /// All at once.
    Immediate,
    /// One after another, because thousands of simultaneous TLS handshakes would make requests time out.
    Gradual {
        /// The time in which all are notified.
        period_ms: u64,
    },
}

#[derive(Debug)]
struct Announcement {
    relay: IpAddr,
    departure: Departure,
    /// How many of the relay's connections have received this.
    received: AtomicU64,
}

impl Announcement {
    async fn wait_until_due(&self) -> Departure {
        if let Departure::Gradual { period_ms } = self.departure {
            let position = self.received.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_millis(
                position * INTERVAL_MS % period_ms.max(1),
            ))
            .await;
        }
        self.departure
    }
}

/// The addresses of relays that are stopping. Cheap to clone.
///
/// A relay passes TLS through, so only the server can ask its clients to reconnect while their
/// requests in flight finish.
#[derive(Clone, Debug)]
pub struct Departures {
    sender: broadcast::Sender<Arc<Announcement>>,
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
    pub fn announce(&self, relay: IpAddr, departure: Departure) {
        let announcement = Announcement {
            relay: relay.to_canonical(),
            departure,
            received: AtomicU64::new(0),
        };
        // This fails only if no client is connected.
        let _ = self.sender.send(Arc::new(announcement));
    }

    /// Resolves when `source` is announced after this call. A connection on a Unix socket has no source,
    /// so its future never resolves.
    pub fn of(&self, source: Option<IpAddr>) -> impl Future<Output = Departure> + use<> {
        let mut announcements = self.sender.subscribe();
        let source = source.map(|address| address.to_canonical());
        async move {
            loop {
                match announcements.recv().await {
                    Ok(announced) if Some(announced.relay) == source => {
                        return announced.wait_until_due().await;
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => std::future::pending().await,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
