//! Makes a tenant's writes wait for its earlier ones, and spaces them out if it is slowed.
//!
//! A tenant's leaders must outlast its hot loop. So it has three lanes by size, and within each its
//! connections take turns: an API server has a connection of its own for leases.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::MEMORY_WRITE_COPIES;
use crate::queues::Queues;

/// The highest costs in all lanes but the last. Kubernetes' leader leases fit the first, and pods the second.
const LANE_BYTES: [u64; 2] = [2 << 10, 32 << 10];
/// The size of a lane's writes in flight. Every other tenant's write waits behind these in the log.
const IN_FLIGHT_BYTES: u32 = 1 << 20;
/// A smaller write counts as this much.
const WRITE_MIN_BYTES: u64 = 4 << 10;
/// The first lane is never slower than this, which is about 40 renewals per second. A small quota with a
/// long retention would otherwise be too little for the leaders alone.
const SMALL_PAUSE_PER_BYTE_MAX: Duration = Duration::from_nanos(1_000_000_000 / (32 << 10));
/// How long a write waits. An API server gives up on it after 34 s, and should get the reason first.
const WAIT: Duration = Duration::from_secs(30);
/// The size of the waiting writes of all tenants. It bounds them on a node without a memory limit.
const BACKLOG_BYTES: usize = 512 << 20;
/// Slowed writes wait for long, so they fill the backlog with the memory limit divided by this, or 64 MiB.
const SLOWED_MEMORY_DIVISOR: u64 = 16;
/// A slowed write counts as at least this much memory, so that fewer can wait than the number of calls at
/// which a node under pressure throttles all its clients.
const SLOWED_MIN_BYTES: u64 = 96 << 10;
/// The writes of a connection that may wait in the first lane even if that is full: one for each leader.
const RENEWALS_MAX: usize = 16;

struct Lane {
    in_flight: Arc<Semaphore>,
    /// When the next slowed write may go. The write at the front holds the lock while it waits.
    next_turn: tokio::sync::Mutex<Instant>,
    /// A permit for each byte of the backlog that this lane does not have.
    backlog: Semaphore,
}

pub(super) struct WriteQueue {
    /// By user and size class.
    lanes: Mutex<HashMap<(String, usize), Arc<Lane>>>,
    connections: Queues<(usize, usize)>,
    /// A permit for each free byte.
    backlog: Semaphore,
    /// What a byte of a slowed write's memory counts in the backlog.
    slowed_factor: u64,
}

impl WriteQueue {
    pub fn new(memory_limit: Option<u64>) -> Self {
        let share = memory_limit.unwrap_or(u64::MAX) / SLOWED_MEMORY_DIVISOR;
        Self {
            lanes: Mutex::default(),
            connections: Queues::default(),
            backlog: Semaphore::new(BACKLOG_BYTES),
            slowed_factor: BACKLOG_BYTES as u64 / share.min(64 << 20),
        }
    }

    /// Waits for a write's turn, and returns its permit to be in flight, or `None` if it got no turn. While
    /// its tenant is slowed, `pause` says how long the next one must wait. A canceled write delays no other.
    pub async fn take_turn(
        &self,
        user: &str,
        connection: usize,
        cost_bytes: u64,
        pause: impl Fn() -> Option<Duration>,
    ) -> Option<OwnedSemaphorePermit> {
        let size_class = LANE_BYTES.partition_point(|max| *max < cost_bytes);
        let lane = self.lane((user.to_owned(), size_class));
        let mut bytes = cost_bytes.max(WRITE_MIN_BYTES);
        let permits = u32::try_from(bytes).ok()?.min(IN_FLIGHT_BYTES);
        if pause().is_some() {
            bytes = (MEMORY_WRITE_COPIES * bytes).max(SLOWED_MIN_BYTES) * self.slowed_factor;
        } else if let Ok(permit) = Arc::clone(&lane.in_flight).try_acquire_many_owned(permits) {
            return Some(permit);
        }
        // A lane leaves a quarter of the backlog that it finds free, but one write may always wait in it.
        let bytes = u32::try_from(bytes.min(BACKLOG_BYTES as u64)).ok()?;
        let held = BACKLOG_BYTES - lane.backlog.available_permits();
        let free = self.backlog.available_permits();
        let fits = held == 0 || held + 4 * bytes as usize <= 3 * free;
        let _waiting =
            fits.then(|| [&self.backlog, &lane.backlog].map(|of| of.try_acquire_many(bytes)));
        let calls_max = match size_class {
            _ if fits => usize::MAX,
            0 => RENEWALS_MAX,
            _ => return None,
        };
        let turn = async {
            let queue = (Arc::as_ptr(&lane).addr(), connection);
            let _front = self.connections.reach_front(queue, calls_max).await?;
            let mut next = lane.next_turn.lock().await;
            // The writes before this one may have used up the tenant's headroom.
            if let Some(mut pause) = pause() {
                if size_class == 0 {
                    pause = pause.min(SMALL_PAUSE_PER_BYTE_MAX * u32::try_from(cost_bytes).ok()?);
                }
                sleep_until(*next).await;
                *next = Instant::now() + pause;
            }
            let in_flight = Arc::clone(&lane.in_flight);
            in_flight.acquire_many_owned(permits).await.ok()
        };
        timeout(WAIT, turn).await.ok()?
    }

    fn lane(&self, name: (String, usize)) -> Arc<Lane> {
        let mut lanes = self.lanes.lock();
        if !lanes.contains_key(&name) {
            let now = Instant::now();
            lanes.retain(|_, lane| {
                let is_paused = lane.next_turn.try_lock().is_ok_and(|next| *next > now);
                is_paused || Arc::strong_count(lane) > 1 || Arc::strong_count(&lane.in_flight) > 1
            });
        }
        Arc::clone(lanes.entry(name).or_insert_with(|| {
            Arc::new(Lane {
                in_flight: Arc::new(Semaphore::new(IN_FLIGHT_BYTES as usize)),
                next_turn: Instant::now().into(),
                backlog: Semaphore::new(BACKLOG_BYTES),
            })
        }))
    }
}

#[cfg(test)]
mod tests;
