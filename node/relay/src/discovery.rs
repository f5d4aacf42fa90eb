//! Looks up the nodes in DNS. Lookups run in the background, so no connection waits for one.

use std::io;
use std::sync::Arc;

use tokio::net::lookup_host;
use tokio::time::{Instant, sleep, timeout};

use crate::address::{NodeAddress, Seed};
use crate::limits::{LOOKUP_INTERVAL, LOOKUP_INTERVAL_SEARCHING, LOOKUP_TIMEOUT};
use crate::state::State;

/// Keeps resolving the seed with this index.
pub async fn run(state: Arc<State>, index: usize, seed: Seed) {
    let mut failing = false;
    loop {
        let found = resolve(&seed).await;
        match &found {
            Ok(addresses) => state.resolved(index, addresses),
            Err(_) if failing => {}
            Err(error) => tracing::warn!(
                host = seed.host,
                %error,
                "cannot resolve --nodes; retrying, and keeping the known addresses"
            ),
        }
        failing = found.is_err();
        let due = Instant::now() + LOOKUP_INTERVAL;
        sleep(LOOKUP_INTERVAL_SEARCHING).await;
        while state.metrics().has_primary && Instant::now() < due {
            sleep(LOOKUP_INTERVAL_SEARCHING).await;
        }
    }
}

async fn resolve(seed: &Seed) -> io::Result<Vec<NodeAddress>> {
    let found = timeout(LOOKUP_TIMEOUT, lookup_host((seed.host.as_str(), 0))).await??;
    Ok(found.map(|address| seed.at(address.ip())).collect())
}
