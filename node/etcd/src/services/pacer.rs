//! Spaces out the updates of the tenants that are slowed.
//!
//! A tenant's leaders must outlast its hot loop. So small updates do not wait for large ones, and
//! connections take turns: an API server has a connection of its own for leases.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until, timeout};

use crate::limits::MEMORY_WRITE_COPIES;
use crate::queues::Queues;

/// The highest costs in all lanes but the last. Kubernetes' leader leases fit the first, and pods the second.
const LANE_BYTES: [u64; 2] = [2 << 10, 32 << 10];
/// Small updates are never slower than this, which is about 40 renewals per second. A small quota with a
/// long retention would otherwise be too little for the leaders alone.
const SMALL_BYTES_PER_S_MIN: u64 = 32 << 10;
/// How long an update waits. An API server gives up on a write after 34 s, and should get the reason first.
const WAIT: Duration = Duration::from_secs(30);
/// Waiting updates may take the memory limit divided by this, so that they do not congest the node.
const MEMORY_DIVISOR: u64 = 16;
/// They never take more than this, which holds all the pod updates that a few API servers have in flight.
const MEMORY_MAX_BYTES: u32 = 64 << 20;
/// What a waiting call counts without its data. That is far more than it takes, so that fewer can wait
/// than the number of calls at which a node under pressure throttles all its clients.
const CALL_BYTES: u64 = 128 << 10;
/// The small updates of a connection that may wait even without that memory: one for each leader.
const RENEWALS_MAX: usize = 16;

#[derive(Clone, PartialEq, Eq, Hash)]
struct Lane {
    user: String,
    size_class: usize,
}

/// When a lane's next update may go. That update holds the lock while it waits.
type NextTurn = Arc<tokio::sync::Mutex<Instant>>;

pub(super) struct Pacer {
    connections: Queues<(Lane, usize)>,
    lanes: Mutex<HashMap<Lane, NextTurn>>,
    /// A permit for each byte that waiting updates may still take.
    memory: Semaphore,
}

/// How long `bytes` take at `bytes_per_period`, up to one `period`.
pub(super) fn time_for(bytes: u64, bytes_per_period: u64, period: Duration) -> Duration {
    let micros = period.as_micros() * u128::from(bytes) / u128::from(bytes_per_period);
    Duration::from_micros(micros.try_into().unwrap_or(u64::MAX)).min(period)
}

impl Pacer {
    pub fn new(memory_limit: Option<u64>) -> Self {
        let share = memory_limit.and_then(|limit| u32::try_from(limit / MEMORY_DIVISOR).ok());
        let bytes = share.unwrap_or(u32::MAX).min(MEMORY_MAX_BYTES);
        Self {
            connections: Queues::new(),
            lanes: Mutex::default(),
            memory: Semaphore::new(bytes as usize),
        }
    }

    /// Waits for an update's turn, and makes the next one wait for `pause`. An update that is canceled
    /// delays no other. Returns `None` if it got no turn.
    pub(super) async fn take_turn(
        &self,
        user: &str,
        connection: usize,
        cost_bytes: u64,
        mut pause: Duration,
    ) -> Option<()> {
        let lane = Lane {
            user: user.to_owned(),
            size_class: LANE_BYTES.partition_point(|max| *max < cost_bytes),
        };
        let is_small = lane.size_class == 0;
        if is_small {
            pause = pause.min(time_for(
                cost_bytes,
                SMALL_BYTES_PER_S_MIN,
                Duration::from_secs(1),
            ));
        }
        let next = self.next_turn(lane.clone());
        let held_bytes = u32::try_from(MEMORY_WRITE_COPIES * cost_bytes + CALL_BYTES).ok()?;
        let memory = self.memory.try_acquire_many(held_bytes);
        let calls_max = match memory {
            Ok(_) => usize::MAX,
            Err(_) if is_small => RENEWALS_MAX,
            // One update may wait in each lane, so that a flood in another does not stop it.
            Err(_) if next.try_lock().is_ok() => 1,
            Err(_) => return None,
        };
        let turn = async {
            let _front = self
                .connections
                .reach_front((lane, connection), calls_max)
                .await?;
            let mut next = next.lock().await;
            sleep_until(*next).await;
            *next = Instant::now() + pause;
            Some(())
        };
        timeout(WAIT, turn).await.ok()?
    }

    fn next_turn(&self, lane: Lane) -> NextTurn {
        let now = Instant::now();
        let mut lanes = self.lanes.lock();
        lanes.retain(|_, next| {
            Arc::strong_count(next) > 1 || next.try_lock().is_ok_and(|next| *next > now)
        });
        Arc::clone(lanes.entry(lane).or_insert_with(|| Arc::new(now.into())))
    }
}
