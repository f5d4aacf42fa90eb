use super::*;

fn after(waits_us: &[u64]) -> SpinWait {
    let mut spin = SpinWait::new(500);
    let mut now = Micros(0);
    for wait in waits_us {
        spin.record(true, now);
        now = now.plus(Micros(*wait));
        spin.record(false, now);
    }
    spin.record(true, now);
    spin
}

#[test]
fn spins_for_fast_responses() {
    assert!(after(&[200; 20]).spin_until().is_some());
}

#[test]
fn sleeps_for_slow_responses() {
    assert_eq!(after(&[5_000; 20]).spin_until(), None);
}

#[test]
fn one_slow_response_does_not_stop_spinning() {
    let mut waits = vec![200; 20];
    waits.push(50_000);
    assert!(after(&waits).spin_until().is_some());
}

#[test]
fn does_not_spin_when_nothing_is_awaited() {
    let mut spin = after(&[200; 20]);
    spin.record(false, Micros(1_000_000));
    assert_eq!(spin.spin_until(), None);
}

#[test]
fn resumes_spinning_when_responses_speed_up() {
    let mut waits = vec![5_000; 20];
    waits.extend([200; 20]);
    assert!(after(&waits).spin_until().is_some());
}
