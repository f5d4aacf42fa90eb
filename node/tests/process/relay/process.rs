//! The relay's flags, probes and shutdown.

use std::collections::BTreeSet;
use std::process::Command;

use standby_testkit::{Polling, Relay, free_port};
use tokio::io::AsyncReadExt as _;

use super::mock::{MockNode, assert_rejected, assert_relays};
use crate::support::binary;
use crate::zeo::client::TIMEOUT;

async fn relay_without_nodes(flags: &[&str]) -> Relay {
    let [client, probe] = [(); 2].map(|()| free_port().expect("a free port"));
    let nodes = format!("127.0.0.1:{client}:{probe}");
    Relay::start(binary(), &nodes, flags).await.expect("start")
}

#[tokio::test]
async fn a_held_connection_times_out() {
    let relay = relay_without_nodes(&["--hold-timeout-ms=100"]).await;
    assert_rejected(&relay).await;
    let timeouts = relay.metric(r#"resets_total{reason="hold_timeout"}"#).await;
    assert_eq!(timeouts.expect("scraped"), 1);
    let log = relay.log();
    assert!(log.contains("no primary answered within"), "{log}");
}

#[tokio::test]
async fn a_terminating_relay_is_not_ready_and_serves_until_its_clients_leave() {
    let (node, mut relay) = MockNode::with_relay(&["--shutdown-timeout-ms=600000"]).await;
    let (mut client, mut server) = node.connect(&relay).await;
    relay.terminate().await.expect("running");
    let not_ready = Polling::new(TIMEOUT, 10).until("a 503", async || {
        let response = relay.get("/readyz").await.expect("answered");
        response.starts_with("HTTP/1.1 503")
    });
    not_ready.await.expect("readiness ends");
    let live = relay.get("/livez").await.expect("answered");
    assert!(live.starts_with("HTTP/1.1 200"), "{live}");
    assert_relays(&mut client, &mut server).await;
    drop((node.connect(&relay).await, client, server));
    assert!(relay.wait_for_exit().await.expect("exits").success());
}

#[tokio::test]
async fn the_shutdown_timeout_closes_the_remaining_connections() {
    let (node, mut relay) = MockNode::with_relay(&["--shutdown-timeout-ms=50"]).await;
    let (mut client, _server) = node.connect(&relay).await;
    relay.terminate().await.expect("running");
    assert!(relay.wait_for_exit().await.expect("exits").success());
    assert_eq!(client.read(&mut [0]).await.expect("closed normally"), 0);
}

#[tokio::test]
async fn docs_list_exactly_the_relays_metrics_and_all_its_flags() {
    let words = |text: &str, prefix: &str| -> BTreeSet<String> {
        text.split(|c: char| !c.is_ascii_lowercase() && !"_-".contains(c))
            .filter(|word| word.starts_with(prefix))
            .map(str::to_owned)
            .collect()
    };
    let docs = include_str!("../../../../docs/relay.md");
    let metrics = relay_without_nodes(&[]).await.get("/metrics").await;
    let metrics = words(&metrics.expect("answered"), "standby_relay_");
    assert_eq!(metrics, words(docs, "standby_relay_"));
    let help = Command::new(binary()).args(["relay", "--help"]).output();
    let help = String::from_utf8(help.expect("run").stdout).expect("text");
    let undocumented = &words(&help, "--") - &words(docs, "--");
    assert_eq!(undocumented, BTreeSet::from(["--help".to_owned()]));
}

#[test]
fn bad_flags_are_named() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").expect("bind");
    let taken = taken.local_addr().expect("an address");
    let valid = "--listen=127.0.0.1:0 --nodes=127.0.0.1:1:2";
    for (flags, expected) in [
        ("--listen=127.0.0.1:0".to_owned(), "--nodes"),
        ("--listen=2379 --nodes=127.0.0.1:1".to_owned(), "--listen"),
        (format!("{valid},https://db:2379"), "must be HOST:PORT"),
        (format!("{valid} --max-connections=0"), "--max-connections"),
        (format!("{valid} --hold-timeout-ms=0"), "--hold-timeout-ms"),
        (format!("{valid} --cluster-id="), "--cluster-id"),
        (format!("{valid} --log-level=a=b=c"), "--log-level"),
        (format!("{valid} --log-level=inof"), "is not a log level"),
        (
            format!("{valid} --probe-listen={taken}"),
            "cannot listen on --probe-listen",
        ),
    ] {
        let mut command = Command::new(binary());
        let output = command.arg("relay").args(flags.split(' ')).output();
        let output = output.expect("run");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{flags}");
        assert!(error.contains(expected), "{flags}: {error}");
    }
}
