//! Kubernetes API clients. Each kind of traffic has its own connections, so that none can block
//! another.

use kube::client::ClientBuilder;
use kube::{Client, Config};

use super::sanitize;
use crate::limits::{API_CONNECT_MS, WATCH_READ_TIMEOUT_MS, ms};

/// One client per kind of traffic.
pub struct Clients {
    /// For single requests, each of which sets its own timeout.
    pub calls: Client,
    /// For watches, which may be idle for a long but bounded time.
    pub watches: Client,
    /// For leader election: a lease renewal must not queue behind requests for clusters.
    pub election: Client,
}

impl Clients {
    /// Creates the clients without connecting.
    pub fn new(mut config: Config) -> kube::Result<Self> {
        config.connect_timeout = Some(ms(API_CONNECT_MS));
        // Callers do their own retries and must see errors at once. kube's retries can delay an
        // error by minutes.
        config.default_retry = false;
        let calls = client(config.clone())?;
        let election = client(config.clone())?;
        config.read_timeout = Some(ms(WATCH_READ_TIMEOUT_MS));
        // Measure the read timeout from the request, not from the connection's last use.
        config.reset_reader_on_write = true;
        Ok(Self {
            calls,
            watches: client(config)?,
            election,
        })
    }
}

fn client(config: Config) -> kube::Result<Client> {
    ClientBuilder::try_from(config).map(sanitize::client)
}

#[cfg(test)]
mod tests;
