//! The same counters for a relay.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use standby_relay::kernel::{CpuReading, Delivery, Kernel};

use super::counters::CpuCounters;
use super::cpu::CpuMeter;
use super::tcp_info::{Endpoints, Sending};

/// Reads the kernel's counters for a relay in this process.
#[derive(Debug, Default)]
pub struct RelayCounters(CpuMeter);

impl Kernel for RelayCounters {
    fn cpu(&mut self, elapsed: Duration) -> Option<CpuReading> {
        let pressure = self.0.record(CpuCounters::read(Path::new("/"))?, elapsed)?;
        Some(CpuReading {
            starved_for: Duration::from_micros(pressure.starved_for_us),
            host_idle_millicores: pressure.host_idle,
        })
    }

    fn delivery(local: SocketAddr, remote: SocketAddr) -> Option<Delivery> {
        let sending = Sending::read(Endpoints { local, remote }).ok()?;
        Some(Delivery {
            is_complete: sending.unacknowledged_bytes == 0,
            unanswered: sending.unanswered,
        })
    }
}
