use std::sync::Arc;

use standby_core::Epoch;
use standby_relay::report::PING;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpListener;

use standby_interface::Slots;

use super::*;

struct Fixture {
    role: watch::Sender<RoleInfo>,
    streams: Arc<RoleStreams>,
    probe_slots: Slots,
}

impl Fixture {
    /// A follower in epoch 4, with one slot for streams.
    fn new() -> Self {
        let role = watch::Sender::new(RoleInfo {
            role: Role::Follower,
            epoch: Epoch(4),
            primary: None,
            primary_alive: true,
        });
        let mut streams = crate::probe::tests::relays(role.subscribe());
        streams.slots = Semaphore::new(1);
        Self {
            role,
            streams: Arc::new(streams),
            probe_slots: Slots::new(1),
        }
    }

    /// Opens a stream and sends one ping.
    async fn open(&self) -> BufReader<TcpStream> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let relay = TcpStream::connect(listener.local_addr().unwrap());
        let mut relay = relay.await.unwrap();
        relay.write_all(&[PING]).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        // As `dispatch` does.
        stream.peek(&mut [0]).await.unwrap();
        let slot = self.probe_slots.try_acquire(None).await.unwrap();
        let streams = Arc::clone(&self.streams);
        tokio::spawn(async move { streams.serve(stream, slot).await });
        BufReader::new(relay)
    }
}

async fn next(relay: &mut BufReader<TcpStream>) -> Option<(u64, bool, bool)> {
    let line = relay.lines().next_line().await.unwrap()?;
    let report: Report = serde_json::from_str(&line).unwrap();
    Some((report.epoch, report.primary, report.reply))
}

#[tokio::test]
async fn a_change_of_role_is_pushed_without_a_ping() {
    let fixture = Fixture::new();
    let mut relay = fixture.open().await;
    assert_eq!(next(&mut relay).await, Some((4, false, true)));
    for (role, primary) in [
        (Role::PrimaryWaiting, true),
        (Role::Primary, true),
        (Role::SteppedDown, false),
    ] {
        fixture
            .role
            .send_modify(|info| (info.role, info.epoch) = (role, Epoch(5)));
        assert_eq!(next(&mut relay).await, Some((5, primary, false)));
    }
}

#[tokio::test]
async fn streams_are_bounded_and_leave_the_probe_slots_free() {
    let fixture = Fixture::new();
    let mut first = fixture.open().await;
    assert!(next(&mut first).await.is_some());
    let mut second = fixture.open().await;
    assert_eq!(next(&mut second).await, Some((4, false, true)));
    assert_eq!(next(&mut second).await, None);

    // A relay that sends no more pings loses its slot.
    tokio::time::pause();
    assert_eq!(next(&mut first).await, None);
    assert_eq!(fixture.streams.slots.available_permits(), 1);
}

#[tokio::test]
async fn a_stopping_relay_is_announced_with_its_address() {
    let fixture = Fixture::new();
    let departure = fixture.streams.departures.of(Some([127, 0, 0, 1].into()));
    let mut departure = std::pin::pin!(departure);
    let mut relay = fixture.open().await;
    assert!(next(&mut relay).await.is_some());
    assert!(futures::poll!(&mut departure).is_pending());
    relay.write_all(&[PING, STOPPING]).await.unwrap();
    assert!(next(&mut relay).await.is_some());
    assert!(futures::poll!(departure).is_ready());
}
