//! A node that works, but much more slowly than its peers.

use std::fmt;

use standby_core::Micros;

/// A slow node in any role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowNode {
    /// The pod name.
    pub name: String,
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
