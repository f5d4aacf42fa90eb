//! Orders large reads by fair queuing: each connection's next turn is due after the time that its
//! last one took. A connection that reads little therefore goes before those that read much, however
//! many requests they have queued.
//!
//! The turns of a [`Group`] count once for each of its connections that is waiting. Those connections thus
//! take turns among themselves, and together get about as much as one outside it.

use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::{Budget, Priority, Reservation};
use crate::limits::{EVICTION_INTERVAL, FIRST_TURN_US, LIGHT_TURN_US};

/// A request's place in the queue. Places sort by their fields, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    /// The virtual time at which the turn is due, in microseconds.
    due: u64,
    /// The number of requests that arrived up to this one.
    arrival: u64,
}

type Grant = (Permit, Reservation);

pub(super) struct Queue {
    waiting: BTreeMap<Place, Waiter>,
    arrivals: u64,
    /// The virtual time, which is the latest due time of a turn that has started.
    now: u64,
    running: usize,
    running_max: usize,
    /// Whether the task that evicts slow clients is running.
    is_evicting: bool,
}

struct Waiter {
    client: Client,
    bytes: u64,
    /// The virtual time that the turn is expected to take.
    cost_us: u64,
    /// Whether the turn continues a long read, however short it is itself.
    is_long: bool,
    since: Instant,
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

    /// Queues a request. It is due after its connection's previous one, by its cost.
    fn push(&mut self, waiter: Waiter) -> Place {
        let latest_due = &waiter.client.usage.due;
        let due = self.now.max(latest_due.load(SeqCst)) + waiter.cost_us;
        latest_due.store(due, SeqCst);
        self.arrivals += 1;
        let place = Place {
            due,
            arrival: self.arrivals,
        };
        self.waiting.insert(place, waiter);
        place
    }

    /// The next waiter that may run once it has its memory.
    fn next(&self, budget: &Budget) -> Option<(Place, &Waiter)> {
        // While an oversized reservation exists, a large request cannot fit. Smaller ones then pass it.
        let has_oversized = budget.reserved() > budget.shared.charged.load(SeqCst);
        let bytes_max = if has_oversized {
            budget.capacity() / 8
        } else {
            u64::MAX
        };
        let mut waiting = self.waiting.iter();
        let fitting = waiting.find(|(_, waiter)| waiter.bytes <= bytes_max);
        let (place, waiter) = fitting.or_else(|| self.waiting.first_key_value())?;
        // Short reads get one extra turn, or they would have to wait for the end of a long one.
        let is_light =
            !waiter.is_long && waiter.client.usage.last_turn_us.load(SeqCst) < LIGHT_TURN_US;
        let running_max = if is_light {
            self.running_max + 1
        } else {
            self.running_max
        };
        (self.running < running_max).then_some((*place, waiter))
    }
}

/// One connection's share of the turns. Clones share it.
#[derive(Clone, Debug)]
pub struct Client {
    usage: Arc<Usage>,
}

#[derive(Debug)]
struct Usage {
    budget: Budget,
    /// The due time of the connection's latest request.
    due: AtomicU64,
    /// How long the connection's last turn took.
    last_turn_us: AtomicU64,
    group: OnceLock<Group>,
    /// The requests that wait since it has a group.
    waiting: AtomicU64,
}

/// The connections of one tenant. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The number of those that wait for a turn.
    waiting: Arc<AtomicU64>,
}

/// The right to use a CPU for a large read, until this is dropped.
///
/// All other large reads may be waiting for it, so it is not `Send`. A task that keeps it across an
/// `await`, or stores it in something shared, does not compile:
///
/// ```compile_fail
/// fn read(client: standby_interface::budget::Client) {
///     tokio::spawn(async move {
///         let _turn = client.turn(0).await;
///         tokio::task::yield_now().await;
///     });
/// }
/// ```
#[derive(Debug)]
pub struct Turn {
    permit: Permit,
    _not_send: PhantomData<*const ()>,
}

/// A turn on its way to the thread that uses it.
#[derive(Debug)]
pub(super) struct Permit {
    client: Client,
    started: Instant,
}

impl Turn {
    /// Runs `work` on a blocking thread, and ends the turn with it.
    pub fn spawn_blocking<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let permit = self.permit;
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        })
    }
}

impl Budget {
    /// Adds a connection.
    #[must_use]
    pub fn client(&self) -> Client {
        let usage = Arc::new(Usage {
            budget: self.clone(),
            due: AtomicU64::new(0),
            last_turn_us: AtomicU64::new(0),
            group: OnceLock::new(),
            waiting: AtomicU64::new(0),
        });
        Client { usage }
    }

