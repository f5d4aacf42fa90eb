use std::time::Duration;

use super::*;
use crate::memory::pressure::tests::{MIB, usage};
use crate::memory::ranking::Owner;

const RECLAIMED: Option<Reaction> = Some(Reaction::Reconnect(Limit::StreamTables));
const EVICTED: Option<Reaction> = Some(Reaction::Reconnect(Limit::LargestHolder));
const ABORTED: Option<Reaction> = Some(Reaction::Abort);

const EMPTY: Holder = Holder {
    owner: Owner::Address(None),
    lasting: 0,
    passing: 0,
    passing_calls: 0,
    spare: 0,
    last_call: 0,
    has_calls: false,
    has_watches: false,
    stalled_for: Duration::ZERO,
    leaving_for: None,
};

fn choose(usage: Usage, is_wanted: bool, holders: &[Holder]) -> Vec<Option<Reaction>> {
    super::choose(usage, is_wanted, holders, &Ranking::of(holders))
}

fn idle(spare_mib: u64) -> Holder {
    Holder {
        lasting: spare_mib * MIB,
        spare: spare_mib * MIB,
        ..EMPTY
    }
}

fn watching(lasting_mib: u64, spare_mib: u64) -> Holder {
    Holder {
        lasting: lasting_mib * MIB,
        has_calls: true,
        has_watches: true,
        ..idle(spare_mib)
    }
}

#[test]
fn a_connection_with_a_watch_is_the_last_to_be_reclaimed() {
    let busy = Holder {
        has_calls: true,
        ..idle(6)
    };
    let holders = [watching(8, 8), busy, idle(3), idle(2)];
    let at = |level, holders| choose(usage(level, 60, 0), false, holders);
    assert_eq!(at(Pressure::None, &holders), [None; 4]);
    assert_eq!(at(Pressure::Tight, &holders), [None, None, RECLAIMED, None]);
    assert_eq!(at(Pressure::Tight, &holders[..2]), [None, None]);
    assert_eq!(
        at(Pressure::Short, &holders),
        [None, RECLAIMED, RECLAIMED, RECLAIMED]
    );
    assert_eq!(at(Pressure::Short, &holders[..1]), [RECLAIMED]);
}

#[test]
fn a_passing_burst_ends_no_watch() {
    let holders = [watching(40, 8)];
    assert_eq!(
        choose(usage(Pressure::Critical, 40, 30), true, &holders),
        [None]
    );
}

#[test]
fn no_client_reconnects_for_a_negligible_gain() {
    assert_eq!(
        choose(usage(Pressure::Full, 70, 0), false, &[idle(1)]),
        [None]
    );
    // Another client wants memory, but the clients together hold too little to have caused the pressure.
    for level in [Pressure::Full, Pressure::Critical] {
        assert_eq!(choose(usage(level, 1, 0), true, &[idle(1)]), [None]);
    }
    // If they hold more, the largest pays, and the small table stays.
    let holders = [idle(1), watching(69, 0)];
    assert_eq!(
        choose(usage(Pressure::Full, 70, 0), true, &holders),
        [None, EVICTED]
    );
}

#[test]
fn stalled_calls_are_aborted_only_once_they_keep_others_out() {
    let uploads = |mib, stalled_for| Holder {
        passing: mib * MIB,
        stalled_for,
        ..EMPTY
    };
    let holders = [
        uploads(30, Duration::ZERO),
        uploads(20, RECLAIM_GRACE),
        uploads(1, RECLAIM_GRACE),
    ];
    let usage = usage(Pressure::Short, 1, 51);
    assert_eq!(choose(usage, false, &holders), [None; 3]);
    assert_eq!(choose(usage, true, &holders), [None, ABORTED, None]);
    assert_eq!(choose(usage, true, &[holders[0], holders[2]]), [None; 2]);
}

#[test]
fn at_the_last_level_a_burst_is_aborted_but_a_single_request_only_if_it_stalls() {
    let puts = |passing_calls, stalled_for| Holder {
        passing: 3 * MIB,
        passing_calls,
        stalled_for,
        ..EMPTY
    };
    let at_last_level = |holder| choose(usage(Pressure::Critical, 1, 50), true, &[holder]);
    assert_eq!(at_last_level(puts(1, Duration::ZERO)), [None]);
    assert_eq!(at_last_level(puts(1, RECLAIM_GRACE)), [ABORTED]);
    assert_eq!(at_last_level(puts(3, Duration::ZERO)), [ABORTED]);
}

#[test]
fn a_few_small_calls_are_not_aborted_for_the_large_requests_of_others() {
    let calls = |passing_calls, passing| Holder {
        passing,
        passing_calls,
        ..EMPTY
    };
    let mut holders = vec![calls(1, 3 * MIB); 16];
    holders.push(calls(3, 24 << 10));
    assert_eq!(
        choose(usage(Pressure::Critical, 1, 49), true, &holders),
        [None; 17]
    );
}

#[test]
fn one_listing_of_each_client_ends_no_watch() {
    for (passing_mib, is_wanted) in [(10, true), (4, false)] {
        let usage = usage(Pressure::Critical, 60, passing_mib);
        assert_eq!(choose(usage, is_wanted, &[watching(60, 0)]), [None]);
    }
}

#[test]
fn the_largest_holder_loses_its_streams_to_another_client_and_then_its_connection() {
    let mut holders = [watching(29, 0), watching(31, 0), watching(1, 0)];
    let full = usage(Pressure::Full, 61, 0);
    assert_eq!(choose(full, false, &holders), [None; 3]);
    assert_eq!(choose(full, true, &holders), [None, EVICTED, None]);
    let critical = usage(Pressure::Critical, 61, 0);
    assert_eq!(choose(critical, false, &holders), [None, EVICTED, None]);
    holders[1].leaving_for = Some(Duration::ZERO);
    assert_eq!(choose(full, true, &holders), [None; 3]);
    holders[1].leaving_for = Some(RECLAIM_GRACE);
    assert_eq!(choose(full, true, &holders), [None, ABORTED, None]);
}

#[test]
fn the_longest_idle_of_many_leaked_connections_goes_before_any_other_client() {
    let called = |last_call| Holder {
        last_call,
        ..watching(1, 0)
    };
    let mut holders: Vec<_> = (1..=40).map(called).collect();
    holders[0] = called(0);
    holders[1].owner = Owner::Tenant(1);
    holders[2] = watching(10, 0);
    holders[3] = called(41);
    let mut expected = [None; 40];
    expected[4] = EVICTED;
    assert_eq!(
        choose(usage(Pressure::Full, 49, 0), true, &holders),
        expected
    );
}

#[test]
fn a_measurement_that_stays_high_does_not_evict_every_client() {
    let holders = [watching(30, 0), watching(1, 0)];
    let at = |level, lasting_mib, holders| choose(usage(level, lasting_mib, 0), true, holders);
    assert_eq!(at(Pressure::Full, 31, &holders), [None; 2]);
    // At the last level new clients are refused, so that must not last.
    assert_eq!(at(Pressure::Critical, 31, &holders), [EVICTED, None]);
    assert_eq!(at(Pressure::Critical, 1, &holders[1..]), [None]);
}

#[test]
fn a_small_holder_that_is_leaving_keeps_its_long_call() {
    let mut holders = [watching(60, 0), watching(1, 1)];
    holders[1].leaving_for = Some(RECLAIM_GRACE);
    let full = usage(Pressure::Full, 61, 0);
    assert_eq!(choose(full, false, &holders), [None; 2]);
    assert_eq!(choose(full, true, &holders), [EVICTED, None]);
}
