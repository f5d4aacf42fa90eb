//! Warnings about single clients, at a rate that no client can raise.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

use crate::limits::{CLIENT_WARNINGS_MAX, CLIENT_WARNINGS_WINDOW};

/// Logs each cause once per host and window, so that a client that keeps retrying hides no other.
/// Clones share the limit.
#[derive(Clone, Debug, Default)]
pub struct ClientWarnings(Arc<Mutex<Window>>);

#[derive(Debug, Default)]
struct Window {
    started: Option<Instant>,
    logged: HashSet<(Option<IpAddr>, &'static str)>,
}

impl Window {
    /// Counts a warning, and returns whether to log it.
    fn admit(&mut self, host: Option<IpAddr>, cause: &'static str, now: Instant) -> bool {
        if self
            .started
            .is_none_or(|at| now >= at + CLIENT_WARNINGS_WINDOW)
        {
            self.started = Some(now);
            self.logged.clear();
        }
        self.logged.len() < CLIENT_WARNINGS_MAX && self.logged.insert((host, cause))
    }
}

impl ClientWarnings {
    /// Logs `cause` unless that exceeds the rate. A client on a Unix socket has no address.
    pub fn warn(&self, client: Option<SocketAddr>, cause: &'static str) {
        let host = client.as_ref().map(SocketAddr::ip);
        if self.0.lock().admit(host, cause, Instant::now()) {
            let peer = client.map_or("unix".to_owned(), |address| address.to_string());
            tracing::warn!(peer, "{cause}");
        }
    }
}

#[cfg(test)]
mod tests;
