use futures::future::join_all;
use standby_core::route::Route;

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

async fn leaves_soon(client: impl Future<Output = ()>) -> bool {
    timeout(Duration::from_millis(100), client).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn a_crowd_returns_to_its_relay_gradually() {
    let bypasses = started(&["a"]);
    let client = async |_| {
        bypasses
            .must_reconnect(|| Some(RouteKind::Relay), "10.0.0.2".parse().ok())
            .await;
        tokio::time::Instant::now()
    };
    set(&bypasses, &[]);
    let mut left_at = join_all((0..3_000).map(client)).await;
    left_at.sort();
    assert!(
        left_at
            .windows(101)
            .all(|times| times[100] - times[0] >= Duration::from_secs(1))
    );
    assert!(left_at[2_999] - left_at[0] <= Duration::from_millis(RETURN_PERIOD_MS));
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
    let clients = clients.map(|(name, source)| {
        bypasses.must_reconnect(
            move || name.map(|name| Route::parse(name).kind()),
            source.parse().ok(),
        )
    });
    set(&bypasses, &["b"]);
    sleep(2 * SERVICE_DELAY).await;
    let reconnects = join_all(clients.map(leaves_soon)).await;
    assert_eq!(reconnects, [true, true, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn clients_reconnect_only_after_a_relay_has_returned_to_the_service() {
    let bypasses = started(&["a"]);
    let client =
        || Box::pin(bypasses.must_reconnect(|| Some(RouteKind::Relay), "10.0.0.2".parse().ok()));
    let mut early = client();
    set(&bypasses, &["a", "b"]);
    sleep(2 * SERVICE_DELAY).await;
    assert!(!leaves_soon(&mut early).await);

    set(&bypasses, &[]);
    sleep(SERVICE_DELAY).await;
    assert!(!leaves_soon(&mut early).await);
    // The Service may still have led this one past the relay.
    let late = client();
    sleep(SERVICE_DELAY).await;
    assert!(leaves_soon(early).await && leaves_soon(late).await);
}

#[tokio::test(start_paused = true)]
async fn a_client_of_a_late_service_reconnects_unless_a_relay_is_still_missing() {
    for (still_missing, reconnects) in [(&[][..], true), (&["b"], false)] {
        let bypasses = started(&["a", "b"]);
        set(&bypasses, still_missing);
        sleep(2 * SERVICE_DELAY).await;
        let client = bypasses.must_reconnect(|| Some(RouteKind::Relay), "10.0.0.2".parse().ok());
        sleep(SERVICE_UPDATE_MAX).await;
        assert_eq!(leaves_soon(client).await, reconnects);
    }
}
