//! No client locks another out. After any sequence of loads, whose clients stay idle and may reconnect, a
//! newcomer connects, watches and writes unthrottled within seconds. Only a largest owner pays for that, and
//! the evictions end. Newcomers and bystanders may have a load's user, address and size.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::memory::{
    Admission, Charge, MEMORY_CALL_BYTES, MEMORY_CONNECTION_BYTES, Pressure, Stage,
};

const SEEDS: u64 = if cfg!(feature = "system-tests") {
    100
} else {
    8
};
const MIB: u64 = 1 << 20;
const PASSES_PER_S: u32 = 10;
const DEADLINE_PASSES: u32 = 3 * PASSES_PER_S;
/// How long a client waits on a connection that is held, before it tries again.
const WAIT_PASSES: u32 = 30 * PASSES_PER_S;
/// The number of owners. The first few are tenants, and the others only have an address.
const OWNERS: u8 = 4;
const CALL: (Purpose, u64) = (Purpose::Call, MEMORY_CALL_BYTES);
const ONE_WATCH: Demands = &[(Purpose::Stream, 9 << 10)];
const MANY_WATCHERS: Demands = &[(Purpose::Stream, 1 << 10); 200];
const LEAKED_WATCHERS: Demands = &[(Purpose::Stream, 128 << 10); 1_000];

/// What a client takes.
type Demands = &'static [(Purpose, u64)];

/// The clients of the first `SMALL_LOADS` look like healthy ones.
const SMALL_LOADS: usize = 3;
const LOADS: [Demands; 9] = [
    // Leaked connections, without a call or with one watch each.
    &[],
    ONE_WATCH,
    // Many watchers, and leaked ones.
    &[(Purpose::Stream, 64 << 10); 8],
    LEAKED_WATCHERS,
    // What bursts of 20 and of 500 calls leave.
    &[(Purpose::Table, 24 << 10)],
    &[(Purpose::Table, MIB)],
    // Unfinished requests, and unread responses.
    &[CALL, (Purpose::Request, 100)],
    &[CALL, (Purpose::Request, MIB)],
    &[CALL, (Purpose::Frame, 128 << 10)],
];

#[derive(Clone, Copy, PartialEq)]
enum Habit {
    /// It is idle, and does not come back.
    Leaked,
    /// It is idle, and comes back whenever it is disconnected.
    Reconnects,
    /// It makes a call between any two passes.
    Healthy,
}

#[derive(Clone, Copy)]
struct Kind {
    owner: u8,
    demands: Demands,
    habit: Habit,
}

/// Why a client has no connection.
#[derive(Debug)]
enum Delay {
    /// It can try again at once.
    Brief,
    /// The listener holds it until the shortage ends, or its time is up.
    Held,
}

struct Client {
    kind: Kind,
    account: Arc<Account>,
    charges: Vec<Charge>,
    ignores_goaway: bool,
    _reclaimable: Reclaimable,
}

impl Client {
    fn take(&mut self, (purpose, bytes): (Purpose, u64)) -> bool {
        let charge = self.account.charge(purpose, bytes);
        if matches!(purpose, Purpose::Stream | Purpose::Call) {
            self.account.note_call();
        }
        if !charge.fits() {
            return false;
        }
        if matches!(purpose, Purpose::Stream | Purpose::Call) {
            self.account.calls.store(1, Relaxed);
        }
        self.charges.push(charge);
        true
    }

    fn take_all(&mut self) -> bool {
        self.kind.demands.iter().all(|demand| self.take(*demand))
    }

    fn is_leaving(&self) -> bool {
        self.account.is_leaving()
    }
}

struct Node {
    memory: Memory,
    tenants: u8,
    clients: Vec<Client>,
    /// The clients without a connection, each with the passes for which the listener still holds it.
    waiting: Vec<(Kind, u32)>,
    held: Vec<Arc<()>>,
    wait_passes: u32,
    evictions: usize,
    rng: StdRng,
    /// Names the run in failures.
    case: String,
}

impl Node {
    fn new(tenants: u8, seed: u64) -> Self {
        Self {
            memory: Memory::new(Some(MEMORY_MIN_BYTES)),
            tenants,
            clients: Vec::new(),
            waiting: Vec::new(),
            held: Vec::new(),
            wait_passes: WAIT_PASSES,
            evictions: 0,
            rng: StdRng::seed_from_u64(seed),
            case: format!("seed {seed}"),
        }
    }

