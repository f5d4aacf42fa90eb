use std::collections::BTreeSet;

use standby_core::{ClusterId, Epoch, Index};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use standby_interface::{Bypasses, Departures};

use super::*;

fn registry() -> (Registry, watch::Receiver<RoleInfo>) {
    let shared = Arc::new(Shared::new(Index(7)));
    let unassigned = RoleInfo {
        role: Role::Unassigned,
        epoch: Epoch(0),
        primary: None,
        primary_alive: false,
    };
    let role = watch::Sender::new(unassigned).subscribe();
    let registry = Registry::new();
    let registered = crate::metrics::register(&registry, &shared, &role);
    registered.expect("the registry is empty");
    (registry, role)
}

pub(super) fn relays(role: watch::Receiver<RoleInfo>) -> RoleStreams {
    let addresses = watch::Sender::new((Vec::new(), String::new())).subscribe();
    let sources = ReportSources {
        cluster_id: ClusterId("ours".into()),
        run: "run".into(),
        role,
        addresses,
        client_port: None,
        forwarding_port: None,
        read_port: None,
        member_port: Box::new(|| None),
        read_delay: Arc::default(),
        crowd: Arc::default(),
        is_candidate: true,
        is_readable: Box::new(|| true),
        is_synchronous: Box::new(|| false),
    };
    RoleStreams::new(sources, Departures::default(), Bypasses::default())
}

#[test]
fn docs_list_exactly_the_node_metrics() {
    let registry = registry().0;
    let budget = standby_interface::budget::Budget::new(|| 0);
    budget.register_metrics(&registry).expect("new names");
    let families = registry.gather();
    let registered = families.iter().map(|family| family.name().to_owned());
    let ours = registered.filter(|name| name.starts_with("standby_node_"));
    let registered: BTreeSet<String> = ours.collect();
    let documented: BTreeSet<String> = include_str!("../../../docs/monitoring.md")
        .split(|c: char| !c.is_ascii_lowercase() && c != '_')
        .filter(|word| word.starts_with("standby_node_"))
        .map(str::to_owned)
        .collect();
    assert_eq!(registered, documented);
}

#[tokio::test(start_paused = true)]
async fn idle_connections_time_out_and_free_their_slots() {
    crate::cli::process::raise_file_limit();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind a port");
    let address = listener.local_addr().expect("local address");
    let (registry, role) = registry();
    let shutdown = CancellationToken::new();
    let shared = Arc::new(Shared::new(Index(0)));
    let serving = tokio::spawn(serve(
        listener,
        shared,
        relays(role),
        registry,
        shutdown.clone(),
    ));
    let mut silent = Vec::new();
    for _ in 0..=PROBE_CONNECTIONS_MAX {
        silent.push(TcpStream::connect(address).await.expect("accepted"));
    }
    // Idle connections occupy every slot until they time out; the probe is queued behind them.
    let mut probe = TcpStream::connect(address).await.expect("accepted");
    let request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    probe.write_all(request).await.expect("taken");
    let mut answer = String::new();
    probe.read_to_string(&mut answer).await.expect("answered");
    assert!(answer.contains("standby_node_applied_index 7"), "{answer}");
    for mut stream in silent {
        let mut received = Vec::new();
        let closed = stream.read_to_end(&mut received);
        let limit = Duration::from_millis(3 * PROBE_CONNECTION_MS);
        let closed = tokio::time::timeout(limit, closed).await;
        // Either EOF or a reset is fine.
        let _ = closed.expect("the idle connection is closed");
    }
    shutdown.cancel();
    serving.await.expect("no panic");
}
