//! Tests of the stream against a fake node on loopback, with real certificates.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use standby_control::session::{NodeSession, OperatorSession, PROTOCOL};
use standby_control::v1;
use standby_core::detect::{Loss, Thresholds};
use standby_core::{ClusterId, Epoch, Micros, NodeId, View};
use standby_operator_core::model::Stream as State;
use standby_operator_core::reconciler::limits::NODE_SESSION_TIMEOUT_MS;
use standby_operator_core::reconciler::{NodeLink, Session};
use standby_operator_core::resources::pki::{Authority, Issued, Subject};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::{Commands, NodeStream, SessionError, StreamConfig, Target, Task};
use crate::clock::{Clock, ms};
use crate::tls::OperatorTls;

/// Generous timeout for everything these tests wait for.
const LIMIT: Duration = Duration::from_secs(20);
const HEARTBEAT: Micros = Micros::from_millis(50);
const QUEUE: usize = 1_024;

/// The epoch in which the fake node refuses to step down.
const REFUSED_EPOCH: u64 = 13;

/// A node that forwards each command to the test and replies with a report.
struct FakeNode {
    commands: mpsc::Sender<v1::Order>,
    volume: String,
}

impl FakeNode {
    async fn session<IO: AsyncRead + AsyncWrite + Unpin>(&self, io: IO) {
        let mut operator = NodeSession::new(io);
        while let Ok(Some(order)) = operator.recv().await {
            let node = v1::NodeId {
                name: "db-1".into(),
                volume: self.volume.clone(),
            };
            let refused = match &order.order {
                Some(v1::order::Order::StepDown(step)) if step.epoch == REFUSED_EPOCH => "no",
                _ => "",
            };
            let report = v1::Report {
                answers: order.sequence,
                refused: refused.into(),
                node: Some(node),
                cluster_id: "c".into(),
                run: "r".into(),
                role: v1::Role::Primary.into(),
                ..v1::Report::default()
            };
            if self.commands.send(order).await.is_err() || operator.send(&report).is_err() {
                return;
            }
        }
    }
}

struct Node {
    address: SocketAddr,
    commands: mpsc::Receiver<v1::Order>,
    stop: CancellationToken,
    server: tokio::task::JoinHandle<()>,
}

fn issue(authority: &Authority, subject: &Subject<'_>) -> Issued {
    authority
        .issue(subject, Timestamp::now())
        .expect("a certificate")
}

fn server_config(issued: &Issued) -> ServerConfig {
    let mut roots = RootCertStore::empty();
    let authority = CertificateDer::from_pem_slice(issued.ca_pem.as_bytes());
    roots.add(authority.expect("a certificate")).expect("a CA");
    let chain = CertificateDer::pem_slice_iter(issued.certificate_pem.as_bytes());
    let chain: Result<Vec<_>, _> = chain.collect();
    let key = PrivateKeyDer::from_pem_slice(issued.key_pem.as_bytes());
    let verifier =
        WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crate::tls::provider())
            .build();
    let mut config = ServerConfig::builder_with_provider(crate::tls::provider())
        .with_safe_default_protocol_versions()
        .expect("supported versions")
        .with_client_cert_verifier(verifier.expect("a verifier"))
        .with_single_cert(chain.expect("certificates"), key.expect("a key"))
        .expect("the key matches the certificate");
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config
}

async fn node(authority: &Authority, pod: &str) -> Node {
    let subject = Subject::Node {
        cluster: "db",
        namespace: "shop",
        pod,
    };
    let issued = issue(authority, &subject);
    let tls = TlsAcceptor::from(Arc::new(server_config(&issued)));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("valid address");
    let (send, commands) = mpsc::channel(QUEUE);
    let stop = CancellationToken::new();
    let stopped = stop.clone();
    let node = FakeNode {
        commands: send,
        volume: "00ff".into(),
    };
    let server = tokio::spawn(async move {
        let serve = async {
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                // Handshake failures are checked on the client side.
                if let Ok(stream) = tls.accept(stream).await {
                    node.session(stream).await;
                }
            }
        };
        tokio::select! {
            () = serve => {}
            () = stopped.cancelled() => {}
        }
    });
    Node {
        address,
        commands,
        stop,
        server,
    }
}

impl Node {
    async fn next(&mut self) -> v1::order::Order {
        let order = timeout(LIMIT, self.commands.recv())
            .await
            .expect("in time")
            .expect("a command");
        order.order.expect("a kind")
    }

    async fn next_non_ping(&mut self) -> v1::order::Order {
        loop {
            let order = self.next().await;
            if !matches!(order, v1::order::Order::Ping(_)) {
                return order;
            }
        }
    }
}

struct Operator {
    stream: NodeStream,
    wake: Arc<Notify>,
    clock: Clock,
    _tls: watch::Sender<Option<Arc<OperatorTls>>>,
}

