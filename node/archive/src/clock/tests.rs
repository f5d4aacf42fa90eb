use super::*;

const WALL_MS: u64 = 1 << 40;
const STEPS_MS: [i64; 2] = [7_200_000, -7_200_000];

/// Reads the clock in each of `seconds` while the wall clock is off. Returns its last error.
fn run(clock: &mut SteadyClock, seconds: std::ops::Range<u64>, off_ms: i64) -> i64 {
    seconds.fold(0, |_, second| {
        let right_ms = WALL_MS + 1_000 * second;
        let read_ms = clock.read(1_000 * second, right_ms.saturating_add_signed(off_ms));
        read_ms.wrapping_sub(right_ms).cast_signed()
    })
}

#[test]
fn a_step_is_followed_only_once_it_has_lasted() {
    for step_ms in STEPS_MS {
        let mut clock = SteadyClock::default();
        run(&mut clock, 0..100, 0);
        assert_eq!(
            (run(&mut clock, 100..150, step_ms), clock.steady_ms()),
            (0, 0)
        );
        assert_eq!(
            (run(&mut clock, 150..151, 0), clock.steady_ms()),
            (0, 150_000)
        );
        assert_eq!(run(&mut clock, 151..212, step_ms), 0);
        assert_eq!(
            (run(&mut clock, 212..213, step_ms), clock.steady_ms()),
            (step_ms, 61_000)
        );
    }
}

#[test]
fn a_clock_that_was_wrong_at_the_start_is_soon_corrected() {
    for step_ms in STEPS_MS {
        let mut clock = SteadyClock::default();
        assert_eq!(run(&mut clock, 0..3, step_ms), step_ms);
        assert_eq!(run(&mut clock, 3..7, 0), 0);
    }
}
