use futures::FutureExt as _;

use super::*;

const SERVICE_DELAY: Duration = Duration::from_secs(10);

fn started(hosts: &[&str]) -> Bypasses {
    let bypasses = Bypasses::default();
    tokio::spawn(bypasses.clone().run(SERVICE_DELAY));
    set(&bypasses, hosts);
    bypasses
}

fn set(bypasses: &Bypasses, hosts: &[&str]) {
    bypasses.set_hosts(hosts.iter().map(ToString::to_string).collect());
}

#[tokio::test(start_paused = true)]
async fn only_clients_that_named_the_relay_and_bypassed_it_reconnect() {
    let bypasses = started(&["a", "b"]);
    let _relay = bypasses.add_relay("10.0.0.1".parse().unwrap());
    drop(bypasses.add_relay("10.0.0.1".parse().unwrap()));
    drop(bypasses.add_relay("10.0.0.2".parse().unwrap()));
    let clients = [
        (Some("db-relay"), "10.0.0.2"),
        (Some("db-relay.shop.svc"), "10.0.0.3"),
        (Some("db-relay"), "::ffff:10.0.0.1"),
        (Some("db-rw.my-relay.svc"), "10.0.0.3"),
        (None, "10.0.0.3"),
    ];
    let clients =
        clients.map(|(name, source)| bypasses.must_reconnect(move || name, source.parse().ok()));
    set(&bypasses, &["b"]);
    sleep(2 * SERVICE_DELAY).await;
    let reconnects = clients.map(|client| client.now_or_never().is_some());
    assert_eq!(reconnects, [true, true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn clients_reconnect_only_after_a_relay_has_returned_to_the_service() {
    let bypasses = started(&["a"]);
    let client = || Box::pin(bypasses.must_reconnect(|| Some("db-relay"), "10.0.0.2".parse().ok()));
    let mut early = client();
    set(&bypasses, &["a", "b"]);
    sleep(2 * SERVICE_DELAY).await;
    assert_eq!((&mut early).now_or_never(), None);

    set(&bypasses, &[]);
    sleep(SERVICE_DELAY).await;
    assert_eq!((&mut early).now_or_never(), None);
    // The Service may still have led this one past the relay.
    let late = client();
    sleep(SERVICE_DELAY).await;
    assert_eq!(early.now_or_never().and(late.now_or_never()), Some(()));
}

#[tokio::test(start_paused = true)]
async fn a_client_of_a_late_service_reconnects_unless_a_relay_is_still_missing() {
    for (still_missing, reconnects) in [(&[][..], true), (&["b"], false)] {
        let bypasses = started(&["a", "b"]);
        set(&bypasses, still_missing);
        sleep(2 * SERVICE_DELAY).await;
        let client = bypasses.must_reconnect(|| Some("db-relay"), "10.0.0.2".parse().ok());
        sleep(SERVICE_UPDATE_MAX).await;
        assert_eq!(client.now_or_never().is_some(), reconnects);
    }
}
