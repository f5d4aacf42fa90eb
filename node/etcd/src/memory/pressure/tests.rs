use super::*;
use crate::memory::shares::EtcdShares;

pub const MIB: u64 = 1 << 20;
const LEVELS: [Pressure; 4] = [
    Pressure::Tight,
    Pressure::Short,
    Pressure::Full,
    Pressure::Critical,
];

/// A node of 256 MiB with all its keys, 1 MiB into `level`.
pub fn usage(level: Pressure, lasting_mib: u64, passing_mib: u64) -> Usage {
    let mut usage = Usage {
        limit: 256 * MIB,
        reserve: 128 * MIB,
        total: 0,
        keys: 128 * MIB,
        lasting: lasting_mib * MIB,
        passing: passing_mib * MIB,
        calls: 0,
        held: 0,
    };
    usage.total = usage.threshold(level) + MIB;
    usage
}

const STREAM: Demand = Demand::Stream { is_near_top: false };
const TOP_STREAM: Demand = Demand::Stream { is_near_top: true };

const fn share(held: u64) -> Share {
    Share {
        held,
        holders: 1_000,
    }
}

fn refused_from(demand: Demand, held: u64, lasting_mib: u64, passing_mib: u64) -> Option<Pressure> {
    let mut levels = LEVELS.into_iter();
    levels.find(|level| !usage(*level, lasting_mib, passing_mib).admits(demand, share(held)))
}

#[test]
fn the_levels_begin_at_the_documented_percentages() {
    let percentages = |limit| {
        let usage = Usage {
            limit,
            reserve: EtcdShares::of(limit).reserve_bytes,
            ..usage(Pressure::None, 0, 0)
        };
        LEVELS.map(|level| usage.threshold(level) * 100 / limit)
    };
    assert_eq!(percentages(128 * MIB), [70, 75, 81, 87]);
    assert_eq!(percentages(256 * MIB), [80, 83, 87, 91]);
    assert_eq!(percentages(1_024 * MIB), [87, 89, 92, 94]);
}

#[test]
fn large_holders_are_refused_before_small_ones() {
    use Pressure::{Critical, Full, Short};
    let large = 11 * MIB;
    for (demand, held, level) in [
        (TOP_STREAM, 0, Some(Short)),
        (STREAM, 0, Some(Critical)),
        (Demand::Call { count: 9 }, 72 << 10, Some(Short)),
        (Demand::Call { count: 5 }, 40 << 10, Some(Full)),
        (Demand::Call { count: 4 }, 32 << 10, Some(Critical)),
        (Demand::Request { bytes: MIB }, large, Some(Short)),
        (Demand::Request { bytes: MIB }, MIB, Some(Full)),
        (Demand::Request { bytes: 100 }, large, None),
    ] {
        assert_eq!(refused_from(demand, held, 40, 40), level, "{demand:?}");
    }
    let fits = LEVELS.map(|level| usage(level, 40, 40).fits_connection());
    assert_eq!(fits, [true, true, true, false]);
}

#[test]
fn leaked_watches_stop_no_write_and_stalled_uploads_no_new_watch() {
    let bytes = 16 * MIB;
    assert_eq!(refused_from(Demand::Request { bytes }, bytes, 80, 17), None);
    assert!(!usage(Pressure::Full, 80, 1).is_congested());
    assert_eq!(
        refused_from(TOP_STREAM, bytes, 20, 60),
        Some(Pressure::Critical)
    );
}

#[test]
fn an_administrator_reaches_a_node_whose_keys_exceed_their_share() {
    let usage = Usage {
        keys: 230 * MIB,
        ..usage(Pressure::Critical, 1, 1)
    };
    assert!(usage.fits_connection());
    assert!(usage.admits(Demand::Call { count: 1 }, share(MIB)));
    assert!(!usage.is_congested());
}

#[test]
fn a_client_with_one_call_at_a_time_is_refused_only_to_save_the_node() {
    let call = Demand::Call { count: 2 };
    let critical = usage(Pressure::Critical, 40, 40);
    assert!(critical.admits(call, share(MIB)));
    assert!(
        !Usage {
            total: 250 * MIB,
            ..critical
        }
        .admits(call, share(MIB))
    );
}

#[test]
fn whatever_stops_a_small_holder_on_an_idle_node_is_an_excess() {
    for total_mib in 128..256 {
        for lasting_mib in 0..total_mib - 128 {
            let mut usage = usage(Pressure::None, lasting_mib, 0);
            usage.total = total_mib * MIB;
            usage.passing = usage.stalled_max();
            usage.calls = usage.stalled_max();
            let demands = [
                STREAM,
                Demand::Call { count: 9 },
                Demand::Request { bytes: MIB },
            ];
            let is_admitted = demands
                .iter()
                .all(|demand| usage.admits(*demand, share(MIB)));
            assert!(
                (is_admitted && usage.fits_connection() && !usage.is_congested())
                    || usage.excess() > MIB,
                "{usage:?}"
            );
        }
    }
}

#[test]
fn only_calls_that_fill_the_memory_delay_new_connections() {
    let delays =
        |passing_mib| LEVELS.map(|level| usage(level, 40, passing_mib).accept_delay().as_millis());
    assert_eq!((delays(1), delays(40)), ([0; 4], [0, 10, 100, 100]));
}
