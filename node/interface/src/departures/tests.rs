use futures::FutureExt as _;

use super::*;

#[test]
fn only_existing_connections_from_the_announced_address_are_notified() {
    let departures = Departures::default();
    let of = |source: &str| departures.of(source.parse().ok());
    let before = ["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2", "unix"].map(of);
    departures.announce("10.0.0.9".parse().unwrap(), Departure::Immediate);
    departures.announce("10.0.0.1".parse().unwrap(), Departure::Immediate);
    let notified = before.map(|departure| departure.now_or_never().is_some());
    assert_eq!(notified, [true, true, false, false]);
    assert_eq!(of("10.0.0.1").now_or_never(), None);
}

#[tokio::test(start_paused = true)]
async fn a_gradual_departure_spreads_any_number_of_connections_over_its_period() {
    let departures = Departures::default();
    let relay = "10.0.0.1".parse().unwrap();
    let began = tokio::time::Instant::now();
    let times = [(); 5].map(|()| {
        departures
            .of(Some(relay))
            .map(|_| began.elapsed().as_millis())
    });
    departures.announce(relay, Departure::Gradual { period_ms: 30 });
    assert_eq!(futures::future::join_all(times).await, [0, 10, 20, 0, 10]);
}

#[tokio::test(start_paused = true)]
async fn an_exit_waits_only_as_long_as_its_connections_need() {
    for (connections, expected_ms) in [(0, 0), (3, 530), (5_000, 20_500)] {
        let departures = Departures::default();
        let began = tokio::time::Instant::now();
        let mut leaving: Vec<_> = (0..connections)
            .map(|_| Box::pin(departures.of_node()))
            .collect();
        assert!(leaving.iter_mut().all(|one| one.now_or_never().is_none()));
        tokio::join!(futures::future::join_all(leaving), departures.exit());
        assert_eq!(began.elapsed().as_millis(), expected_ms);
    }
}
