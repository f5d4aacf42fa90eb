//! Decides which connections lose watch streams when the node has too many.
//!
//! All connections get the same cap, which is the highest one under which the streams fit. So those
//! that hold the most lose streams first, and the order in which streams ask does not matter.

use std::collections::BTreeMap;

/// For each number of watch streams, how many connections have that many.
#[derive(Debug, Default)]
pub(super) struct StreamCounts(BTreeMap<u64, u64>);

impl StreamCounts {
    /// Records that a connection has `after` streams instead of `before`.
    pub fn update(&mut self, before: u64, after: u64) {
        match self.0.get_mut(&before) {
            Some(connections) if *connections > 1 => *connections -= 1,
            _ => drop(self.0.remove(&before)),
        }
        if after > 0 {
            *self.0.entry(after).or_default() += 1;
        }
    }

    /// The most streams that a connection may keep so that at most `total` remain. `None` if all fit.
    pub fn cap(&self, total: u64) -> Option<u64> {
        let mut left = total;
        let mut remaining: u64 = self.0.values().sum();
        for (&streams, &connections) in &self.0 {
            if streams > left / remaining {
                return Some(left / remaining);
            }
            left -= streams * connections;
            remaining -= connections;
        }
        None
    }
}

#[cfg(test)]
mod tests;
