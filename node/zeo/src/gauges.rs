//! The server's gauges, which are read from its state at each scrape.

use std::sync::Arc;

use prometheus::{PullingGauge, Registry, Result};
use standby_zeo_store::Reader;

use crate::clock::time_ahead;
use crate::shared::Shared;

/// Registers the gauges that are computed at scrape time.
#[expect(clippy::cast_precision_loss, reason = "Prometheus samples are floats")]
pub(crate) fn register_gauges(registry: &Registry, shared: &Arc<Shared>) -> Result<()> {
    let gauge = |name: &str, help: &str, value: Box<dyn Fn() -> f64 + Send + Sync>| {
        registry.register(Box::new(PullingGauge::new(name, help, value)?))
    };
    let from_state = |name: &str, help: &str, value: fn(&Reader) -> f64| {
        let reader = shared.reader.clone();
        gauge(name, help, Box::new(move || value(&reader)))
    };
    from_state(
        "standby_zeo_objects",
        "Objects in the database.",
        |reader| reader.info().objects as f64,
    )?;
    from_state(
        "standby_zeo_size_bytes",
        "Size of the database.",
        |reader| reader.info().bytes as f64,
    )?;
    from_state(
        "standby_zeo_packed_until_timestamp_seconds",
        "The time up to which history is packed; 0 if it never was.",
        |reader| reader.info().packed.to_unix().max(0.0),
    )?;
    from_state(
        "standby_zeo_last_transaction_ahead_seconds",
        "How far the last transaction ID is ahead of the clock; 0 below a minute.",
        |reader| time_ahead(reader.last_tid()).as_secs_f64(),
    )?;
    let server = Arc::downgrade(shared);
    let importing = Box::new(move || {
        server
            .upgrade()
            .is_some_and(|shared| shared.is_importing())
            .into()
    });
    let help = "1 while an import is in progress, so that no pack runs.";
    gauge("standby_zeo_import_in_progress", help, importing)?;
    let invalidations = Arc::clone(&shared.invalidations);
    let connections = Box::new(move || invalidations.connections() as f64);
    let help = "Registered client connections.";
    gauge("standby_zeo_connections", help, connections)
}
