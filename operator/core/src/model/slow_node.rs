//! A node that works, but much more slowly than its peers.

use std::fmt;

use standby_core::Micros;

/// What a node lacks, according to the kernels' counters. Only a black hole is also found in followers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// It uses up its CPU limit, in millicores.
    CpuLimit(u64),
    /// It waits for a CPU, and gets only this many millicores.
    CpuContention(u64),
    /// Its link to every follower loses at least this many packets in a thousand.
    PacketLoss(u64),
    /// Some of its links drop full-sized packets, and pass small ones.
    BlackHole,
}

impl Shortage {
    /// The shortage in a few words.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::CpuLimit(_) => "CPU limit",
            Self::CpuContention(_) => "CPU contention",
            Self::PacketLoss(_) => "packet loss",
            Self::BlackHole => "MTU black hole",
        }
    }
}

/// Completes a sentence that begins with the node's name.
impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CpuLimit(limit) => {
                write!(f, "is throttled at its CPU limit of {limit} millicores")
            }
            Self::CpuContention(used) => {
                write!(f, "waits for a CPU, and gets only {used} millicores")
            }
            Self::PacketLoss(permille) => write!(
                f,
                "loses {}.{} % of the packets to or from its followers",
                permille / 10,
                permille % 10
            ),
            Self::BlackHole => f.write_str("has an MTU black hole that drops full-sized packets"),
        }
    }
}

/// A slow node in any role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowNode {
    /// The pod name.
    pub name: String,
    /// The shortage that slows it down, if there is one. In that case, `peers` is empty, and a
    /// primary's `latency` may include the wait for its standbys.
    pub shortage: Option<Shortage>,
    /// With a black hole, the nodes at the other end of the affected links.
    pub black_hole_peers: Vec<String>,
    /// Its mean time to make a write durable.
    pub latency: Micros,
    /// The same latency of the other nodes.
    pub peers: Vec<(String, Micros)>,
    /// What follows from it, as a clause such as "db-3 replaces it".
    pub outlook: String,
}

/// Each number is a word of its own, so that a new figure does not count as a new message.
impl fmt::Display for SlowNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(shortage) = self.shortage {
            write!(f, "{} {shortage}", self.name)?;
            if shortage == Shortage::BlackHole {
                write!(f, " to or from {}", self.black_hole_peers.join(" and "))?;
            }
            return write!(f, ": {}", self.outlook);
        }
        let ms = |time: Micros| format!("{}.{} ms", time.0 / 1_000, time.0 % 1_000 / 100);
        write!(
            f,
            "{} takes {} to store a write",
            self.name,
            ms(self.latency)
        )?;
        for (name, latency) in &self.peers {
            write!(f, ", {name} {}", ms(*latency))?;
        }
        write!(f, ": {}", self.outlook)
    }
}
