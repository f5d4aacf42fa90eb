//! Decides how short of memory a node is, and what a client may still take.
//!
//! The levels are fractions of the reserve, which is the part of the limit that the keys may not use.
//! Percentages of the limit would keep a large, full node under permanent pressure.
//!
//! *Lasting* memory stays until its client gives it up: connections, streams and watchers. *Passing*
//! memory returns when a call ends. Each has an amount that it may take at any level but the last, so
//! that leaked watches stop no write, and stalled uploads no new watch.
//!
//! Passing memory is shared by *holder*: a tenant, or a connection that has none. Lasting memory follows the
//! [ranking](super::ranking). A small client is refused or slowed for only two causes, and the
//! [reclaimer](super::victims) ends both: an [excess](Usage::excess) of lasting memory, or more passing memory
//! than [stalled calls may keep](Usage::stalled_max).

use std::time::Duration;

use crate::limits::MEMORY_WRITE_COPIES;

/// The open calls of a client that makes one at a time, because its last response may still count.
pub(super) const SEQUENTIAL_CLIENT_CALLS: u64 = 2;
/// A connection may have this many calls even when the node has too many. They double its own charge.
pub(crate) const CALLS_PER_CONNECTION_MIN: u64 = 4;
/// The calls of a small holder. A throttled connection has no more, so it waits instead of being refused.
const SMALL_HOLDER_CALLS: u64 = 2 * CALLS_PER_CONNECTION_MIN;
/// The passing memory of a small holder. One write of 1 MiB fits.
const MEMORY_SMALL_PASSING_BYTES: u64 = 5 << 19;
/// A request that is charged up to this much is never refused, so that leaders can renew their leases.
const MEMORY_TINY_REQUEST_BYTES: u64 = MEMORY_WRITE_COPIES * (2 << 10);

/// How short of memory a node is. Each level includes the reactions of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    None,
    /// Bursts wait in their sockets, and idle connections give back what their bursts left.
    Tight,
    /// The largest holders get no more.
    Short,
    /// The largest holders are disconnected when another client needs their memory.
    Full,
    /// Small holders too get only a few calls, until the largest have left.
    Critical,
}

/// The use of a memory limit at one moment, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Usage {
    pub limit: u64,
    pub reserve: u64,
    /// All memory of the process.
    pub total: u64,
    pub keys: u64,
    pub lasting: u64,
    pub passing: u64,
    /// The part of `passing` that the calls take themselves, without their data.
    pub calls: u64,
    /// The sockets of the connections that are held unanswered.
    pub held: u64,
}

/// What a client asks for. The amounts include it, as does the [`Usage`].
#[derive(Clone, Copy, Debug)]
pub(super) enum Demand {
    /// A stream or a watcher, for a connection that may be near the top of the ranking.
    Stream {
        is_near_top: bool,
    },
    /// One of the `count` calls of a connection.
    Call {
        count: u64,
    },
    Request {
        bytes: u64,
    },
}

/// What one of a number of `holders` has of something.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Share {
    pub held: u64,
    pub holders: u64,
}

impl Share {
    /// Whether it is more than an equal part of `total`. One part is for those that are not connected yet.
    pub const fn exceeds_part_of(self, total: u64) -> bool {
        self.held > total / (self.holders + 1)
    }
}

impl Usage {
    /// The total at which `level` begins.
    pub const fn threshold(&self, level: Pressure) -> u64 {
        let free = match level {
            Pressure::None => self.limit,
            Pressure::Tight => self.reserve / 5 * 2,
            Pressure::Short => self.reserve / 3,
            Pressure::Full => self.reserve / 4,
            Pressure::Critical => self.reserve / 6,
        };
        self.limit - free
    }

    pub fn pressure(&self) -> Pressure {
        use Pressure::{Critical, Full, Short, Tight};
        let levels = [Tight, Short, Full, Critical].into_iter();
        let reached = levels.take_while(|level| self.total >= self.threshold(*level));
        reached.last().unwrap_or(Pressure::None)
    }

    /// An amount too small to be the cause of any pressure. Clients always get it, so that an
    /// administrator can connect and delete keys.
    pub const fn negligible(&self) -> u64 {
        self.reserve / 32
    }

    /// The passing memory that stalled calls may keep. It is half of what congests a node, so that they
    /// alone never slow or refuse another call.
    pub const fn stalled_max(&self) -> u64 {
        self.negligible() / 4
    }

    /// The passing memory that small holders may take at any level.
    const fn small_holders_max(&self) -> u64 {
        2 * self.negligible()
    }

    /// Whether calls take enough to explain the pressure, which will then pass.
    pub const fn is_busy(&self) -> bool {
        self.passing > self.small_holders_max()
    }

    /// The usage without the calls that will end or be aborted.
    pub fn at_rest(&self) -> Self {
        let ending = self.passing.saturating_sub(self.stalled_max());
        let total = self.total.saturating_sub(ending);
        Self { total, ..*self }
    }

