use super::*;

const SCRAPER: Source = Some(IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2)));
const KUBELET: Source = Some(IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 3)));

/// Holds a slot until it is evicted, as a port's task does.
async fn idle(slots: &Slots, source: Source) -> CancellationToken {
    let slot = slots.acquire(source).await;
    let eviction = slot.eviction();
    tokio::spawn(async move { slot.eviction().cancelled().await });
    eviction
}

#[tokio::test(start_paused = true)]
async fn the_oldest_connection_of_the_busiest_address_is_evicted() {
    let slots = Slots::new(4);
    let mut connections = Vec::new();
    for source in [KUBELET, SCRAPER, SCRAPER, SCRAPER, KUBELET, SCRAPER] {
        connections.push(idle(&slots, source).await);
    }
    let evicted: Vec<_> = connections
        .iter()
        .map(CancellationToken::is_cancelled)
        .collect();
    // The last newcomer finds two of each address, and the older address loses.
    assert_eq!(evicted, [true, true, false, false, false, false]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_displaces_only_its_own_connections() {
    let slots = Slots::new(8);
    let probe = idle(&slots, KUBELET).await;
    for _ in 0..600 {
        idle(&slots, SCRAPER).await;
    }
    assert!(!probe.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn a_new_connection_has_time_to_identify_itself() {
    let slots = Slots::new(1);
    let started = Instant::now();
    let first = idle(&slots, SCRAPER).await;
    idle(&slots, SCRAPER).await;
    assert!(first.is_cancelled());
    assert_eq!(started.elapsed(), EVICTION_AGE_MIN);
}

#[tokio::test(start_paused = true)]
async fn identified_connections_keep_their_slots() {
    let slots = Slots::new(1);
    let slot = slots.acquire(SCRAPER).await;
    slot.identify();
    assert!(slots.try_acquire(KUBELET).await.is_none());
    let waiting = timeout(Duration::from_mins(1), slots.acquire(KUBELET));
    assert!(waiting.await.is_err());
    assert!(!slot.eviction().is_cancelled());
    drop(slot);
    drop(slots.try_acquire(KUBELET).await.unwrap());
    assert!(slots.unidentified.lock().by_source.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_connection_that_has_been_idle_longest_is_evicted_and_a_busy_one_never() {
    let slots = Slots::new(3);
    let busy = slots.acquire(SCRAPER).await;
    let recent = slots.acquire(SCRAPER).await;
    let longest = slots.acquire(SCRAPER).await;
    for slot in [&busy, &recent, &longest, &recent] {
        slot.set_idle();
    }
    busy.identify();
    tokio::spawn(async move { longest.eviction().cancelled().await });
    assert!(slots.try_acquire(KUBELET).await.is_some());
    assert!(!busy.eviction().is_cancelled() && !recent.eviction().is_cancelled());
}
