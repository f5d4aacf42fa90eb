//! What the relay asks of the kernel. The binary provides it, because a node reads the same counters.

use std::net::SocketAddr;
use std::time::Duration;

/// A reading of the process's share of the CPUs.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuReading {
    /// Grows while the process waits for a CPU far longer than it runs, and shrinks while it does not.
    pub starved_for: Duration,
    /// The host's lowest idle capacity of the last seconds.
    pub host_idle_millicores: u64,
}

/// The state of the data that was written to a connection.
#[derive(Clone, Copy, Debug)]
pub struct Delivery {
    /// Whether the peer has acknowledged all of it.
    pub is_complete: bool,
    /// The retransmissions or window probes in a row that the peer has not answered.
    pub unanswered: u8,
}

/// The kernel's counters. Each method returns `None` if they cannot be read.
pub trait Kernel: Send + 'static {
    /// Measures the time since the last call, which was `elapsed` ago.
    fn cpu(&mut self, elapsed: Duration) -> Option<CpuReading>;

    /// Describes an established TCP connection.
    fn delivery(local: SocketAddr, remote: SocketAddr) -> Option<Delivery>;
}