fn dial(authority: &Authority, pod: &str, address: SocketAddr) -> Operator {
    let issued = issue(authority, &Subject::Operator);
    let tls = OperatorTls::new(
        issued.certificate_pem.into_bytes(),
        issued.key_pem.into_bytes(),
        issued.ca_pem.into_bytes(),
    );
    let (send, tls) = watch::channel(Some(Arc::new(tls)));
    let wake = Arc::new(Notify::new());
    let clock = Clock::start();
    let config = StreamConfig {
        namespace: "default".into(),
        cluster: "db".into(),
        clock,
        wake: wake.clone(),
        tls,
        heartbeat: HEARTBEAT,
        runtime: tokio::runtime::Handle::current(),
    };
    let target = Target {
        pod: pod.into(),
        uid: "uid".into(),
        address: address.to_string(),
    };
    Operator {
        stream: NodeStream::start(target, config),
        wake,
        clock,
        _tls: send,
    }
}

impl Operator {
    /// Waits until the stream's state satisfies `condition`, checking at every wake-up.
    async fn until(&self, condition: impl Fn(&State, bool) -> bool) {
        let poll = async {
            loop {
                let woken = self.wake.notified();
                let (state, report) = self.stream.state(self.clock.now(), &Thresholds::default());
                if condition(&state, report.is_some()) {
                    return;
                }
                woken.await;
            }
        };
        timeout(LIMIT, poll).await.expect("in time");
    }
}

fn authority() -> Authority {
    Authority::new("db", "shop", Timestamp::now()).expect("a CA")
}

