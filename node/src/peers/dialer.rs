//! Maintains a follower's connection to the primary of its view.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use standby_core::replica::Input;
use standby_core::{Backoff, NodeId};
use standby_store::volume::PeerAddress;
use tokio::sync::watch;
use tokio::time::Instant;

use super::network::Dial;
use super::{PeerContext, connection};
use crate::limits::{CONNECTION_STABLE_MS, PEER_CONNECT_MS, REDIAL_MAX_MS, REDIAL_MIN_MS};
use crate::replication::Command;

/// The peers' addresses, and the URL of the read-write Service.
pub type Addresses = watch::Receiver<(Vec<PeerAddress>, String)>;

/// Dials and redials the primary until the driver stops.
pub async fn run<O: Send + 'static, D: Dial>(
    context: Arc<PeerContext<O>>,
    network: D,
    mut follow: watch::Receiver<Option<NodeId>>,
    mut addresses: Addresses,
) {
    let mut backoff = Backoff::from_millis(REDIAL_MIN_MS, REDIAL_MAX_MS);
    let mut last_error = LastError::default();
    loop {
        let target = follow.borrow_and_update().clone();
        let address = target
            .as_ref()
            .and_then(|node| address_of(&mut addresses, node));
        let (Some(target), Some(address)) = (target, address) else {
            if wait_for_change(&mut follow, &mut addresses).await.is_err() {
                return;
            }
            continue;
        };
        let attempt = dial_and_run(&context, &network, &target, &address, &mut last_error);
        tokio::pin!(attempt);
        let outcome = loop {
            tokio::select! {
                outcome = &mut attempt => break Some(outcome),
                changed = follow.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    break None;
                }
                changed = addresses.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    // Keep the connection if only other peers' addresses changed.
                    if address_of(&mut addresses, &target).as_ref() != Some(&address) {
                        break None;
                    }
                }
            }
        };
        let Some(outcome) = outcome else {
            backoff.reset();
            continue;
        };
        if outcome.is_err() {
            context.shared.meters.dial_failed(&target.name);
        }
        if outcome == Err(Refused(true)) {
            // The driver stops only when the process exits.
            let _ = context.driver.send(Command::Input(Input::ConnectRefused));
        }
        let stable = Duration::from_millis(CONNECTION_STABLE_MS);
        if outcome.is_ok_and(|lasted| lasted >= stable) {
            backoff.reset();
        } else {
            backoff.record_failure();
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_micros(backoff.delay().0)) => {}
            changed = follow.changed() => if changed.is_err() { return },
        }
    }
}

fn address_of(addresses: &mut Addresses, node: &NodeId) -> Option<String> {
    let known = addresses.borrow_and_update();
    known
        .0
        .iter()
        .find(|peer| peer.name == node.name)
        .map(|peer| peer.peer.clone())
}

async fn wait_for_change(
    follow: &mut watch::Receiver<Option<NodeId>>,
    addresses: &mut Addresses,
) -> Result<(), watch::error::RecvError> {
    tokio::select! {
        changed = follow.changed() => changed,
        changed = addresses.changed() => changed,
    }
}

/// Opens a connection to a peer's port.
pub(crate) async fn connect<D: Dial>(network: &D, address: &str) -> io::Result<D::Stream> {
    let limit = Duration::from_millis(PEER_CONNECT_MS);
    let connected = tokio::time::timeout(limit, network.dial(address)).await;
    connected.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))?
}

/// A failed connection attempt; `true` if it was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Refused(bool);

/// The last connection error, so that a repeated error is logged only once.
#[derive(Default)]
struct LastError(String);

impl LastError {
    fn log_if_new(&mut self, target: &NodeId, address: &str, error: &impl ToString) {
        let error = error.to_string();
        if self.0 != error {
            tracing::warn!(primary = %target, address, %error, "cannot connect to the primary");
            self.0 = error;
        }
    }
}

/// Connects and runs the connection until it closes. Returns how long it lasted.
async fn dial_and_run<O: Send + 'static, D: Dial>(
    context: &Arc<PeerContext<O>>,
    network: &D,
    target: &NodeId,
    address: &str,
    last_error: &mut LastError,
) -> Result<Duration, Refused> {
    let stream = match connect(network, address).await {
        Ok(stream) => stream,
        Err(error) => {
            last_error.log_if_new(target, address, &error);
            return Err(Refused(error.kind() == io::ErrorKind::ConnectionRefused));
        }
    };
    let started = Instant::now();
    let pressure = &context.shared.pressure;
    let _measured =
        D::endpoints(&stream).map(|endpoints| pressure.measure(&target.name, endpoints));
    let stream = context.secure(stream, &target.name).await;
    let stream = stream.map_err(|error| {
        last_error.log_if_new(target, address, &error);
        Refused(false)
    })?;
    *last_error = LastError::default();
    connection::run(Arc::clone(context), stream, true, None, None).await;
    Ok(started.elapsed())
}

#[cfg(test)]
mod tests;
