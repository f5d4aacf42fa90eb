//! Warns of connected clients whose certificates run out.
//!
//! An expired certificate does not close its connection, so its client works until the next
//! switchover, and is locked out then. A certificate counts as expiring in the last tenth of its life,
//! because an issuer would have renewed it by then.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{PullingGauge, Registry};
use rustls::pki_types::UnixTime;

use super::certificate;

const WARNING_DIVISOR: i64 = 10;
const WARNING_SECONDS_MAX: i64 = 30 * 86_400;
const LOG_INTERVAL: Duration = Duration::from_mins(10);
/// The most clients that are named in each interval.
const LOGGED_MAX: usize = 10;

/// The certificates of the open connections, the first to expire first.
static IN_USE: Mutex<BTreeMap<Validity, Weak<InUse>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Validity {
    expires_unix: i64,
    warns_from_unix: i64,
    subject: String,
}

/// A certificate that is watched until its last connection drops this.
#[derive(Debug)]
pub(super) struct InUse(Validity);

impl Drop for InUse {
    fn drop(&mut self) {
        let mut all = IN_USE.lock();
        // A new connection may have replaced the entry already.
        if all
            .get(&self.0)
            .is_some_and(|entry| entry.strong_count() == 0)
        {
            all.remove(&self.0);
        }
    }
}

pub(super) fn watch(der: &[u8]) -> Option<Arc<InUse>> {
    let parsed = certificate::parse(der).ok()?;
    let expires_unix = parsed.validity().not_after.timestamp();
    let lifetime = expires_unix - parsed.validity().not_before.timestamp();
    let validity = Validity {
        expires_unix,
        warns_from_unix: expires_unix - (lifetime / WARNING_DIVISOR).min(WARNING_SECONDS_MAX),
        subject: parsed.subject().to_string(),
    };
    let mut all = IN_USE.lock();
    let entry = all.entry(validity.clone()).or_default();
    let shared = entry.upgrade().unwrap_or_else(|| Arc::new(InUse(validity)));
    *entry = Arc::downgrade(&shared);
    Some(shared)
}

fn now_unix() -> i64 {
    UnixTime::now().as_secs().cast_signed()
}

/// The certificates that are expiring or expired at `now`, each with its number of connections.
fn expiring(now: i64) -> Vec<(Validity, usize)> {
    let all = IN_USE.lock();
    let due = all
        .iter()
        .filter(|(validity, _)| validity.warns_from_unix <= now);
    due.map(|(validity, shared)| (validity.clone(), shared.strong_count()))
        .collect()
}

/// Registers the number of expiring certificates.
#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
pub fn register_metrics(registry: &Registry) -> prometheus::Result<()> {
    registry.register(Box::new(PullingGauge::new(
        "standby_node_expiring_client_certificates",
        "Certificates of connected clients that are near their end, or past it.",
        Box::new(|| expiring(now_unix()).len() as f64),
    )?))
}

/// Names the clients with expiring certificates in the log. Never returns.
pub async fn log_periodically() {
    loop {
        tokio::time::sleep(LOG_INTERVAL).await;
        let now = now_unix();
        for (validity, connections) in expiring(now).into_iter().take(LOGGED_MAX) {
            tracing::warn!(
                subject = ?validity.subject,
                seconds_left = validity.expires_unix - now,
                connections,
                "a connected client's certificate runs out; without a new one, it cannot reconnect"
            );
        }
    }
}

#[cfg(test)]
mod tests;
