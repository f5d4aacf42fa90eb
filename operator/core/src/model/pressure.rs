//! What a node's kernel counts about its CPU and its network.

use standby_core::Micros;

use crate::limits;

/// The default describes a node that reports nothing, which is evidence neither for nor against it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// `None` if the node does not report it.
    pub cpu: Option<CpuPressure>,
    /// The nodes that this node has recently sent to.
    pub links: Vec<LinkLoss>,
    /// The bytes that the pod sends or receives per second, whichever is more.
    pub traffic_bytes_per_second: u64,
}

/// How much CPU a node gets, and could get. Rates are in millicores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuPressure {
    /// The quota of its cgroup.
    pub limit: Option<u64>,
    /// What it uses.
    pub used: u64,
    /// What its host leaves idle.
    pub host_idle: u64,
    /// Grows while the quota runs out in most periods, and shrinks while it does not.
    pub throttled_for: Micros,
    /// The same while the node gets little CPU, and waits for it far longer than it runs.
    pub starved_for: Micros,
}

/// The TCP segments that a node has sent to another in the last seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkLoss {
    /// The receiver's name.
    pub peer: String,
    /// The number of segments.
    pub sent: u64,
    /// How many of them did not arrive.
    pub lost: u64,
    /// Grows while the link is lossy, and shrinks while it is not.
    pub lossy_for: Micros,
}

impl Pressure {
    /// Keeps only which findings have lasted long enough to be reported.
    pub(super) fn clear_progress(&mut self) {
        let threshold = Micros::from_millis(limits::SLOW_AFTER_MS);
        self.traffic_bytes_per_second = 0;
        self.cpu = self
            .cpu
            .filter(|cpu| cpu.throttled_for.max(cpu.starved_for) >= threshold)
            .map(|_| CpuPressure::default());
        self.links.retain(|link| link.lossy_for >= threshold);
        for link in &mut self.links {
            (link.sent, link.lost, link.lossy_for) = (0, 0, threshold);
        }
    }
}