    /// Takes the steps of the listener, and of a login.
    fn arrive(&mut self, kind: Kind) -> Result<Client, Delay> {
        let account = self.memory.open_account();
        account.address.set([127, 0, 0, kind.owner].into()).unwrap();
        let buffers = account.charge(Purpose::Connection, MEMORY_CONNECTION_BYTES);
        // The pause for a busy node is over within one pass.
        let mut admission = account.admit(Stage::Accepted(Duration::ZERO));
        if admission == Admission::Wait {
            admission = account.admit(Stage::Accepted(RECLAIM_INTERVAL));
        }
        match admission {
            Admission::Serve => {}
            Admission::Hold => return Err(Delay::Held),
            Admission::Wait | Admission::Close => return Err(Delay::Brief),
        }
        if kind.owner < self.tenants {
            account.note_call();
            account.assign(&kind.owner.to_string());
        }
        let client = Client {
            kind,
            charges: vec![buffers],
            ignores_goaway: kind.habit == Habit::Leaked && self.rng.random(),
            _reclaimable: self.memory.make_reclaimable(&account),
            account,
        };
        (!client.is_leaving()).then_some(client).ok_or(Delay::Brief)
    }

    fn connect(&mut self, owner: u8) -> Option<Client> {
        self.arrive(leaked(owner, &[])).ok()
    }

    /// Adds a client, and returns whether it got all that it wants.
    fn add(&mut self, kind: Kind) -> Result<bool, Delay> {
        let mut client = self.arrive(kind)?;
        let has_all = client.take_all();
        // A call whose request is refused ends.
        if has_all || !kind.demands.contains(&CALL) {
            self.clients.push(client);
        }
        Ok(has_all)
    }

    /// Adds clients until they hold `bytes`. If one is refused first, a tenth as many again keep trying.
    fn add_load(&mut self, kind: Kind, bytes: u64) {
        let goal = self.memory.client_bytes() + bytes;
        for count in 0.. {
            if !self.add(kind).is_ok_and(|has_all| has_all) {
                self.waiting.extend(vec![(kind, 0); count / 10]);
                return;
            }
            if self.memory.client_bytes() > goal {
                return;
            }
        }
    }

    /// Changes the keys, and what only a sample shows.
    fn change_store(&mut self) {
        let keys = self.rng.random_range(0..32 * MIB);
        let uncharged = self.rng.random_range(10 * MIB..60 * MIB);
        self.memory.used.pool.keys.store(keys, Relaxed);
        self.memory
            .record_sample(keys + uncharged + self.memory.client_bytes());
    }

    /// The lasting memory of each owner's clients that are not leaving.
    fn holdings(&self) -> [u64; 256] {
        let mut held = [0; 256];
        for client in self.clients.iter().filter(|client| !client.is_leaving()) {
            held[usize::from(client.kind.owner)] += client.account.charged.lasting();
        }
        held
    }

    /// Runs the reclaimer once, and checks that it evicts only idle clients of the largest owners.
    fn pass(&mut self) {
        // The accept queue is first come, first served, so the next newcomer may be before or behind the waiting.
        let are_waiting_first: bool = self.rng.random();
        if !are_waiting_first {
            self.retry_waiting();
        }
        let before = self.holdings();
        let staying = self.clients.iter().filter(|client| !client.is_leaving());
        let staying: Vec<_> = staying.collect();
        for client in staying.iter().filter(|c| c.kind.habit == Habit::Healthy) {
            client.account.note_call();
        }
        self.memory.reclaim();
        let largest_left = self.holdings().into_iter().max().unwrap();
        for client in staying.into_iter().filter(|client| client.is_leaving()) {
            let Kind { owner, habit, .. } = client.kind;
            assert!(habit != Habit::Healthy, "{}: a bystander left", self.case);
            let charged = &client.account.charged;
            let held = before[usize::from(owner)];
            let is_fair = match client.account.reconnect.get().copied() {
                None => charged.passing() > 0,
                Some(Limit::StreamTables) => charged.of(Purpose::Table) > 0,
                // The newcomer counts toward its owner too.
                Some(_) => held + MIB >= largest_left,
            };
            assert!(is_fair, "{}: {held} of {largest_left} bytes", self.case);
            self.evictions += 1;
            if habit == Habit::Reconnects {
                self.waiting.push((client.kind, 0));
            }
        }
        self.clients.retain(|client| {
            !client.is_leaving() || (client.ignores_goaway && !client.account.abort.initialized())
        });
        if are_waiting_first {
            self.retry_waiting();
        }
    }

