//! The hosts whose new connections may still bypass their relay.
//!
//! After a relay has become ready, the fallback must leave the Service's slices, and the host must apply
//! that change. A client that connects before then is not protected, so `RelayReady` waits for both.

use std::collections::BTreeMap;
use std::time::Duration;

use standby_core::Micros;

use crate::limits::SERVICE_UPDATE_MS;

/// For each host, when its Service leads only to its relay, once that is known.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct BypassedHosts(BTreeMap<String, Option<Micros>>);

impl BypassedHosts {
    /// Records the hosts that are `awaiting` their relay, and whether the slices are up to date.
    pub fn observe(
        &mut self,
        awaiting: Vec<String>,
        is_written: bool,
        service_delay: Duration,
        now: Micros,
    ) {
        let delay = Micros::from_millis(SERVICE_UPDATE_MS + 1_000 * service_delay.as_secs());
        if is_written {
            self.0
                .retain(|_, until| *until.get_or_insert(Micros(now.0 + delay.0)) > now);
        }
        self.0.extend(awaiting.into_iter().map(|host| (host, None)));
    }

    pub fn at(&self, now: Micros) -> impl Iterator<Item = &str> {
        let current = self
            .0
            .iter()
            .filter(move |(_, until)| until.is_none_or(|until| until > now));
        current.map(|(host, _)| host.as_str())
    }

    pub fn next_change_in(&self, now: Micros) -> Option<Micros> {
        let next = self
            .0
            .values()
            .flatten()
            .filter(|until| **until > now)
            .min()?;
        Some(Micros(next.0 - now.0))
    }
}