fn push() -> Arc<v1::PushView> {
    let view = View::first(ClusterId("c".into()), NodeId::new("db-1", "00ff"));
    Arc::new(v1::PushView {
        view: Some((&view).into()),
        ..v1::PushView::default()
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn report_wakes_the_actor_and_changed_commands_are_sent() {
    let authority = authority();
    let mut node = node(&authority, "db-1").await;
    let operator = dial(&authority, "db-1", node.address);
    operator
        .until(|state, reported| *state == State::Alive && reported)
        .await;
    operator.stream.set_commands(Commands {
        push: Some(push()),
        step_down: None,
    });
    let received = node.next_non_ping().await;
    assert!(
        matches!(received, v1::order::Order::PushView(ref pushed) if *pushed == *push()),
        "{received:?}"
    );
    operator.stream.set_commands(Commands {
        push: Some(push()),
        step_down: Some(Epoch(1)),
    });
    node.next_non_ping().await;
    let received = node.next_non_ping().await;
    assert!(
        matches!(
            received,
            v1::order::Order::StepDown(v1::StepDown { epoch: 1 })
        ),
        "{received:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_command_is_reported_and_sent_again() {
    let authority = authority();
    let mut node = node(&authority, "db-1").await;
    let operator = dial(&authority, "db-1", node.address);
    operator.stream.set_commands(Commands {
        push: Some(push()),
        step_down: Some(Epoch(REFUSED_EPOCH)),
    });
    let two_attempts = async {
        for _ in 0..2 {
            while !matches!(node.next().await, v1::order::Order::StepDown(_)) {}
        }
    };
    timeout(LIMIT, two_attempts).await.expect("in time");
    let (_, report) = operator
        .stream
        .state(operator.clock.now(), &Thresholds::default());
    let refused = report.and_then(|report| report.refused_command);
    assert_eq!(refused.as_deref(), Some("no"));
}

#[tokio::test(flavor = "multi_thread")]
async fn new_session_starts_with_the_current_commands() {
    let authority = authority();
    let mut node = node(&authority, "db-1").await;
    let operator = dial(&authority, "db-1", node.address);
    operator.stream.set_commands(Commands {
        push: Some(push()),
        step_down: None,
    });
    let received = node.next_non_ping().await;
    assert!(
        matches!(received, v1::order::Order::PushView(_)),
        "{received:?}"
    );
    let report = {
        operator.until(|_, reported| reported).await;
        operator
            .stream
            .state(operator.clock.now(), &Thresholds::default())
            .1
    };
    let report = report.expect("has a report");
    assert_eq!(report.node, NodeId::new("db-1", "00ff"));
    assert_eq!(report.pod_uid, "uid");
}

#[tokio::test(flavor = "multi_thread")]
async fn withdrawn_commands_leave_a_primary_with_a_session_that_only_pings() {
    let authority = authority();
    let mut node = node(&authority, "db-1").await;
    let operator = dial(&authority, "db-1", node.address);
    operator.until(|_, reported| reported).await;
    operator.stream.set_commands(Commands {
        push: Some(push()),
        step_down: None,
    });
    node.next_non_ping().await;
    operator.stream.withdraw_commands();
    let first_of_next_session = async {
        loop {
            let order = node.commands.recv().await.expect("a command");
            if order.sequence == 1 {
                return order.order;
            }
        }
    };
    let first = timeout(LIMIT, first_of_next_session).await;
    assert_eq!(first, Ok(Some(v1::order::Order::Ping(v1::Ping {}))));
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_connection_is_an_immediate_loss() {
    let authority = authority();
    let node = node(&authority, "db-1").await;
    let operator = dial(&authority, "db-1", node.address);
    operator.until(|_, reported| reported).await;
    node.stop.cancel();
    node.server.await.expect("the server stops");
    drop(node.commands);
    operator
        .until(|state, _| *state == State::Lost(Loss::Refused))
        .await;
    let now = operator.clock.now();
    assert_eq!(operator.stream.lost_at(now, &Thresholds::default()), None);
}

fn task(
    address: SocketAddr,
    tls: watch::Receiver<Option<Arc<OperatorTls>>>,
    commands: watch::Receiver<Commands>,
    heartbeat: Micros,
) -> Task {
    let clock = Clock::start();
    Task {
        pacing: super::Pacing::default(),
        target: Target {
            pod: "db-1".into(),
            uid: "uid".into(),
            address: address.to_string(),
        },
        config: StreamConfig {
            namespace: "default".into(),
            cluster: "db".into(),
            clock,
            wake: Arc::new(Notify::new()),
            tls,
            heartbeat,
            runtime: tokio::runtime::Handle::current(),
        },
        link: Arc::new(Mutex::new(NodeLink::new(heartbeat, clock.now()))),
        commands,
        session: Session::new(heartbeat),
    }
}

fn unconnected_task(heartbeat_ms: u64) -> (Task, watch::Sender<Commands>) {
    let (_, tls) = watch::channel(None);
    let (commands, receiver) = watch::channel(Commands::default());
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let task = task(address, tls, receiver, Micros::from_millis(heartbeat_ms));
    (task, commands)
}

#[tokio::test(start_paused = true)]
async fn session_closes_when_the_node_stops_reading() {
    let (mut task, commands) = unconnected_task(3_600_000);
    let (io, _node) = tokio::io::duplex(16);
    let received = async {
        // Every command differs from the last, and the node reads none.
        for client in 0..=i32::MAX {
            let push = v1::PushView {
                client_url: format!("https://{client:01024}"),
                ..v1::PushView::default()
            };
            commands.send_replace(Commands {
                push: Some(Arc::new(push)),
                step_down: None,
            });
            tokio::task::yield_now().await;
        }
    };
    let result = tokio::select! {
        result = task.exchange(OperatorSession::new(io)) => result,
        () = received => unreachable!("the loop is infinite"),
    };
    let error = result.expect_err("the send buffer is full").to_string();
    assert!(error.contains("the send buffer is full"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn silent_session_times_out() {
    let (mut task, _commands) = unconnected_task(250);
    let (io, _node) = tokio::io::duplex(1 << 20);
    let started = tokio::time::Instant::now();
    let result = task.exchange(OperatorSession::new(io)).await;
    assert!(matches!(result, Err(SessionError::Timeout)), "{result:?}");
    let after = started.elapsed();
    assert!(after <= ms(NODE_SESSION_TIMEOUT_MS) * 2, "{after:?}");
    assert!(!task.session.is_established(), "no report was received");
}

#[tokio::test(start_paused = true)]
async fn longest_heartbeat_interval_keeps_the_session_open() {
    // The maximum of spec.failover.detection.heartbeatIntervalMs.
    let (mut task, _commands) = unconnected_task(5_000);
    let (io, node) = tokio::io::duplex(1 << 20);
    let (send, mut received) = mpsc::channel(QUEUE);
    let node = async move {
        let node_end = FakeNode {
            commands: send,
            volume: "00ff".into(),
        };
        node_end.session(node).await;
    };
    let pings = async {
        for _ in 0..10 {
            received.recv().await.expect("the session stays open");
        }
    };
    tokio::select! {
        result = task.exchange(OperatorSession::new(io)) => panic!("{result:?}"),
        () = node => panic!("the node closed the session"),
        () = pings => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_the_wrong_certificate_name_is_rejected() {
    let authority = authority();
    let mut node = node(&authority, "db-2").await;
    let issued = issue(&authority, &Subject::Operator);
    let tls = OperatorTls::new(
        issued.certificate_pem.into_bytes(),
        issued.key_pem.into_bytes(),
        issued.ca_pem.into_bytes(),
    );
    let (_keep, tls_known) = watch::channel(None);
    let (_commands, commands) = watch::channel(Commands::default());
    let mut task = task(node.address, tls_known, commands, HEARTBEAT);
    let error = task
        .connect(&tls)
        .await
        .expect_err("the name does not match");
    assert!(matches!(error, SessionError::Handshake(_)), "{error}");
    assert!(
        !error.is_refused(),
        "a wrong name is not a refused connection"
    );
    assert!(
        node.commands.try_recv().is_err(),
        "no command reached the node"
    );
}