    fn retry_waiting(&mut self) {
        let held = self.waiting.iter().filter(|(_, passes)| *passes > 0);
        self.held.truncate(held.count());
        for (kind, passes) in std::mem::take(&mut self.waiting) {
            if passes > 0 && self.memory.pressure() >= Pressure::Short {
                self.waiting.push((kind, passes - 1));
                continue;
            }
            match self.add(kind) {
                Ok(_) => {}
                Err(Delay::Brief) => self.waiting.push((kind, 0)),
                Err(Delay::Held) => {
                    self.held.push(self.memory.count_held());
                    self.waiting.push((kind, self.wait_passes));
                }
            }
        }
    }

    /// Returns a new client if it got its demands and a write, and kept them for a pass.
    fn try_newcomer(&mut self, kind: Kind) -> Option<Client> {
        let mut newcomer = self.arrive(kind).ok();
        let is_served = newcomer.as_mut().is_some_and(|client| {
            client.take_all()
                && client.take(CALL)
                && client.take((Purpose::Write, 200 << 10))
                && !self.memory.is_congested()
        });
        self.pass();
        let mut served = newcomer.filter(|client| is_served && !client.is_leaving())?;
        // Its write ends.
        served.charges.truncate(1 + kind.demands.len());
        Some(served)
    }

    fn serves_newcomer(&mut self, owner: u8) -> bool {
        self.try_newcomer(healthy(owner, MANY_WATCHERS)).is_some()
    }

    fn await_newcomer(&mut self, kind: Kind) -> Client {
        let served = (0..DEADLINE_PASSES).find_map(|_| self.try_newcomer(kind));
        let usage = self.memory.used.pool.usage();
        served.unwrap_or_else(|| panic!("{}: locked out at {usage:?}", self.case))
    }

    /// The evictions within `seconds`.
    fn evictions_within(&mut self, seconds: u32) -> usize {
        let before = self.evictions;
        (0..seconds * PASSES_PER_S).for_each(|_| self.pass());
        self.evictions - before
    }

    fn await_calm(&mut self) {
        let is_calm = (0..60).any(|_| self.evictions_within(2) == 0);
        assert!(is_calm, "{}: clients keep displacing each other", self.case);
    }
}

const fn leaked(owner: u8, demands: Demands) -> Kind {
    Kind {
        owner,
        demands,
        habit: Habit::Leaked,
    }
}

const fn healthy(owner: u8, demands: Demands) -> Kind {
    Kind {
        habit: Habit::Healthy,
        ..leaked(owner, demands)
    }
}

const fn reconnecting(owner: u8, demands: Demands) -> Kind {
    Kind {
        habit: Habit::Reconnects,
        ..leaked(owner, demands)
    }
}

fn check(tenants: u8) {
    for seed in 0..SEEDS {
        let mut node = Node::new(tenants, seed);
        // It is older than the loads, shares its address with some, and makes no further call.
        let mut idle = node.connect(OWNERS - 1).unwrap();
        assert!(idle.take((Purpose::Stream, 10 << 10)));
        for _ in 0..5 {
            let number = node.rng.random_range(0..LOADS.len());
            let demands = LOADS[number];
            // The first owner is a quiet one.
            let owner = node.rng.random_range(1..OWNERS);
            let alike = LOADS[if number < SMALL_LOADS { number } else { 1 }];
            let bystander = node.await_newcomer(healthy(owner, alike));
            node.clients.push(bystander);

            let is_lasting = demands.iter().all(|(kind, _)| *kind == Purpose::Stream);
            let reconnects = is_lasting && node.rng.random();
            let kind = if reconnects { reconnecting } else { leaked };
            let bytes = node.rng.random_range(0..120 * MIB);
            node.add_load(kind(owner, demands), bytes);
            if node.rng.random() {
                node.change_store();
            }
            for owner in [0, owner] {
                let demands = *[alike, MANY_WATCHERS].choose(&mut node.rng).unwrap();
                node.await_newcomer(healthy(owner, demands));
            }
            assert!(!idle.is_leaving(), "seed {seed}: the idle bystander left");
        }
        node.await_calm();
    }
}

