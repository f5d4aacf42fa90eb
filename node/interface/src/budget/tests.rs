use std::sync::Weak;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::limits::{ABORT_AFTER, READER_BYTES_PER_S, RELEASE_AFTER};

const CAPACITY: u64 = 1_000;
const LONG: Duration = Duration::from_hours(1);

fn budget() -> Budget {
    Budget::with_turns(1, || CAPACITY)
}

async fn reserve(budget: &Budget, bytes: u64) -> Option<Reservation> {
    let granted = timeout(LONG, budget.client().turn(bytes)).await;
    granted.ok().map(|(_, memory)| memory)
}

/// A response whose client has stopped reading.
struct Stalled {
    memory: Mutex<Reservation>,
    needs: Eviction,
    pace: Pace,
    connection: usize,
}

impl Holder for Stalled {
    fn evictable(&self, eviction: Eviction, now: Instant) -> u64 {
        let is_due = eviction == self.needs && self.pace.allows(eviction, now);
        u64::from(is_due) * self.memory.lock().bytes()
    }

    fn connection(&self) -> usize {
        self.connection
    }

    fn evict(&self, _: Eviction) {
        self.memory.lock().resize(0);
    }
}

async fn stall(budget: &Budget, bytes: u64, needs: Eviction) -> (Arc<Stalled>, Registration) {
    // The holders of one test differ in size, so each gets a connection of its own.
    stall_on(budget, usize::try_from(bytes).unwrap(), bytes, needs).await
}

async fn stall_on(
    budget: &Budget,
    connection: usize,
    bytes: u64,
    needs: Eviction,
) -> (Arc<Stalled>, Registration) {
    let mut pace = Pace::default();
    pace.advance(1, Instant::now());
    let memory = Mutex::new(reserve(budget, bytes).await.unwrap());
    let holder = Arc::new(Stalled {
        memory,
        needs,
        pace,
        connection,
    });
    let registration = budget.register(Arc::downgrade(&holder) as Weak<Stalled>);
    (holder, registration)
}

