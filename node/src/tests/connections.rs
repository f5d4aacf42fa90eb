//! Peer connection tests, with scripted endpoints in place of replicas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use standby_core::replica::{Input, SessionId};
use standby_core::{Entry, Epoch, Index, Message, NodeId, Position};
use standby_store::volume::PeerAddress;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use turmoil::{Builder, Sim};

use super::cluster::Rng;
use super::network::{Links, Network, PEER_PORT};
use crate::limits::{PEER_CONNECT_MS, PEER_CONNECTIONS_MAX, PRIMARY_SILENT_MS, REDIAL_MAX_MS};
use crate::peers::network::Dial as _;
use crate::peers::testing::context;
use crate::peers::{dialer, listener};
use crate::replication::{Command, PeerLink};

/// What one endpoint received, by connection.
#[derive(Default)]
struct Received {
    /// Message numbers, in arrival order.
    messages: BTreeMap<SessionId, Vec<u64>>,
    /// Connections that closed.
    closed: Vec<SessionId>,
}

type Log = Arc<Mutex<Received>>;

/// Size of a large message, which needs several reads. One message in `LARGE_ONE_IN` is large.
const LARGE_BYTES: usize = 300_000;
const LARGE_ONE_IN: u64 = 40;
const PAUSE_MS: u64 = 15;

/// A message whose content is derived from its number.
fn message(number: u64) -> Message {
    let size = match number % LARGE_ONE_IN {
        0 => LARGE_BYTES,
        other => usize::try_from(other * other).expect("small"),
    };
    let position = Position::new(Epoch(1), Index(number + 1));
    let content = u8::try_from(number % 251).expect("small");
    Message::Append {
        epoch: Epoch(1),
        previous: Position::new(Epoch(1), Index(number)),
        entries: vec![Entry::data(position, Bytes::from(vec![content; size]))],
        commit: Index(number),
    }
}

/// Records the messages and lifetime of each connection. With `sends`, also sends messages numbered
/// from 0 on each.
async fn listen(mut inbox: UnboundedReceiver<Command>, log: Log, sends: bool) {
    // Keeps the links open when not sending.
    let mut silent = Vec::new();
    while let Some(command) = inbox.recv().await {
        match command {
            Command::Peer { session, link, .. } => {
                log.lock().messages.insert(session, Vec::new());
                if !sends {
                    silent.push(link);
                    continue;
                }
                tokio::spawn(async move {
                    let mut number = 0;
                    while link.send(PeerLink::Send(message(number))).is_ok() {
                        number += 1;
                        tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
                    }
                });
            }
            Command::Input(Input::Message(session, came)) => {
                let Message::Append { commit, .. } = &came else {
                    panic!("{came:?} was never sent");
                };
                assert_eq!(
                    came,
                    message(commit.0),
                    "the message was corrupted in transit"
                );
                let mut log = log.lock();
                let messages = log
                    .messages
                    .get_mut(&session)
                    .expect("the connection was registered");
                messages.push(commit.0);
            }
            Command::Input(Input::Closed(session)) => log.lock().closed.push(session),
            _ => {}
        }
    }
}

fn sim(seed: u64, delay_ms: u64) -> Sim<'static> {
    eprintln!("seed {seed}");
    Builder::new()
        .rng_seed(seed)
        .min_message_latency(Duration::from_millis(1))
        .max_message_latency(Duration::from_millis(delay_ms))
        .enable_random_order()
        .build()
}

fn pass(sim: &mut Sim<'_>, millis: u64) {
    for _ in 0..millis {
        sim.step().unwrap_or_else(|error| panic!("{error}"));
    }
}

fn primary_at(host: &str) -> (Vec<PeerAddress>, String) {
    let peer = PeerAddress {
        name: host.into(),
        peer: format!("{host}:{PEER_PORT}"),
        client_url: String::new(),
        ha_url: String::new(),
    };
    (vec![peer], String::new())
}

/// Starts the host `p`, which accepts connections.
fn accepting(sim: &mut Sim<'static>, links: &Links, sends: bool) -> Log {
    let log = Log::default();
    let links = links.clone();
    let received = Arc::clone(&log);
    sim.host("p", move || {
        let links = links.clone();
        let received = Arc::clone(&received);
        async move {
            *received.lock() = Received::default();
            let (context, inbox) = context();
            tokio::spawn(listen(inbox, received, sends));
            let network = Network::new("p", &links, &Arc::default());
            let port = network.listen().await?;
            listener::run(Arc::new(context), port, CancellationToken::new()).await;
            Ok(())
        }
    });
    log
}

/// Starts the host `f`, which maintains a connection to `p`.
fn dialing(sim: &mut Sim<'static>, links: &Links) -> Log {
    let log = Log::default();
    let links = links.clone();
    let received = Arc::clone(&log);
    sim.host("f", move || {
        let links = links.clone();
        let received = Arc::clone(&received);
        async move {
            *received.lock() = Received::default();
            let (context, inbox) = context();
            tokio::spawn(listen(inbox, received, true));
            let network = Network::new("f", &links, &Arc::default());
            let (_follow, following) = watch::channel(Some(NodeId::new("p", "1")));
            let (_known, knowing) = watch::channel(primary_at("p"));
            dialer::run(Arc::new(context), network, following, knowing).await;
            Ok(())
        }
    });
    log
}

