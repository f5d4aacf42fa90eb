//! Orders large reads by fair queuing: each connection's next turn is due after the time that its
//! last one took. A connection that reads little therefore goes before those that read much, however
//! many requests they have queued.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::{Budget, Priority, Reservation};
use crate::limits::{EVICTION_INTERVAL, LIGHT_TURN_US};

/// The virtual time at which a turn is due, in microseconds, and its order of arrival.
type Place = (u64, u64);
type Grant = (Turn, Reservation);

pub(super) struct Queue {
    waiting: BTreeMap<Place, Waiter>,
    arrivals: u64,
    /// The due time of the latest turn.
    now: u64,
    running: usize,
    running_max: usize,
    is_evicting: bool,
}

struct Waiter {
    client: Client,
    bytes: u64,
    sender: oneshot::Sender<Grant>,
}

impl Queue {
    pub(super) const fn new(running_max: usize) -> Self {
        Self {
            waiting: BTreeMap::new(),
            arrivals: 0,
            now: 0,
            running: 0,
            running_max,
            is_evicting: false,
        }
    }

    /// The next waiter that may run once it has its memory.
    fn next(&self, budget: &Budget) -> Option<(Place, &Waiter)> {
        // Beside an oversized reservation a large one cannot fit, and must not hold up the rest.
        let has_oversized = budget.reserved() > budget.0.charged.load(SeqCst);
        let bytes_max = if has_oversized {
            budget.capacity() / 8
        } else {
            u64::MAX
        };
        let mut waiting = self.waiting.iter();
        let fitting = waiting.find(|(_, waiter)| waiter.bytes <= bytes_max);
        let (place, waiter) = fitting.or_else(|| self.waiting.first_key_value())?;
        // One more turn is for short reads, which would otherwise wait for the end of a long one.
        let is_light = waiter.client.0.last_turn_us.load(SeqCst) < LIGHT_TURN_US;
        (self.running < self.running_max + usize::from(is_light)).then_some((*place, waiter))
    }
}

/// One connection's share of the turns. Clones share it.
#[derive(Clone, Debug)]
pub struct Client(Arc<Usage>);

#[derive(Debug)]
struct Usage {
    budget: Budget,
    /// The due time of its latest request.
    due: AtomicU64,
    last_turn_us: AtomicU64,
}

/// The right to use a CPU for a large read, until this is dropped. Never hold it while waiting for
/// a client.
#[derive(Debug)]
pub struct Turn {
    client: Client,
    started: Instant,
}

impl Budget {
    /// Adds a connection.
    #[must_use]
    pub fn client(&self) -> Client {
        Client(Arc::new(Usage {
            budget: self.clone(),
            due: AtomicU64::new(0),
            last_turn_us: AtomicU64::new(0),
        }))
    }

    /// The number of reads that wait for a turn.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.0.turns.lock().waiting.len()
    }

    /// Starts the turns that can run, and returns the memory that the next one lacks.
    pub(super) fn grant_turns(&self) -> u64 {
        let mut grants = Vec::new();
        let mut lacking = 0;
        let mut queue = self.0.turns.lock();
        while let Some((place, waiter)) = queue.next(self) {
            // Set first, so that a release during the attempt leads to another one.
            self.0.is_blocked.store(true, SeqCst);
            let mut memory = self.reservation();
            let ceiling = self.ceiling(Priority::Low);
            if !memory.grow_below(waiter.bytes, ceiling) {
                let total = self.0.charged.load(SeqCst) + self.charge(waiter.bytes);
                lacking = total.saturating_sub(ceiling).max(1);
                break;
            }
            queue.running += 1;
            queue.now = queue.now.max(place.0);
            grants.extend(queue.waiting.remove(&place).map(|waiter| (waiter, memory)));
        }
        self.0.is_blocked.store(lacking > 0, SeqCst);
        if lacking > 0
            && !queue.is_evicting
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            queue.is_evicting = true;
            runtime.spawn(self.clone().evict_while_waiting());
        }
        drop(queue);
        for (Waiter { client, sender, .. }, memory) in grants {
            let started = Instant::now();
            // If the request was canceled meanwhile, dropping its turn starts the next.
            let _ = sender.send((Turn { client, started }, memory));
        }
        lacking
    }

    async fn evict_while_waiting(self) {
        loop {
            self.evict(self.grant_turns());
            sleep(EVICTION_INTERVAL).await;
            let mut queue = self.0.turns.lock();
            if queue.waiting.is_empty() {
                queue.is_evicting = false;
                return;
            }
        }
    }
}

impl Client {
    /// The budget that it belongs to.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.0.budget
    }

    /// Waits for a turn, and for `bytes` of memory. A caller that holds other memory meanwhile must
    /// be a [`super::Holder`] of it.
    ///
    /// # Panics
    /// Never: only this call removes its request without an answer.
    pub async fn turn(&self, bytes: u64) -> (Turn, Reservation) {
        let (budget, (sender, receiver)) = (self.budget(), oneshot::channel());
        let place = {
            let mut queue = budget.0.turns.lock();
            let due = queue.now.max(self.0.due.load(SeqCst)) + self.0.last_turn_us.load(SeqCst) + 1;
            self.0.due.store(due, SeqCst);
            queue.arrivals += 1;
            let place = (due, queue.arrivals);
            let client = self.clone();
            queue.waiting.insert(
                place,
                Waiter {
                    client,
                    bytes,
                    sender,
                },
            );
            place
        };
        let _queued = Queued { budget, place };
        budget.grant_turns();
        receiver.await.expect("a queued request is answered")
    }
}

/// Takes a canceled request out of the queue.
struct Queued<'a> {
    budget: &'a Budget,
    place: Place,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let removed = self.budget.0.turns.lock().waiting.remove(&self.place);
        if removed.is_some() {
            self.budget.grant_turns();
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let elapsed_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.client.0.last_turn_us.store(elapsed_us, SeqCst);
        let budget = self.client.budget();
        budget.0.turns.lock().running -= 1;
        budget.grant_turns();
    }
}
