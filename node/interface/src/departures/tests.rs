use futures::FutureExt as _;

use super::*;

#[test]
fn only_existing_connections_from_the_announced_address_are_notified() {
    let departures = Departures::default();
    let of = |source: &str| departures.of(source.parse().ok());
    let before = ["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2", "unix"].map(of);
    departures.announce("10.0.0.9".parse().unwrap());
    departures.announce("10.0.0.1".parse().unwrap());
    let notified = before.map(|departure| departure.now_or_never().is_some());
    assert_eq!(notified, [true, true, false, false]);
    assert_eq!(of("10.0.0.1").now_or_never(), None);
}
