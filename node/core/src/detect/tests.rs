use super::*;

const PING_MS: u64 = 500;

fn beats(intervals_ms: impl IntoIterator<Item = u64>) -> (Detector, Micros) {
    let mut now = Micros::from_millis(1_000);
    let mut detector = Detector::new(now, Micros::from_millis(PING_MS));
    for interval in intervals_ms {
        now = now.plus(Micros::from_millis(interval));
        detector.record_arrival(now, true);
    }
    (detector, now)
}

fn lost_after_ms(detector: &Detector, now: Micros) -> u64 {
    detector
        .lost_at(&Thresholds::default())
        .since(now)
        .as_millis()
}

#[test]
fn regular_stream_is_lost_after_minimum_silence() {
    let (detector, now) = beats([500; 50]);
    assert_eq!(lost_after_ms(&detector, now), SILENCE_MIN_MS);
}

#[test]
fn half_second_delay_is_not_a_loss() {
    let (detector, now) = beats([500; 50]);
    let later = now.plus(Micros::from_millis(1_000));
    assert_eq!(detector.lost(later, &Thresholds::default()), None);
}

#[test]
fn jitter_of_300_ms_extends_the_timeout_moderately() {
    let (detector, now) = beats((0..50).map(|at| if at % 2 == 0 { 200 } else { 800 }));
    let after = lost_after_ms(&detector, now);
    assert!((1_500..3_500).contains(&after), "{after}");
}

#[test]
fn timeout_is_capped_at_maximum_silence() {
    let (detector, now) = beats((0..50).map(|at| if at % 2 == 0 { 100 } else { 9_000 }));
    assert_eq!(lost_after_ms(&detector, now), SILENCE_MAX_MS);
}

#[test]
fn stream_that_never_replied_is_lost() {
    let detector = Detector::new(Micros(0), Micros::from_millis(PING_MS));
    let late = Micros::from_millis(SILENCE_MIN_MS);
    assert!(detector.lost(late, &Thresholds::default()).is_some());
}

#[test]
fn lost_at_agrees_with_lost() {
    for pattern in [[500_u64, 500], [200, 800], [50, 1_200]] {
        let (detector, _) = beats(pattern.into_iter().cycle().take(60));
        let thresholds = Thresholds::default();
        let at = detector.lost_at(&thresholds);
        let before = Micros(at.0 - 2_000);
        assert_eq!(detector.lost(before, &thresholds), None, "{pattern:?}");
        let after = at.plus(Micros(2_000));
        assert!(detector.lost(after, &thresholds).is_some(), "{pattern:?}");
    }
}

#[test]
fn gap_before_reconnect_is_not_sampled() {
    let (mut detector, now) = beats([500; 50]);
    detector.reconnected();
    let later = now.plus(Micros::from_millis(60_000));
    detector.record_arrival(later, true);
    assert_eq!(lost_after_ms(&detector, later), SILENCE_MIN_MS);
}

#[test]
fn a_long_silence_is_described_without_its_phi() {
    let silence = Micros::from_millis(19_766);
    let described = |phi| Loss::Silent { silence, phi }.to_string();
    assert_eq!(described(8.04), "silent for 19766 ms (phi 8.0)");
    // A node's report caps phi at a million.
    for phi in [1e6, f64::INFINITY] {
        assert_eq!(described(phi), "silent for 19766 ms (phi above 100)");
    }
}

#[test]
fn a_burst_of_heartbeats_does_not_shorten_the_tolerated_silence() {
    let (mut detector, mut now) = beats([100, 1_400].repeat(50));
    let tolerated = |detector: &Detector, now| detector.lost_at(&Thresholds::default()).since(now);
    let before = tolerated(&detector, now);
    assert!(before > Micros::from_millis(SILENCE_MIN_MS));
    for _ in 0..2 * DETECTOR_SAMPLES_MAX {
        now = now.plus(Micros(100));
        detector.record_heartbeat(now);
    }
    assert_eq!(tolerated(&detector, now), before);
}
