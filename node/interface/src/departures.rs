//! Notifies the connections that come through a relay when that relay is about to stop, and those of the
//! member ports when this node is.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::broadcast::{self, error::RecvError};
use tokio::time::sleep;

/// How many announcements a connection may be behind before it misses the oldest.
const BACKLOG: usize = 256;
/// The interval between the connections of a gradual departure, if they all fit into its period.
const INTERVAL_MS: u64 = 10;

/// The time in which relays learn that this node takes no more clients of member ports.
const RELAYS_INFORMED: Duration = Duration::from_millis(500);
/// The period in which those clients then leave. It fits into a pod's grace period.
const EXIT_PERIOD_MS: u64 = 20_000;

/// How clients leave.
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

/// Gives each of the connections that must leave its turn.
#[derive(Debug)]
pub(crate) struct Announcement {
    departure: Departure,
    /// How many of its connections have received this.
    received: AtomicU64,
}

impl Announcement {
    pub fn new(departure: Departure) -> Arc<Self> {
        Arc::new(Self {
            departure,
            received: AtomicU64::new(0),
        })
    }

    pub async fn wait_until_due(&self) -> Departure {
        if let Departure::Gradual { period_ms } = self.departure {
            let position = self.received.fetch_add(1, Ordering::Relaxed);
            sleep(Duration::from_millis(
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
    sender: broadcast::Sender<(IpAddr, Arc<Announcement>)>,
    exit: broadcast::Sender<Arc<Announcement>>,
    is_exiting: Arc<AtomicBool>,
}

impl Default for Departures {
    fn default() -> Self {
        Self {
            sender: broadcast::Sender::new(BACKLOG),
            exit: broadcast::Sender::new(1),
            is_exiting: Arc::default(),
        }
    }
}

impl Departures {
    /// Resolves the futures of [`Departures::of_node`] one after another, and returns after the last. That
    /// also slows a rolling update to the pace at which clients can reconnect.
    pub async fn exit(&self) {
        self.is_exiting.store(true, Ordering::Relaxed);
        if self.exit.receiver_count() == 0 {
            return;
        }
        sleep(RELAYS_INFORMED).await;
        let gradual = Announcement::new(Departure::Gradual {
            period_ms: EXIT_PERIOD_MS,
        });
        let connections = self.exit.send(gradual).unwrap_or_default() as u64;
        sleep(Duration::from_millis(
            EXIT_PERIOD_MS.min(connections * INTERVAL_MS),
        ))
        .await;
    }

    /// The number of client connections that can be notified.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.sender.receiver_count()
    }

    /// Whether [`Departures::exit`] was called.
    #[must_use]
    pub fn is_exiting(&self) -> bool {
        self.is_exiting.load(Ordering::Relaxed)
    }

    /// Resolves when a connection of a member port should leave, because this node is about to stop.
    pub async fn of_node(&self) {
        // This fails only if the exit was announced twice.
        if let Ok(announced) = self.exit.subscribe().recv().await {
            announced.wait_until_due().await;
        }
    }

    /// Resolves the futures of [`Departures::of`] that exist for `relay`.
    pub fn announce(&self, relay: IpAddr, departure: Departure) {
        // This fails only if no client is connected.
        let _ = self
            .sender
            .send((relay.to_canonical(), Announcement::new(departure)));
    }

    /// Resolves when `source` is announced after this call. A connection on a Unix socket has no source,
    /// so its future never resolves.
    pub fn of(&self, source: Option<IpAddr>) -> impl Future<Output = Departure> + use<> {
        let mut announcements = self.sender.subscribe();
        let source = source.map(|address| address.to_canonical());
        async move {
            loop {
                match announcements.recv().await {
                    Ok((relay, announced)) if Some(relay) == source => {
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