#[test]
fn a_leaker_pays_for_the_other_clients_of_its_user() {
    let mut node = Node::new(1, 0);
    let mut old = node.connect(0).unwrap();
    assert!(!node.add(leaked(0, LEAKED_WATCHERS)).unwrap());
    node.memory.used.pool.keys.store(2 * MIB, Relaxed);
    node.pass();
    assert_eq!(node.memory.pressure(), Pressure::Short);
    assert!(old.take(ONE_WATCH[0]) && node.serves_newcomer(0));
    assert!(!node.clients[0].take(ONE_WATCH[0]));
    node.memory.used.pool.keys.store(9 * MIB, Relaxed);
    assert!(node.serves_newcomer(0));
    assert!(node.clients.iter().all(Client::is_leaving) && !old.is_leaving());
}

#[test]
fn the_longest_idle_of_equal_connections_goes_first() {
    for tenants in [0, 1] {
        let mut node = Node::new(tenants, 0);
        for _ in 0..3 {
            node.add(healthy(0, ONE_WATCH)).unwrap();
        }
        node.add_load(leaked(0, ONE_WATCH), 120 * MIB);
        // Each pass checks that the healthy ones stay.
        assert!(node.evictions_within(3) > 100);
    }
}

#[test]
fn clients_that_reconnect_settle_and_lock_no_other_out() {
    // They have one address, one user, or many addresses.
    for (tenants, owners) in [(0, 1), (2, 1), (0, 250)] {
        let mut node = Node::new(tenants, 0);
        for owner in (1..=owners).cycle().take(2_500) {
            node.waiting.push((reconnecting(owner, ONE_WATCH), 0));
        }
        node.await_calm();
        assert!(node.clients.len() > 2_000 && node.waiting.len() > 200);
        assert!(node.serves_newcomer(0));
        node.await_newcomer(healthy(1, ONE_WATCH));
        // That includes two rounds in which all that wait try again.
        let evictions = node.evictions_within(65);
        assert!(evictions < 100, "{evictions} with {owners} owners");
    }
}

#[test]
fn newcomers_are_served_beside_twice_as_many_clients_of_their_owner_as_fit() {
    for tenants in [0, 2] {
        let mut node = Node::new(tenants, 0);
        node.wait_passes = u32::MAX;
        node.waiting = vec![(reconnecting(1, ONE_WATCH), 0); 4_500];
        node.await_calm();
        assert_eq!(node.evictions_within(5), 0);
        for _ in 0..10 {
            let newcomer = node.await_newcomer(healthy(1, ONE_WATCH));
            node.clients.push(newcomer);
        }
        node.await_calm();
        assert!(node.clients.len() > 1_800, "{}", node.clients.len());
    }
}

#[test]
fn a_tenant_that_is_turned_away_holds_up_one_connection_of_its_address() {
    let mut node = Node::new(2, 0);
    let noisy = reconnecting(1, ONE_WATCH);
    node.waiting = vec![(noisy, 0); 2_500];
    node.await_calm();
    node.waiting.clear();
    node.pass();
    while let Ok(client) = node.arrive(noisy) {
        node.clients.push(client);
    }
    assert!(matches!(node.arrive(noisy), Err(Delay::Held)));
    let neighbor = node.memory.open_account();
    neighbor.address.set([127, 0, 0, 1].into()).unwrap();
    let admission = neighbor.admit(Stage::Accepted(Duration::ZERO));
    assert!(matches!(admission, Admission::Serve | Admission::Wait));
}

#[test]
fn a_crowd_that_redials_at_staggered_times_locks_no_other_address_out() {
    let mut node = Node::new(0, 0);
    node.waiting = vec![(reconnecting(1, ONE_WATCH), 0); 2_500];
    node.await_calm();
    // gRPC clients give up on a connection after 20 s.
    node.wait_passes = 20 * PASSES_PER_S;
    for (waiting, passes) in node.waiting.iter_mut().zip((1..=node.wait_passes).cycle()) {
        waiting.1 = passes;
    }
    let evictions = node.evictions_within(30);
    assert!(evictions < 40, "{evictions}");
    assert!(node.serves_newcomer(0));
    // Nothing tells a newcomer of the crowd's address from the crowd, so it needs the remedy.
    node.waiting.clear();
    node.await_newcomer(healthy(1, ONE_WATCH));
}

#[test]
fn clients_that_fit_need_no_token_while_the_allocator_keeps_the_pressure_up() {
    let mut node = Node::new(0, 0);
    for number in 0..1_200 {
        node.memory.record_sample(98 * MIB);
        assert_eq!(node.memory.pressure(), Pressure::Short);
        let added = node.add(healthy(0, ONE_WATCH));
        assert!(matches!(added, Ok(true)), "client {number}: {added:?}");
    }
    assert_eq!(node.evictions_within(1), 0);
}