    /// The number of reads that wait for a turn.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.shared.turns.lock().waiting.len()
    }

    /// For how long the oldest of those reads has waited.
    #[must_use]
    pub fn longest_wait(&self) -> Duration {
        let queue = self.shared.turns.lock();
        let oldest = queue.waiting.values().map(|waiter| waiter.since).min();
        oldest.map_or_default(|since| since.elapsed())
    }

    /// Starts the turns that can run, and returns whether the next one lacks memory.
    pub(super) fn grant_turns(&self) -> bool {
        let mut grants = Vec::new();
        let mut lacks_memory = false;
        let mut queue = self.shared.turns.lock();
        while let Some((place, waiter)) = queue.next(self) {
            // The flag is set before the attempt, so that memory which is freed meanwhile causes another.
            self.shared.is_blocked.store(true, SeqCst);
            let mut memory = self.reservation();
            let ceiling = self.ceiling(Priority::Low);
            if !memory.grow_below(waiter.bytes, ceiling) {
                lacks_memory = true;
                break;
            }
            queue.running += 1;
            queue.now = queue.now.max(place.due);
            grants.extend(queue.waiting.remove(&place).map(|waiter| (waiter, memory)));
        }
        self.shared.is_blocked.store(lacks_memory, SeqCst);
        if lacks_memory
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
            let _ = sender.send((Permit { client, started }, memory));
        }
        lacks_memory
    }

    async fn evict_while_waiting(self) {
        loop {
            if self.grant_turns() {
                self.evict();
            }
            sleep(EVICTION_INTERVAL).await;
            let mut queue = self.shared.turns.lock();
            if queue.waiting.is_empty() {
                queue.is_evicting = false;
                return;
            }
        }
    }
}

impl Client {
    /// The budget that the connection belongs to.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.usage.budget
    }

    /// Makes the connection a member of `group`, unless it has one.
    pub fn join(&self, group: &Group) {
        self.usage.group.get_or_init(|| group.clone());
    }

    /// Waits for a turn, and for `bytes` of memory. A caller that holds other memory meanwhile must
    /// be a [`super::Holder`] of it. The turn begins when it is granted, so the caller must keep
    /// polling this future, whatever its client does.
    pub async fn turn(&self, bytes: u64) -> (Turn, Reservation) {
        self.turn_of_read(bytes, false).await
    }

    /// Like [`Self::turn`]. If the whole read `is_long`, it leaves the extra turn to short ones.
    pub async fn turn_of_read(&self, bytes: u64, is_long: bool) -> (Turn, Reservation) {
        let (permit, memory) = self.permit(bytes, is_long).await;
        let turn = Turn {
            permit,
            _not_send: PhantomData,
        };
        (turn, memory)
    }

    pub(super) async fn permit(&self, bytes: u64, is_long: bool) -> Grant {
        let budget = self.budget();
        let (sender, receiver) = oneshot::channel();
        let usage = &*self.usage;
        let group = usage.group.get();
        let mut cost_us = usage.last_turn_us.load(SeqCst);
        if let Some(group) = group {
            let is_first = usage.waiting.fetch_add(1, SeqCst) == 0;
            group.waiting.fetch_add(is_first.into(), SeqCst);
            // Otherwise all new connections of a group would go before everyone else.
            if cost_us == 0 {
                cost_us = FIRST_TURN_US;
            }
            cost_us *= group.waiting.load(SeqCst);
        }
        let waiter = Waiter {
            client: self.clone(),
            bytes,
            cost_us: cost_us + 1,
            is_long,
            since: Instant::now(),
            sender,
        };
        let place = budget.shared.turns.lock().push(waiter);
        let _queued = Queued {
            usage,
            group,
            place,
        };
        budget.grant_turns();
        receiver.await.expect("a queued request is answered")
    }
}

/// Ends a request's wait. A canceled one leaves the queue, and its cost is refunded.
struct Queued<'a> {
    usage: &'a Usage,
    group: Option<&'a Group>,
    place: Place,
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        if let Some(group) = self.group
            && self.usage.waiting.fetch_sub(1, SeqCst) == 1
        {
            group.waiting.fetch_sub(1, SeqCst);
        }
        let mut queue = self.usage.budget.shared.turns.lock();
        if let Some(waiter) = queue.waiting.remove(&self.place) {
            self.usage.due.fetch_sub(waiter.cost_us, SeqCst);
            drop(queue);
            self.usage.budget.grant_turns();
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let elapsed_us = u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.client.usage.last_turn_us.store(elapsed_us, SeqCst);
        let budget = self.client.budget();
        budget.shared.turns.lock().running -= 1;
        budget.grant_turns();
    }
}