/// Asserts that each connection's messages arrived in order without gaps, and returns their number.
fn assert_in_order(log: &Log) -> usize {
    let log = log.lock();
    for (session, messages) in &log.messages {
        let expected: Vec<_> = (0..messages.len() as u64).collect();
        assert_eq!(*messages, expected, "{session:?}");
    }
    log.messages.values().map(Vec::len).sum()
}

fn assert_one_open(log: &Log) {
    let log = log.lock();
    assert_eq!(
        log.messages.len() - log.closed.len(),
        1,
        "leaked connections"
    );
}

#[test]
fn messages_arrive_intact_and_in_order_or_the_connection_closes() {
    for seed in 200..200 + super::RANDOM_SEEDS {
        let mut rng = Rng::new(seed);
        let mut sim = sim(seed, 1 + rng.below(60));
        let links = Links::default();
        let at_p = accepting(&mut sim, &links, true);
        let at_f = dialing(&mut sim, &links);
        for _ in 0..6 {
            pass(&mut sim, 500 + rng.below(1_000));
            match rng.below(5) {
                0 => {
                    sim.partition("p", "f");
                    pass(&mut sim, rng.below(12_000));
                    sim.repair("p", "f");
                }
                1 | 2 => {
                    let (from, to) = rng.pick(&[("p", "f"), ("f", "p")]);
                    sim.partition_oneway(from, to);
                    pass(&mut sim, rng.below(12_000));
                    sim.repair_oneway(from, to);
                }
                3 => {
                    sim.hold("p", "f");
                    pass(&mut sim, rng.below(12_000));
                    sim.release("p", "f");
                }
                _ => {
                    let host = rng.pick(&["p", "f"]);
                    sim.crash(host);
                    pass(&mut sim, rng.below(2_000));
                    sim.bounce(host);
                }
            }
            assert_in_order(&at_p);
            assert_in_order(&at_f);
        }
        // Long enough to detect every dead connection.
        pass(&mut sim, 60_000);
        assert!(assert_in_order(&at_p) > 1_000);
        assert!(assert_in_order(&at_f) > 1_000);
        assert_one_open(&at_p);
        assert_one_open(&at_f);
    }
}

#[test]
fn silent_primary_is_redialed_after_the_timeout() {
    let mut sim = sim(210, 5);
    let links = Links::default();
    let dialed: Arc<Mutex<Vec<Duration>>> = Arc::default();
    let times = Arc::clone(&dialed);
    sim.host("p", move || {
        let times = Arc::clone(&times);
        async move {
            let port = turmoil::net::TcpListener::bind(("0.0.0.0", PEER_PORT)).await?;
            let mut kept = Vec::new();
            loop {
                kept.push(port.accept().await?);
                times
                    .lock()
                    .push(turmoil::sim_elapsed().expect("running in a simulation"));
            }
        }
    });
    dialing(&mut sim, &links);
    pass(&mut sim, 6 * PRIMARY_SILENT_MS);
    let dialed = dialed.lock();
    assert!(dialed.len() >= 5, "{dialed:?}");
    let least = Duration::from_millis(PRIMARY_SILENT_MS);
    let most = least + Duration::from_millis(PEER_CONNECT_MS + REDIAL_MAX_MS);
    for pair in dialed.windows(2) {
        let gap = pair[1].saturating_sub(pair[0]);
        assert!((least..=most).contains(&gap), "{gap:?}");
    }
}

#[test]
fn connection_limit_is_enforced_and_closed_slots_are_reused() {
    let mut sim = sim(220, 5);
    let links = Links::default();
    let log = accepting(&mut sim, &links, false);
    let open = Arc::new(AtomicUsize::new(0));
    let network = Network::new("f", &links, &open);
    sim.host("f", move || {
        let network = network.clone();
        async move {
            let mut kept = Vec::new();
            for _ in 0..PEER_CONNECTIONS_MAX + 20 {
                let mut connection = network.dial(&format!("p:{PEER_PORT}")).await?;
                // A rejected connection may fail here.
                let _ = connection.write_all(b"").await;
                kept.push(connection);
            }
            std::future::pending().await
        }
    });
    let open_count = || {
        let log = log.lock();
        log.messages.len() - log.closed.len()
    };
    pass(&mut sim, 5_000);
    assert_eq!(open_count(), PEER_CONNECTIONS_MAX);
    sim.crash("f");
    pass(&mut sim, 60_000);
    assert_eq!(open_count(), 0, "the peer is gone");
    sim.bounce("f");
    pass(&mut sim, 5_000);
    assert_eq!(open_count(), PEER_CONNECTIONS_MAX);
}

#[test]
fn redials_back_off_when_connections_close_immediately() {
    const SPAN_MS: u64 = 10_000;
    let mut sim = sim(230, 5);
    let links = Links::default();
    let dialed: Arc<AtomicUsize> = Arc::default();
    let count = Arc::clone(&dialed);
    sim.host("p", move || {
        let count = Arc::clone(&count);
        async move {
            let port = turmoil::net::TcpListener::bind(("0.0.0.0", PEER_PORT)).await?;
            loop {
                drop(port.accept().await?);
                count.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    dialing(&mut sim, &links);
    pass(&mut sim, SPAN_MS);
    let dialed = dialed.load(Ordering::Relaxed) as u64;
    let with_longest_pause = SPAN_MS / REDIAL_MAX_MS;
    assert!(
        (with_longest_pause / 2..=with_longest_pause + 5).contains(&dialed),
        "{dialed}"
    );
}