#[test]
fn a_newcomer_is_served_without_tenants() {
    check(0);
}

#[test]
fn a_newcomer_is_served_beside_one_noisy_tenant() {
    check(2);
}

#[test]
fn a_newcomer_is_served_beside_several_noisy_tenants() {
    check(3);
}

#[test]
fn a_tenant_is_not_taken_for_the_largest_holder_beside_leaked_connections() {
    let mut node = Node::new(1, 0);
    for (owner, count) in [(0, 110), (1, 2_400)] {
        for _ in 0..count {
            let client = node.connect(owner).unwrap();
            node.clients.push(client);
        }
    }
    node.pass();
    assert_eq!(node.memory.pressure(), Pressure::Short);
    assert!(node.serves_newcomer(0));
}

#[test]
fn refused_watchers_close_no_paused_reader() {
    let mut node = Node::new(0, 0);
    let [mut reader, mut leaker] = [0, 1].map(|owner| node.connect(owner).unwrap());
    assert!(reader.take(CALL) && reader.take((Purpose::Frame, MIB)));
    for _ in 0..30 {
        while leaker.take((Purpose::Stream, MIB)) {}
        node.pass();
    }
    assert!(!reader.is_leaving());
}

/// Adds `count` connections of `owner`, each with `bytes` of streams, and runs a pass after each.
fn add_connections(node: &mut Node, owner: u8, count: usize, bytes: u64) -> bool {
    (0..count).all(|_| {
        let mut client = node.connect(owner).unwrap();
        let has_streams = client.take((Purpose::Stream, bytes));
        node.clients.push(client);
        node.pass();
        has_streams
    })
}

#[test]
fn streams_that_are_spread_over_large_connections_are_refused_and_evict_nothing() {
    let mut node = Node::new(0, 0);
    assert!(!add_connections(&mut node, 1, 30, 5 * MIB));
    assert!(node.clients.iter().all(|client| !client.is_leaving()));
    assert!(node.serves_newcomer(1));
}

#[test]
fn a_large_connection_is_served_beside_many_leaked_ones() {
    let mut node = Node::new(0, 0);
    assert!(add_connections(&mut node, 1, 170, MIB / 2));
    assert!(node.memory.pressure() >= Pressure::Short);
    assert!(add_connections(&mut node, 1, 1, 4 * MIB));
}

#[test]
fn a_few_clients_do_not_displace_each_other_when_the_store_causes_the_pressure() {
    let mut node = Node::new(0, 0);
    // An API server has about this many connections.
    assert!(add_connections(&mut node, 1, 70, 9 << 10));
    node.memory.record_sample(113 * MIB);
    assert_eq!(node.memory.pressure(), Pressure::Critical);
    assert!(add_connections(&mut node, 0, 1, 9 << 10));
    let staying = node.clients.iter().filter(|client| !client.is_leaving());
    assert_eq!(staying.count(), 71);
}

#[test]
fn two_api_servers_stop_displacing_each_other_when_the_store_causes_the_pressure() {
    let mut node = Node::new(0, 0);
    for owner in [0, 1].repeat(61) {
        node.add(reconnecting(owner, ONE_WATCH)).unwrap();
    }
    node.memory.record_sample(118 * MIB);
    node.await_calm();
    assert!(node.clients.len() > 70);
    assert!(node.serves_newcomer(2));
}

#[test]
fn a_tenant_is_served_beside_a_leak_that_is_spread_over_large_connections() {
    let mut node = Node::new(1, 0);
    assert!(add_connections(&mut node, 0, 110, 0));
    assert!(!add_connections(&mut node, 1, 30, 5 * MIB));
    node.memory.used.pool.keys.store(4 * MIB, Relaxed);
    assert_eq!(node.memory.pressure(), Pressure::Short);
    assert!((0..30).any(|_| node.serves_newcomer(0)));
}

#[test]
fn a_tenant_pays_for_the_connections_and_streams_that_it_spreads() {
    let streams: Demands = &[(Purpose::Stream, 60 << 10)];
    for demands in [&[], streams] {
        let mut node = Node::new(2, 0);
        node.add_load(reconnecting(1, demands), 120 * MIB);
        // The last owner stands for root, which is no tenant.
        for owner in [0, 2].repeat(30) {
            let other = node.await_newcomer(healthy(owner, streams));
            node.clients.push(other);
        }
    }
}
