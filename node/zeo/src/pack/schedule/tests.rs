use std::ops::Range;
use std::time::{Duration, Instant};

use super::*;

/// Half a minute past a multiple of ten minutes.
const START: f64 = 1_800_000_030.0;
const YEAR: f64 = 365.0 * DAY_SECONDS;

/// Packs every ten minutes for two hours, with the clock off by `step` in the seconds `during`.
/// Returns the second of each pack, and by how much it went too far.
fn packs(step: f64, during: &Range<u32>) -> Vec<(u32, f64)> {
    let started = Instant::now();
    let reading = |second: u32| Reading {
        unix: START + f64::from(second) + if during.contains(&second) { step } else { 0.0 },
        at: started + Duration::from_secs(second.into()),
    };
    let mut schedule = Schedule::new("*/10 * * * *".parse().ok(), reading(0));
    let pack = |second| {
        let now = reading(second);
        let right = START + f64::from(second) - DAY_SECONDS;
        schedule
            .poll(now)
            .then(|| (second, schedule.pack_time(now, 1) - right))
    };
    (1..7_200).filter_map(pack).collect()
}

#[test]
fn a_brief_step_moves_no_pack_and_shortens_no_history() {
    let expected: Vec<u32> = (570..7_200).step_by(600).collect();
    for step in [0.0, YEAR, -YEAR, 90.0, -90.0] {
        for from in [100, 568, 569, 570, 571] {
            let (seconds, excess): (Vec<_>, Vec<_>) =
                packs(step, &(from..from + 2)).into_iter().unzip();
            assert_eq!(seconds, expected, "{step} at {from}");
            assert!(
                excess.iter().all(|excess| *excess <= 0.0),
                "{step} at {from}"
            );
        }
    }
}

#[test]
fn the_schedule_recovers_from_a_wrong_start_and_a_long_step() {
    for step in [YEAR, -YEAR] {
        for during in [0..2, 100..3_000] {
            let packs = packs(step, &during);
            assert!(packs.len() >= 12, "{packs:?}");
            assert!(packs.iter().all(|(_, excess)| *excess <= 0.0), "{packs:?}");
            assert_eq!(packs.last(), Some(&(7_170, 0.0)));
        }
    }
}

#[test]
fn a_corrected_clock_is_followed_after_an_hour() {
    let packs = packs(YEAR, &(100..7_200));
    assert!(packs.contains(&(3_570, 0.0)), "{packs:?}");
    assert!(packs.contains(&(4_170, YEAR)), "{packs:?}");
}
