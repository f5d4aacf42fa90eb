//! Reads the kernel's counters of CPU shortage and packet loss once a second, for the reports.
//!
//! A node only reports what it lacks and for how long. The operator compares the nodes and decides.
//! A counter that cannot be read is left out, which the operator takes as no evidence.
//!
//! | Counter | Source | Note |
//! |---|---|---|
//! | Throttled periods | `nr_throttled` in the cgroup's `cpu.stat` | The throttled time is not used, because it is summed over CPUs. |
//! | Time running and waiting | `/proc/self/task/*/schedstat` | Also shows a limit above the container, which it cannot read |
//! | The host's idle time | `/proc/uptime` | The lowest of the last 10 s |
//! | Lost segments for each peer | `tcp_info`, through `sock_diag` | Only a sender can count them, so the operator joins the reports of both ends. |
//! | Traffic | `/proc/self/net/dev` | Heavy traffic can cause loss, and would follow the role. |

mod counters;
mod cpu;
mod crowd;
mod links;
mod mtu;
mod relay;
mod tcp_info;
mod window;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use standby_control::v1;
use tokio_util::sync::CancellationToken;

use self::counters::{CpuCounters, Quota, Traffic};
use self::cpu::CpuMeter;
pub use self::crowd::Crowd;
use self::links::Links;
pub use self::mtu::{MtuOutcome, MtuResults};
pub use self::relay::RelayCounters;
use self::tcp_info::Segments;
pub use self::tcp_info::{Endpoints, Sending};
use self::window::push;
use crate::limits::PRESSURE_EVERY_MS;
use crate::replication::Shared;

/// The connections to measure, and the latest results.
#[derive(Debug, Default)]
pub struct Pressure {
    /// What the MTU probes have found.
    pub mtu: MtuResults,
    /// Whether many clients are reconnecting.
    pub crowd: Arc<Crowd>,
    connections: Mutex<Vec<Weak<Connection>>>,
    links: Mutex<Links>,
    report: Mutex<Option<v1::Pressure>>,
}

#[derive(Debug)]
struct Connection {
    peer: String,
    endpoints: Endpoints,
    last: Mutex<Segments>,
}

/// A connection is measured until this is dropped.
#[derive(Debug)]
pub struct Measured {
    _connection: Arc<Connection>,
}

impl Pressure {
    /// Counts a connection toward the link to the node `peer`.
    #[must_use]
    pub fn measure(&self, peer: &str, endpoints: Endpoints) -> Measured {
        let connection = Arc::new(Connection {
            peer: peer.to_owned(),
            endpoints,
            last: Mutex::default(),
        });
        let mut connections = self.connections.lock();
        connections.retain(|connection| connection.strong_count() > 0);
        connections.push(Arc::downgrade(&connection));
        Measured {
            _connection: connection,
        }
    }

    /// Whether the link to `peer` shows signs of loss in either direction.
    #[must_use]
    pub fn suspects(&self, peer: &str) -> bool {
        self.links.lock().suspects(peer)
    }

    /// The latest results.
    #[must_use]
    pub fn report(&self) -> Option<v1::Pressure> {
        let counters = self.report.lock().clone()?;
        Some(v1::Pressure {
            mtu_probes: self.mtu.report(),
            crowded: self.crowd.is_present(),
            ..counters
        })
    }

    fn read_links(&self, elapsed: Duration) -> Vec<v1::LinkLoss> {
        let connections = self.connections.lock().clone();
        let read = |connection: &Weak<Connection>| {
            let connection = connection.upgrade()?;
            let now = tcp_info::read(connection.endpoints)
                .inspect_err(|error| tracing::debug!(%error, "cannot read a connection's counters"))
                .ok()?;
            let before = std::mem::replace(&mut *connection.last.lock(), now);
            Some((connection.peer.clone(), now.since(before)))
        };
        let readings = connections.iter().filter_map(read).collect();
        self.links.lock().record(readings, elapsed)
    }
}

/// The CPU limit of this process's cgroup, if it has one.
#[must_use]
pub fn cpu_limit_millicores() -> Option<u64> {
    Quota::read(Path::new("/")).map(|quota| quota.millicores)
}

/// Measures until `shutdown`, on a thread of its own, so that a busy runtime delays no reading.
pub fn start(shared: Arc<Shared>, shutdown: CancellationToken) {
    let thread = std::thread::Builder::new().name("pressure".into());
    if let Err(error) = thread.spawn(move || run(&shared.pressure, &shutdown)) {
        tracing::warn!(%error, "cannot measure CPU shortage and packet loss");
    }
}

fn run(pressure: &Pressure, shutdown: &CancellationToken) {
    let root = Path::new("/");
    let mut cpu = CpuMeter::default();
    let mut traffic = VecDeque::new();
    let mut last = Instant::now();
    while !shutdown.is_cancelled() {
        std::thread::sleep(Duration::from_millis(PRESSURE_EVERY_MS));
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut last, now);
        let latest = Traffic::read(root);
        push(&mut traffic, (now, latest));
        let (since, oldest) = traffic[0];
        let received = latest.received_bytes.saturating_sub(oldest.received_bytes);
        let sent = latest.sent_bytes.saturating_sub(oldest.sent_bytes);
        let report = v1::Pressure {
            cpu: CpuCounters::read(root).and_then(|counters| cpu.record(counters, elapsed)),
            links: pressure.read_links(elapsed),
            traffic_bytes_per_second: received.max(sent) / (now - since).as_secs().max(1),
            ..v1::Pressure::default()
        };
        *pressure.report.lock() = Some(report);
    }
}

#[cfg(test)]
mod tests;