    /// The lasting memory that clients keep, except to save the node. The allocator cannot return a page that
    /// is partly in use, so the total can stay high after clients have left, although new ones would fit.
    pub fn lasting_guaranteed(&self) -> u64 {
        let with_keys = self.limit - self.reserve / 4 * 3;
        with_keys.saturating_sub(self.keys).max(self.negligible())
    }

    /// The lasting memory that the largest holders must give back to make way for others.
    pub fn excess(&self) -> u64 {
        let (total, critical) = (self.total, self.threshold(Pressure::Critical));
        let beyond = |total: u64, total_max, kept| {
            let needed = total.saturating_sub(total_max);
            needed.min(self.lasting.saturating_sub(kept))
        };
        let guaranteed = self.lasting_guaranteed();
        if self.is_busy() {
            // No watch must end for a burst, and its responses take more than its calls are charged.
            return beyond(self.at_rest().total, critical, guaranteed);
        }
        // Both bounds are below those of `is_exhausted`, so that a newcomer fits afterwards.
        let to_save_node = beyond(total, critical - self.negligible(), self.negligible());
        beyond(total, self.threshold(Pressure::Full), guaranteed).max(to_save_node)
    }

    /// Whether no client may take more lasting memory. The margin above what clients keep is for newcomers.
    pub const fn is_exhausted(&self) -> bool {
        self.total >= self.threshold(Pressure::Critical) && self.lasting > self.negligible() / 2 * 3
    }

    /// Whether connections must read slowly.
    pub fn is_congested(&self) -> bool {
        // Calls wait from half the amount at which they are refused, which leaves space for those in transit.
        // On an exhausted node, keys and bursts must not arrive faster than the largest holders leave.
        self.pressure() > Pressure::None
            && (self.calls > self.negligible() / 2 || self.is_exhausted())
    }

    /// The interval between accepted connections. Refused clients reconnect at once, which would leave no CPU
    /// for the others. And each connection brings exempt calls, so a full node lets in little more than probes.
    pub fn accept_delay(&self) -> Duration {
        Duration::from_millis(match self.pressure() {
            Pressure::Short if self.is_busy() => 10,
            Pressure::Full | Pressure::Critical if self.is_busy() => 100,
            _ => 0,
        })
    }

    /// A crowd must not arrive faster than the largest holders leave.
    pub fn fits_connection(&self) -> bool {
        !self.is_exhausted() && self.excess() <= self.negligible()
    }

    /// The allocator alone can keep a node short of memory, although new clients would fit.
    pub fn is_near_evictions(&self) -> bool {
        self.pressure() >= Pressure::Full || self.lasting > self.lasting_guaranteed()
    }

    /// Held connections cannot be evicted, so they take only a part of what evictions can free.
    pub const fn can_hold_connection(&self) -> bool {
        self.held < self.lasting / 4
    }

    /// Whether a holder gets `demand`, if it has `share` of the passing memory.
    pub fn admits(&self, demand: Demand, share: Share) -> bool {
        let pressure = self.pressure();
        match demand {
            _ if pressure < Pressure::Short => true,
            Demand::Stream { .. } if self.is_exhausted() => false,
            Demand::Stream { is_near_top } => {
                !is_near_top || self.lasting <= self.lasting_guaranteed()
            }
            Demand::Call { count } => {
                count <= self.exempt_calls()
                    || self.admits_passing(self.passing, share, count > SMALL_HOLDER_CALLS)
            }
            // A request's own size has a limit. Leaving it out lets one request of any size proceed.
            Demand::Request { bytes } => {
                bytes <= MEMORY_TINY_REQUEST_BYTES
                    || self.admits_passing(self.passing.saturating_sub(bytes), share, false)
            }
        }
    }

    /// The calls that a connection may have whatever others hold. Thousands of connections could exhaust
    /// the memory with these alone, so they shrink near the limit.
    fn exempt_calls(&self) -> u64 {
        let critical = self.threshold(Pressure::Critical);
        if self.total < critical {
            CALLS_PER_CONNECTION_MIN
        } else if self.total < critical.midpoint(self.limit) {
            SEQUENTIAL_CLIENT_CALLS
        } else {
            0
        }
    }

    fn admits_passing(&self, passing: u64, share: Share, is_burst: bool) -> bool {
        let is_small = !share.exceeds_part_of(self.passing)
            || (!is_burst && share.held <= MEMORY_SMALL_PASSING_BYTES);
        match self.pressure() {
            // All holders together take no more by this rule than small ones may at any level.
            Pressure::Short | Pressure::Full
                if !share.exceeds_part_of(self.small_holders_max()) =>
            {
                true
            }
            Pressure::Short if is_small => true,
            _ if is_small => passing <= self.small_holders_max(),
            _ => passing <= self.negligible(),
        }
    }
}

#[cfg(test)]
pub(super) mod tests;
