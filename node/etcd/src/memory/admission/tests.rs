use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::memory::pressure::tests::{MIB, usage};

const PASSES_PER_S: u64 = 10;
const ACCEPTED: Stage = Stage::Accepted(Duration::ZERO);
const SHARED: Owner = Owner::Address(None);

fn crowded() -> Usage {
    usage(Pressure::Full, 80, 0)
}

fn arrive(gate: &mut Gate, usage: Usage, is_large: bool) -> Admission {
    gate.admit(Some(usage), ACCEPTED, (SHARED, is_large), &mut false)
}

fn without_tokens() -> Gate {
    let mut gate = Gate::default();
    while arrive(&mut gate, crowded(), true) == Admission::Serve {}
    gate
}

/// A full node with one owner, on which each served connection evicts another.
struct Crowd {
    gate: Gate,
    /// The passes until each client that has no connection dials.
    dialing: Vec<u64>,
    /// The passes after which a held client dials again.
    patience: u64,
    evictions: u64,
    rng: StdRng,
}

impl Crowd {
    fn new(seed: u64, patience: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(1..2_500);
        let dialing = (0..count).map(|_| rng.random_range(0..50)).collect();
        Self {
            gate: Gate::default(),
            dialing,
            patience,
            evictions: 0,
            rng,
        }
    }

    /// Runs one pass, which `newcomers` end, and returns how many of those were served.
    fn pass(&mut self, newcomers: usize) -> usize {
        let mut served = 0;
        for _ in 0..self.dialing.extract_if(.., |passes| *passes == 0).count() {
            if arrive(&mut self.gate, crowded(), true) == Admission::Serve {
                served += 1;
            } else if self.patience < u64::MAX {
                self.dialing.push(self.patience);
            }
        }
        let is_served = |_: &usize| arrive(&mut self.gate, crowded(), true) == Admission::Serve;
        let newcomers = (0..newcomers).filter(is_served).count();
        self.gate.count_pass();
        self.dialing.iter_mut().for_each(|passes| *passes -= 1);
        for _ in 0..served + newcomers {
            self.evictions += 1;
            self.gate.expect_redial(SHARED);
            self.dialing.push(self.rng.random_range(0..PASSES_PER_S));
        }
        newcomers
    }

    fn evictions_within(&mut self, seconds: u64) -> u64 {
        let before = self.evictions;
        for _ in 0..seconds * PASSES_PER_S {
            self.pass(0);
        }
        self.evictions - before
    }
}

#[test]
fn a_crowd_that_waits_settles_and_leaves_tokens_to_the_newcomers_of_its_owner() {
    for seed in 0..50 {
        let mut crowd = Crowd::new(seed, u64::MAX);
        for _ in 0..5 {
            assert!((0..2_000).any(|_| crowd.pass(0) == 0 && crowd.dialing.is_empty()));
            let quiet = crowd.rng.random_range(10..60);
            assert_eq!(crowd.evictions_within(quiet), 0, "seed {seed}");
            assert_eq!(crowd.pass(10), 10, "seed {seed}");
            // The redials of those that they have evicted take no token from the next ones.
            crowd.evictions_within(2);
            let before = crowd.gate.spent;
            assert!((0..20).any(|_| crowd.pass(1) == 1), "seed {seed}: {before}");
        }
    }
}

#[test]
fn a_crowd_that_keeps_dialing_evicts_one_client_a_second() {
    for seed in 0..10 {
        let mut crowd = Crowd::new(seed, 20 * PASSES_PER_S);
        assert!(
            (0..60).any(|_| crowd.evictions_within(10) <= 10),
            "seed {seed}"
        );
        assert!(
            crowd.evictions_within(60) <= 60 + NEWCOMER_TOKENS,
            "seed {seed}"
        );
    }
}

#[test]
fn a_redial_leaves_the_last_tokens_and_is_expected_only_briefly() {
    let mut gate = without_tokens();
    (0..NEWCOMER_TOKENS).for_each(|_| gate.return_token());
    gate.expect_redial(SHARED);
    gate.expect_redial(SHARED);
    assert_eq!(arrive(&mut gate, crowded(), false), Admission::Hold);
    let waiting = Stage::Accepted(Duration::from_millis(10));
    let admission = gate.admit(Some(crowded()), waiting, (SHARED, true), &mut false);
    assert_eq!(admission, Admission::Serve);
    (0..REDIAL_PASSES).for_each(|_| gate.count_pass());
    for _ in 0..NEWCOMER_TOKENS {
        assert_eq!(arrive(&mut gate, crowded(), true), Admission::Serve);
    }
}

#[test]
fn only_a_shortage_stops_a_connection_and_a_small_owner_only_waits() {
    let mut rng = StdRng::seed_from_u64(0);
    let mut gate = without_tokens();
    for _ in 0..10_000 {
        let usage = Usage {
            total: rng.random_range(128 * MIB..256 * MIB),
            held: rng.random_range(0..40 * MIB),
            ..usage(
                Pressure::None,
                rng.random_range(0..90),
                rng.random_range(0..20),
            )
        };
        let [small, large] = [false, true].map(|is_large| arrive(&mut gate, usage, is_large));
        if usage.pressure() < Pressure::Short {
            assert_eq!([small, large], [Admission::Serve; 2], "{usage:?}");
        }
        let is_passing = usage.is_busy() || usage.excess() > 0;
        assert!(
            small == Admission::Serve || (small == Admission::Wait && is_passing),
            "{usage:?}"
        );
        assert!(
            large != Admission::Hold || usage.held < usage.lasting / 4,
            "{usage:?}"
        );
    }
}
