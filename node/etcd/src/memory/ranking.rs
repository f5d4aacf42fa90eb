//! The one order in which connections pay for a shortage of lasting memory.
//!
//! The owner that holds the most comes first. Within an owner, the largest connection comes first, and
//! equal ones count together, because a leak makes many. Among those, the longest idle comes first.
//! Connections are evicted in this order, and only those near its top are refused more.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::time::Duration;

use super::charged::MEMORY_CONNECTION_BYTES;

/// How long a connection may stall, or take to leave, when others need its memory. It covers a lost
/// packet, and is well within the timeouts of those that wait.
pub(super) const RECLAIM_GRACE: Duration = Duration::from_secs(1);

/// What a connection holds, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub owner: Owner,
    pub lasting: u64,
    pub passing: u64,
    pub passing_calls: u64,
    /// The part of `lasting` that its past bursts have left in its table of streams.
    pub spare: u64,
    /// The number of its last call among those of all clients, or 0.
    pub last_call: u64,
    pub has_calls: bool,
    pub has_watches: bool,
    /// For how long its calls have waited for the client.
    pub stalled_for: Duration,
    /// The time since it was chosen, if it was.
    pub leaving_for: Option<Duration>,
}

/// Owners that differ by less than this are alike, so that one of a crowd of small ones is not the largest.
const MEMORY_ALIKE_BYTES: u64 = 4 * MEMORY_CONNECTION_BYTES;

/// Whose connections count together: a tenant's, or else those from one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Owner {
    Tenant(usize),
    /// `None` on a Unix socket.
    Address(Option<IpAddr>),
}

#[derive(Debug, Default)]
pub(super) struct Ranking {
    /// The indexes of the holders. The last one pays first.
    pub order: Vec<usize>,
    owners: HashMap<Owner, u64>,
    /// What the top connection holds alone, with its equals, and with all of its owner's.
    top_bytes: u64,
    top_kind_bytes: u64,
    top_owner_bytes: u64,
}

impl Ranking {
    /// Leaves out the `holders` that have just been asked to leave. Of two without a call, the older pays first.
    pub fn of(holders: &[Holder]) -> Self {
        let stays = |holder: &Holder| holder.leaving_for.is_none_or(|time| time >= RECLAIM_GRACE);
        let mut order: Vec<_> = (0..holders.len()).rev().collect();
        order.retain(|index| stays(&holders[*index]));
        order.sort_by_key(|index| Reverse(holders[*index].last_call));
        let kind = |holder: &Holder| (holder.owner, holder.lasting, holder.last_call > 0);
        let kinds = sort_by_running_total(&mut order, holders, kind);
        let owners = sort_by_running_total(&mut order, holders, |holder| holder.owner);
        let top = order.last().map(|index| &holders[*index]);
        Self {
            top_owner_bytes: top.map_or(0, |top| owners[&top.owner]),
            top_bytes: top.map_or(0, |top| top.lasting),
            top_kind_bytes: top.map_or(0, |top| kinds[&kind(top)]),
            order,
            owners,
        }
    }

    /// Whether `owner` holds about half as much as the top one, or more. If only the top one counted, the
    /// largest few would evict each other in turn.
    pub fn is_large(&self, owner: Owner) -> bool {
        self.owners.get(&owner).unwrap_or(&0) + MEMORY_ALIKE_BYTES > self.top_owner_bytes / 2
    }

    /// The same for a connection that holds `bytes`, unless that is `small`. It is compared with small equal ones
    /// together, but with large ones singly, or streams that are spread over those would never be refused.
    pub fn is_near_top(&self, owner: Owner, bytes: u64, small: u64) -> bool {
        let top = Some(self.top_bytes).filter(|top| *top > small);
        self.is_large(owner) && bytes > small.max(top.unwrap_or(self.top_kind_bytes) / 2)
    }
}

/// Sorts by the lasting memory of each connection and of those before it in its `group`, and returns the
/// groups' totals. However many are then taken from the end, the last one belongs to the largest group.
fn sort_by_running_total<G: Eq + Hash>(
    order: &mut [usize],
    holders: &[Holder],
    group: impl Fn(&Holder) -> G,
) -> HashMap<G, u64> {
    let mut totals = HashMap::<G, u64>::new();
    let mut ranks = vec![0; holders.len()];
    for &index in &*order {
        let total = totals.entry(group(&holders[index])).or_default();
        *total += holders[index].lasting;
        ranks[index] = *total;
    }
    order.sort_by_key(|index| ranks[*index]);
    totals
}
