//! What a node's kernel counts about its CPU and its network, and how long the node's reads wait.

use std::collections::BTreeMap;
use std::net::IpAddr;

use standby_core::Micros;

use crate::limits;

/// A node's CPU and network counters. The default value stands for a node that reports none, which
/// is no evidence either way.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// The CPU counters, if the node reports them.
    pub cpu: Option<CpuPressure>,
    /// The packet loss toward each node that this one has recently sent to.
    pub links: Vec<LinkLoss>,
    /// Whether full-sized packets reach each peer.
    pub mtu_probes: Vec<MtuProbes>,
    /// The bytes that the pod sends or receives per second, whichever is more.
    pub traffic_bytes_per_second: u64,
    /// Whether hundreds of clients have just connected or lost their primary.
    pub is_crowded: bool,
    /// The relays that get too little CPU, and whether each would hand its clients to a fallback.
    pub starved_relays: BTreeMap<IpAddr, bool>,
    /// For how long the oldest large read has waited for its turn or for memory.
    pub longest_read_wait: Micros,
}

/// How much CPU a node gets, and could get. Rates are in millicores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuPressure {
    /// The CPU quota of the node's cgroup.
    pub limit: Option<u64>,
    /// How much CPU the node uses.
    pub used: u64,
    /// How much CPU is idle on the node's host.
    pub host_idle: u64,
    /// How long the node has used up its quota in most periods. It counts down while that stops.
    pub throttled_for: Micros,
    /// How long the node has received little CPU, and has waited for it far longer than it ran. It
    /// counts down while that stops.
    pub starved_for: Micros,
}

/// The TCP segments that a node has sent to another in the last seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkLoss {
    /// The receiver's name.
    pub peer: String,
    /// The number of segments that were sent.
    pub sent: u64,
    /// The number of segments that did not arrive.
    pub lost: u64,
    /// How long the link has been losing packets. It counts down while the link loses none.
    pub lossy_for: Micros,
}

/// The fate of the last full-sized packets that a node has sent to another, while small ones passed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MtuProbes {
    /// The receiver's name.
    pub peer: String,
    /// How many in a row have arrived.
    pub arrived: u32,
    /// How many in a row were lost.
    pub lost: u32,
}

impl MtuProbes {
    /// Whether chance cannot explain the losses.
    pub(crate) fn show_black_hole(&self) -> bool {
        self.lost >= limits::BLACK_HOLE_PROBES_LOST_MIN
    }
}

impl Pressure {
    /// Whether a listing or a resumed watch has waited for so long that its client notices.
    pub(crate) fn delays_reads(&self) -> bool {
        self.longest_read_wait >= Micros::from_millis(limits::READS_DELAYED_AFTER_MS)
    }

    /// Clears the figures that change with every report, so that two reports differ only if a
    /// shortage has begun or ended.
    pub(super) fn clear_progress(&mut self) {
        let threshold = Micros::from_millis(limits::SLOW_AFTER_MS);
        self.traffic_bytes_per_second = 0;
        self.longest_read_wait = Micros(self.delays_reads().into());
        self.cpu = self
            .cpu
            .filter(|cpu| cpu.throttled_for.max(cpu.starved_for) >= threshold)
            .map(|_| CpuPressure::default());
        self.links.retain(|link| link.lossy_for >= threshold);
        for link in &mut self.links {
            link.sent = 0;
            link.lost = 0;
            link.lossy_for = threshold;
        }
        self.mtu_probes.retain(MtuProbes::show_black_hole);
        for probes in &mut self.mtu_probes {
            probes.lost = limits::BLACK_HOLE_PROBES_LOST_MIN;
        }
    }
}
