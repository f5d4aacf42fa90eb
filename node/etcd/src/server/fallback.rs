//! Lets a follower stand in for a missing relay on its client port.
//!
//! The Service `NAME-relay` must lead to the same port number at relays and at nodes, because some
//! network plugins keep only one. So the clients that it leads to a follower share the port with those
//! of `NAME-ro`, whose writes are refused. The name that a client asked for tells them apart.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use standby_core::route::Route;
use standby_interface::{Bypasses, Role, RoleInfo};
use tokio::sync::watch;
use tokio_util::task::task_tracker::TaskTrackerToken;

use super::connections::CloseSignals;

/// The service of the HA port, which is set once that port is open.
pub(super) type SharedFallback<S> = Arc<OnceLock<Fallback<S>>>;

pub(super) struct Fallback<S> {
    pub service: S,
    pub role: watch::Receiver<RoleInfo>,
    pub bypasses: Bypasses,
    /// The signals of the HA port's connections.
    pub close_signals: CloseSignals,
}

/// One connection's use of the fallback.
pub(super) struct FallbackRoute<S> {
    fallback: SharedFallback<S>,
    source: Option<IpAddr>,
    /// The first request decides this. A client with a token counts as one of the HA port, which a
    /// terminating node serves for a little longer.
    bypass: OnceLock<Option<TaskTrackerToken>>,
}

impl<S> FallbackRoute<S> {
    pub fn new(fallback: SharedFallback<S>, source: Option<IpAddr>) -> Self {
        Self {
            fallback,
            source,
            bypass: OnceLock::new(),
        }
    }

    /// The service that takes a request by `route` in place of the port's own.
    pub fn service(&self, route: Option<&Route>) -> Option<&S> {
        let fallback = self.fallback.get()?;
        let is_follower = || fallback.role.borrow().role == Role::Follower;
        let bypass = self.bypass.get_or_init(|| {
            let stands_in =
                is_follower() && fallback.bypasses.is_bypass(route?.kind(), self.source?);
            stands_in.then(|| fallback.close_signals.current().connections.token())
        });
        (bypass.is_some() && is_follower()).then_some(&fallback.service)
    }
}
