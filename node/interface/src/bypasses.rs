//! Sends the clients that bypass a missing relay back to it once it has returned.
//!
//! While a host has no relay, the Service `NAME-relay` can lead its clients straight to the primary.
//! Such a connection would outlast the relay's absence, and then hang if the primary's host went
//! silent. A node recognizes it by the name that it asked for, and by a source address
//! that is no relay's. It does not know the client's host, so whenever any host gets its relay back,
//! all such clients reconnect, one after another.
//!
//! Relays have no connection to the operator. So nodes also pass on which relays lack CPU, and which of
//! those may be bypassed.
//!
//! The operator names the hosts whose relay has returned, because any pod could send a byte to the
//! probe port.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use standby_core::route::RouteKind;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::departures::{Announcement, Departure};
use crate::limits::{SERVICE_UPDATE, SERVICE_UPDATE_MAX};

/// The period in which clients return to their relay.
const RETURN_PERIOD_MS: u64 = 30_000;

/// What a node knows of the relays. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Bypasses(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The number of role streams from each relay's address.
    relays: Mutex<HashMap<IpAddr, usize>>,
    starved_relays: Mutex<BTreeMap<IpAddr, StarvedRelay>>,
    relays_with_fallback: Mutex<BTreeSet<IpAddr>>,
    /// The hosts that lack their relay, as the operator last named them.
    hosts: Mutex<BTreeSet<String>>,
    followers_replace_relays: AtomicBool,
    relay_returned: Notify,
    must_reconnect: watch::Sender<Cause>,
}

/// Why the clients that bypass their relay should reconnect.
#[derive(Clone, Debug, Default)]
enum Cause {
    RelayReturned(Arc<Announcement>),
    #[default]
    NodeStalled,
}

/// A relay that gets too little CPU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StarvedRelay {
    /// Whether it would hand its clients to a fallback.
    pub wants_bypass: bool,
}

/// Counts an address as a relay's until this is dropped.
#[derive(Debug)]
pub struct KnownRelay {
    bypasses: Bypasses,
    address: IpAddr,
}

impl KnownRelay {
    /// Records whether the relay gets too little CPU.
    pub fn set_starved(&self, state: Option<StarvedRelay>) {
        let mut starved = self.bypasses.0.starved_relays.lock();
        match state {
            Some(state) => starved.insert(self.address, state),
            None => starved.remove(&self.address),
        };
    }

    /// Whether a node stands in for this starved relay.
    #[must_use]
    pub fn has_fallback(&self) -> bool {
        self.bypasses
            .0
            .relays_with_fallback
            .lock()
            .contains(&self.address)
    }
}

impl Drop for KnownRelay {
    fn drop(&mut self) {
        let mut relays = self.bypasses.0.relays.lock();
        match relays.get_mut(&self.address) {
            Some(streams) if *streams > 1 => *streams -= 1,
            _ => {
                relays.remove(&self.address);
                self.set_starved(None);
            }
        }
    }
}

impl Bypasses {
    /// Notes that a relay follows this node from `address`.
    #[must_use]
    pub fn add_relay(&self, address: IpAddr) -> KnownRelay {
        let address = address.to_canonical();
        *self.0.relays.lock().entry(address).or_default() += 1;
        let bypasses = self.clone();
        KnownRelay { bypasses, address }
    }

    /// The relays that get too little CPU, by address.
    #[must_use]
    pub fn starved_relays(&self) -> BTreeMap<IpAddr, StarvedRelay> {
        self.0.starved_relays.lock().clone()
    }

    /// Records the starved relays for which a node stands in.
    pub fn set_relays_with_fallback(&self, relays: BTreeSet<IpAddr>) {
        *self.0.relays_with_fallback.lock() = relays;
    }

    /// Whether the relay's Service leads any host's clients to a follower.
    #[must_use]
    pub fn followers_replace_relays(&self) -> bool {
        self.0.followers_replace_relays.load(Ordering::Relaxed)
    }

    /// Asks the clients that use this node in place of their relay to reconnect, because it cannot
    /// serve them.
    pub fn leave_stalled_node(&self) {
        self.0.must_reconnect.send_replace(Cause::NodeStalled);
    }

    /// Records the hosts whose clients bypass their relay.
    pub fn set_hosts(&self, hosts: BTreeSet<String>) {
        let mut known = self.0.hosts.lock();
        if !known.is_subset(&hosts) {
            self.0.relay_returned.notify_one();
        }
        *known = hosts;
    }

    /// Records whether the relay's Service leads any host's clients to a follower.
    pub fn set_followers_replace_relays(&self, replace: bool) {
        self.0
            .followers_replace_relays
            .store(replace, Ordering::Relaxed);
    }

    /// Resolves the futures of [`Bypasses::must_reconnect`] after each return of a relay, as soon
    /// as the Service should lead to it. In case the Service was late, that is repeated once all relays
    /// have been back for a while. It runs until it is dropped.
    pub async fn run(self, service_delay: Duration) {
        let returned = &self.0.relay_returned;
        returned.notified().await;
        loop {
            sleep(SERVICE_UPDATE + service_delay).await;
            self.announce_return();
            if timeout(SERVICE_UPDATE_MAX, returned.notified())
                .await
                .is_err()
            {
                if self.0.hosts.lock().is_empty() {
                    self.announce_return();
                }
                returned.notified().await;
            }
        }
    }

    fn announce_return(&self) {
        let gradual = Announcement::new(Departure::Gradual {
            period_ms: RETURN_PERIOD_MS,
        });
        self.0
            .must_reconnect
            .send_replace(Cause::RelayReturned(gradual));
    }

    /// Whether a client that came by `route` from `source` has bypassed its relay.
    #[must_use]
    pub fn is_bypass(&self, route: RouteKind, source: IpAddr) -> bool {
        let means_relay = match route {
            RouteKind::Relay | RouteKind::MemberPort => true,
            RouteKind::Service | RouteKind::Node => false,
            RouteKind::Unknown => self.followers_replace_relays(),
        };
        means_relay && !self.0.relays.lock().contains_key(&source.to_canonical())
    }

    /// Resolves when the client that has just connected from `source` should reconnect. Some clients
    /// name their `route` only with their first request.
    pub fn must_reconnect<F: Fn() -> Option<RouteKind>>(
        &self,
        route: F,
        source: Option<IpAddr>,
    ) -> impl Future<Output = ()> + use<F> {
        let bypasses = self.clone();
        let mut signals = self.0.must_reconnect.subscribe();
        async move {
            // The sender lives as long as `bypasses`.
            while signals.changed().await.is_ok() {
                let cause = signals.borrow().clone();
                // An alias may stand for another Service, whose clients gain nothing from a relay's return.
                let route = route().filter(|route| {
                    matches!(cause, Cause::NodeStalled) || *route != RouteKind::Unknown
                });
                if route
                    .zip(source)
                    .is_some_and(|(route, source)| bypasses.is_bypass(route, source))
                {
                    if let Cause::RelayReturned(announcement) = cause {
                        announcement.wait_until_due().await;
                    }
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
