use super::*;

const BASE: Micros = Micros::from_millis(2_000);
const NOW: Micros = Micros::from_millis(5);

#[test]
fn timeout_doubles_up_to_the_maximum_and_then_expires() {
    let mut timeout = ApiTimeout::default();
    assert_eq!(timeout.current(BASE, NOW), BASE);
    timeout.on_timeout(BASE, NOW);
    assert_eq!(timeout.current(BASE, NOW), Micros::from_millis(4_000));
    for _ in 0..9 {
        timeout.on_timeout(timeout.current(BASE, NOW), NOW);
    }
    assert_eq!(timeout.current(BASE, NOW).as_millis(), API_TIMEOUT_MAX_MS);
    let later = NOW.plus(Micros::from_millis(API_TIMEOUT_RAISED_FOR_MS));
    assert_eq!(timeout.current(BASE, later), BASE);
}

#[test]
fn timeout_of_an_older_call_does_not_lower_the_timeout() {
    let mut timeout = ApiTimeout::default();
    timeout.on_timeout(Micros::from_millis(4_000), NOW);
    timeout.on_timeout(BASE, NOW);
    assert_eq!(timeout.current(BASE, NOW), Micros::from_millis(8_000));
}
