use super::*;

#[test]
fn only_an_active_listing_below_the_compaction_delays_it() {
    let pins = Pins::default();
    let start = Instant::now();
    let id = pins.add(5, start);
    assert!(!pins.delays_sweep(5, start));
    assert!(pins.delays_sweep(6, start));
    assert!(!pins.delays_sweep(6, start + LISTING_STALL));
    pins.remove(id);
    assert!(!pins.delays_sweep(6, start));
}

#[test]
fn overlapping_listings_cannot_delay_a_sweep_for_ever() {
    let pins = Pins::default();
    let start = Instant::now();
    pins.add(5, start);
    assert!(pins.delays_sweep(6, start));
    let later = start + SWEEP_DELAY_MAX;
    pins.add(7, later);
    assert!(!pins.delays_sweep(8, later));
    pins.record_sweep();
    assert!(pins.delays_sweep(8, later));
}
