//! Tests of a session's replies, with a replica that only answers status queries.

use standby_control::session::OperatorSession;
use standby_core::replica::{PeerStatus, Status};
use standby_core::{Entry, Index, Micros, Position, View};
use standby_store::log::{Log, LogOptions, frame_bytes};

use super::*;
use crate::tests::empty_replica;

fn node() -> NodeId {
    NodeId::new("a", "1")
}

/// The status of a primary whose follower has the first entry.
fn status() -> Status {
    let follower = PeerStatus {
        node: NodeId::new("b", "2"),
        session: None,
        durable: Index(1),
        silent: Micros(0),
        phi_milli: 0,
        awaited: false,
        complete: false,
        in_snapshot: false,
        rolled_back: false,
        latency: None,
    };
    Status {
        peers: vec![follower],
        ..empty_replica().status(Micros(0))
    }
}

/// Sends `order` to a node that supports level 6 and has two entries of 100 kB. Returns the reply,
/// and the driver's commands.
async fn execute(order: Option<v1::order::Order>) -> (v1::Report, Vec<Command>) {
    let (report, commands, _) = execute_all(vec![order]).await;
    (report, commands)
}

/// Like [`execute`], with several orders in one session. Also returns the time of the last operator
/// contact after each order.
async fn execute_all(
    orders: Vec<Option<v1::order::Order>>,
) -> (v1::Report, Vec<Command>, Vec<Micros>) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let options = LogOptions {
        segment_bytes: 256 << 10,
        preallocate: false,
        ..LogOptions::default()
    };
    let (mut writer, log, _) = Log::open(dir.path(), options).expect("open a new log");
    let entry = |index| {
        Entry::data(
            Position::new(Epoch(1), Index(index)),
            vec![0; 100_000].into(),
        )
    };
    writer.append(&[entry(1), entry(2)]).expect("append");
    let mut shared = Shared::new(Index(0));
    shared.setup.capabilities.level_max = 6;
    let (driver, mut inbox) = mpsc::unbounded_channel();
    let (_changes, changed) = watch::channel(0);
    let session = Session {
        lockdown: Lockdown::default(),
        cluster_id: ClusterId("c".into()),
        node: node(),
        run: "run".into(),
        driver,
        shared: Arc::new(shared),
        log,
        clock: Clock::start(),
        changed,
        quiesce: Arc::new(|_| Box::pin(async {})),
        mirror: crate::control::MirrorTarget {
            is_mirroring: Box::new(|| false),
            call: Box::new(|_| Box::pin(async { None })),
        },
        bypasses: Bypasses::default(),
    };
    let (near, far) = tokio::io::duplex(64 << 10);
    let mut operator = OperatorSession::new(near);
    let mut orders = (1..).zip(orders);
    let mut commands = Vec::new();
    let mut contacts = Vec::new();
    let running = session.respond(far);
    tokio::pin!(running);
    loop {
        tokio::select! {
            end = &mut running => panic!("the session closed: {end:?}"),
            Some(command) = inbox.recv() => match command {
                Command::Status(reply) => drop(reply.send(status())),
                other => commands.push(other),
            },
            report = operator.recv() => {
                let report = report.expect("receive").expect("a report");
                if report.answers > 0 {
                    contacts.push(session.shared.last_operator_contact());
                }
                let Some((sequence, order)) = orders.next() else {
                    return (report, commands, contacts);
                };
                // Separates the contacts in time.
                tokio::time::sleep(Duration::from_millis(1)).await;
                operator.send(&v1::Order { sequence, order }).expect("send");
            }
        }
    }
}

#[tokio::test]
async fn report_lists_capabilities_and_lag() {
    let (report, _) = execute(Some(v1::order::Order::Ping(v1::Ping {}))).await;
    assert_eq!((report.level, report.level_max), (5, 6));
    assert_eq!(report.peers[0].lag_bytes, frame_bytes(100_000) as u64);
    assert_eq!(report.refused, "");
}

/// Otherwise the pings of a follower would keep a replaced primary from disconnecting its clients.
#[tokio::test]
async fn pings_count_as_operator_contact_only_after_a_push() {
    let ping = || Some(v1::order::Order::Ping(v1::Ping {}));
    let push = Some(v1::order::Order::PushView(v1::PushView::default()));
    let (_, _, contacts) = execute_all(vec![ping(), push, ping()]).await;
    assert_eq!(contacts[0], Micros(0));
    assert!(contacts.is_sorted_by(|a, b| a < b), "{contacts:?}");
}

#[tokio::test]
async fn unknown_command_is_refused() {
    let (report, commands) = execute(None).await;
    assert!(report.refused.contains("does not know the command"));
    assert!(commands.is_empty());
}

#[tokio::test]
async fn only_a_higher_supported_level_is_stored_and_the_view_is_always_taken() {
    for (level, raised, refused) in [
        (0, false, false),
        (1, false, false),
        (5, false, false),
        (6, true, false),
        (7, false, true),
    ] {
        let push = v1::PushView {
            view: Some((&View::first(ClusterId("c".into()), node())).into()),
            level,
            ..v1::PushView::default()
        };
        let (report, commands) = execute(Some(v1::order::Order::PushView(push))).await;
        let raises =
            |command: &_| matches!(command, Command::Notification(Notification::RaiseLevel(_)));
        assert_eq!(commands.iter().any(raises), raised, "level {level}");
        assert_eq!(report.refused.contains("format level 7"), refused);
        assert!(matches!(
            commands.last(),
            Some(Command::Input(Input::View { .. }))
        ));
    }
}

#[tokio::test]
async fn too_many_or_too_long_scrub_requests_are_refused() {
    for (count, bytes, is_refused) in [(8, 256, false), (9, 1, true), (1, 257, true)] {
        let scrub = Some(v1::ScrubConfig {
            requests: vec!["x".repeat(bytes); count],
            ..v1::ScrubConfig::default()
        });
        let push = v1::PushView {
            scrub,
            ..v1::PushView::default()
        };
        let (report, _) = execute(Some(v1::order::Order::PushView(push))).await;
        assert_eq!(report.refused.contains("scrub.requests"), is_refused);
    }
}