#[tokio::test(start_paused = true)]
async fn large_reads_leave_a_quarter_to_small_ones() {
    let budget = budget();
    let held = [reserve(&budget, 400).await, reserve(&budget, 350).await];
    assert!(reserve(&budget, 1).await.is_none());
    let mut small = budget.reservation();
    assert!(!small.try_grow_to(1, Priority::Low));
    assert!(small.try_grow_to(250, Priority::High));
    assert!(!small.try_grow_to(251, Priority::High));
    drop((held, small));
    assert_eq!((budget.reserved(), budget.waiting()), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn small_reads_keep_their_quarter_when_the_budget_shrinks() {
    let capacity = Arc::new(AtomicU64::new(CAPACITY));
    let current = Arc::clone(&capacity);
    let budget = Budget::with_turns(1, move || current.load(SeqCst));
    let _held = [reserve(&budget, 400).await, reserve(&budget, 350).await];
    capacity.store(600, SeqCst);
    for _ in 0..2 {
        let (mut first, mut second) = (budget.reservation(), budget.reservation());
        assert!(first.try_grow_to(150, Priority::High));
        assert!(!second.try_grow_to(1, Priority::High));
        first.resize(100);
        assert!(second.try_grow_to(50, Priority::High));
        assert!(!second.try_grow_to(51, Priority::High));
    }
}

#[tokio::test(start_paused = true)]
async fn one_oversized_read_runs_at_a_time_and_smaller_ones_pass_the_next() {
    let budget = budget();
    let first = reserve(&budget, 50 * CAPACITY).await.unwrap();
    let client = budget.client();
    let second = tokio::spawn(async move { client.turn(50 * CAPACITY).await.1.bytes() });
    sleep(LONG).await;
    assert!(!second.is_finished());
    assert!(reserve(&budget, 100).await.is_some());
    drop(first);
    assert_eq!(second.await.unwrap(), 50 * CAPACITY);
}

#[tokio::test(start_paused = true)]
async fn a_light_connection_goes_before_the_queued_reads_of_a_heavy_one() {
    let budget = budget();
    let heavy = budget.client();
    let light = budget.client();
    let (order, mut finished) = mpsc::unbounded_channel();
    let read = |client: &Client, name: &'static str, ms| {
        let client = client.clone();
        let order = order.clone();
        tokio::spawn(async move {
            let _turn = client.permit(1, false).await;
            sleep(Duration::from_millis(ms)).await;
            order.send(name).unwrap();
        })
    };
    read(&heavy, "first", 100).await.unwrap();
    for _ in 0..50 {
        read(&heavy, "heavy", 100);
    }
    sleep(Duration::from_millis(150)).await;
    for _ in 0..3 {
        read(&light, "light", 1).await.unwrap();
    }
    let mut names = Vec::new();
    finished.recv_many(&mut names, 10).await;
    assert_eq!(names, ["first", "heavy", "light", "light", "light"]);
}

#[tokio::test(start_paused = true)]
async fn stalled_responses_are_evicted_only_for_a_waiting_read_and_harmlessly_first() {
    let budget = budget();
    let _released = stall(&budget, 200, Eviction::Release).await;
    let (small, _registration) = stall(&budget, 150, Eviction::Abort).await;
    let _large = stall(&budget, 400, Eviction::Abort).await;
    let evictions =
        || [Eviction::Release, Eviction::Abort].map(|kind| budget.eviction_counter(kind).get());
    sleep(LONG).await;
    assert_eq!(evictions(), [0, 0]);
    let _first = reserve(&budget, 200).await.unwrap();
    assert_eq!(evictions(), [1, 0]);
    let _second = reserve(&budget, 100).await.unwrap();
    assert_eq!((evictions(), small.memory.lock().bytes()), ([1, 1], 150));
}

#[tokio::test(start_paused = true)]
async fn the_connection_that_holds_the_most_is_evicted_first() {
    let budget = budget();
    let mut holders = Vec::new();
    for (connection, bytes) in [(1, 250), (2, 200), (2, 150), (2, 150)] {
        holders.push(stall_on(&budget, connection, bytes, Eviction::Abort).await);
    }
    let _read = reserve(&budget, 100).await.unwrap();
    let held = holders.iter().map(|(held, _)| held.memory.lock().bytes());
    assert_eq!(held.collect::<Vec<_>>(), [250, 0, 150, 150]);
}

#[test]
fn a_client_falls_behind_by_reading_slowly_and_earns_no_credit_by_reading_fast() {
    let start = Instant::now();
    let step = Duration::from_millis(10);
    let per_step = usize::try_from(READER_BYTES_PER_S / 100).unwrap();
    for (bytes, is_behind) in [(per_step / 2, true), (per_step * 100, false)] {
        let mut pace = Pace::default();
        let mut now = start;
        assert!(!pace.allows(Eviction::Release, now + LONG));
        while now < start + 3 * ABORT_AFTER {
            now += step;
            pace.advance(bytes, now);
        }
        assert_eq!(pace.allows(Eviction::Abort, now), is_behind);
        assert!(pace.allows(Eviction::Release, now + RELEASE_AFTER));
    }
}

#[tokio::test(start_paused = true)]
async fn many_connections_of_a_group_get_about_as_much_as_one_outside_it() {
    let budget = budget();
    let read = async |client: Client, turns| {
        for _ in 0..turns {
            let _turn = client.permit(1, true).await;
            sleep(Duration::from_millis(1)).await;
        }
    };
    let group = Group::default();
    for _ in 0..60 {
        let client = budget.client();
        client.join(&group);
        tokio::spawn(read(client, 1_000));
    }
    sleep(Duration::from_millis(500)).await;
    let began = Instant::now();
    read(budget.client(), 100).await;
    assert!(
        began.elapsed() < Duration::from_millis(400),
        "{:?}",
        began.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn new_connections_of_a_group_do_not_all_go_first() {
    let budget = budget();
    let read = async |client: Client| {
        let _turn = client.permit(1, true).await;
        sleep(Duration::from_millis(1)).await;
    };
    let quiet = budget.client();
    read(quiet.clone()).await;
    let group = Group::default();
    for _ in 0..600 {
        let client = budget.client();
        client.join(&group);
        tokio::spawn(read(client));
    }
    sleep(Duration::from_millis(1)).await;
    let waiting = budget.waiting();
    let _turn = quiet.permit(1, true).await;
    assert!(
        budget.waiting() > waiting / 2,
        "{} of {waiting}",
        budget.waiting()
    );
}

/// Takes a turn of `millis`.
async fn scan(client: Client, millis: u64) {
    let _turn = client.permit(1, true).await;
    sleep(Duration::from_millis(millis)).await;
}

#[tokio::test(start_paused = true)]
async fn connections_take_turns_within_their_group() {
    let budget = budget();
    let group = Group::default();
    let [heavy, light] = [(); 2].map(|()| budget.client());
    heavy.join(&group);
    light.join(&group);
    scan(heavy.clone(), 100).await;
    for _ in 0..50 {
        tokio::spawn(scan(heavy.clone(), 100));
    }
    sleep(Duration::from_millis(50)).await;
    scan(light, 1).await;
    assert_eq!(budget.waiting(), 48);
}

#[tokio::test(start_paused = true)]
async fn canceled_reads_delay_no_later_one() {
    let budget = budget();
    let [impatient, other] = [(); 2].map(|()| budget.client());
    scan(impatient.clone(), 100).await;
    scan(other.clone(), 100).await;
    for _ in 0..50 {
        tokio::spawn(scan(other.clone(), 100));
    }
    sleep(Duration::from_millis(1)).await;
    for _ in 0..40 {
        let canceled = timeout(Duration::from_millis(1), impatient.turn(1)).await;
        assert!(canceled.is_err());
    }
    scan(impatient, 100).await;
    assert!(budget.waiting() > 45, "{}", budget.waiting());
}

#[tokio::test(start_paused = true)]
async fn the_longest_wait_is_that_of_the_oldest_read_without_a_turn() {
    let budget = budget();
    let first = tokio::spawn(scan(budget.client(), 60_000));
    for _ in 0..2 {
        tokio::spawn(scan(budget.client(), 1));
        sleep(Duration::from_secs(10)).await;
    }
    assert_eq!(budget.longest_wait().as_secs(), 20);
    let registry = prometheus::Registry::new();
    budget.register_metrics(&registry).unwrap();
    assert_eq!(longest_published_wait().as_secs(), 20);
    first.await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(budget.longest_wait(), Duration::ZERO);
}
