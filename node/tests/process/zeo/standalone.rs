//! A single node with `--standalone --interface zeo`.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use standby_testkit::{Interface, Polling};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::timeout;

use super::client::{TIMEOUT, Zeo};
use super::ports::{GREETING, greeting};
use crate::metrics::http_get;
use crate::support::{SMALL_SEGMENTS, binary, create_all, value};
use crate::workload::Workload as _;

/// Starts a node, and returns it with the client address that it logs.
pub async fn start(data_dir: &Path, flags: &[&str]) -> (Child, String) {
    start_as(Interface::Zeo, data_dir, flags).await
}

/// Like [`start`], for either interface.
pub async fn start_as(interface: Interface, data_dir: &Path, flags: &[&str]) -> (Child, String) {
    let mut node = Command::new(binary())
        .args([
            "--standalone",
            interface.flag(),
            "--log-format=json",
            SMALL_SEGMENTS,
        ])
        .arg("--data-dir")
        .arg(data_dir)
        .args(flags)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("start");
    let mut lines = BufReader::new(node.stderr.take().expect("a pipe")).lines();
    loop {
        let line = timeout(TIMEOUT, lines.next_line())
            .await
            .expect("the node starts in time");
        let line = line.expect("read the log").expect("the node keeps running");
        eprintln!("{line}");
        let event: serde_json::Value = serde_json::from_str(&line).expect("JSON");
        if event["message"] == "node started" {
            tokio::spawn(async move { while let Ok(Some(_)) = lines.next_line().await {} });
            return (
                node,
                event["address"].as_str().expect("an address").to_owned(),
            );
        }
    }
}

fn send(node: &Child, signal: Signal) {
    let pid = node.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    kill_process(pid.expect("the node is running"), signal).expect("send the signal");
}

pub async fn terminate(mut node: Child) {
    send(&node, Signal::TERM);
    let exit = timeout(TIMEOUT, node.wait())
        .await
        .expect("the node exits in time");
    assert!(exit.expect("an exit status").success());
}

#[tokio::test]
async fn commits_survive_sigkill_and_sigterm() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = ["--client-listen=127.0.0.1:0"];
    let (mut node, address) = start(dir.path(), &flags).await;
    create_all(&mut Zeo::connect_to(&address).await.expect("connect"), 0..1).await;
    node.kill().await.expect("send SIGKILL");

    let (node, address) = start(dir.path(), &flags).await;
    let mut connected = Zeo::connect_to(&address).await.expect("connect");
    create_all(&mut connected, 1..2).await;
    terminate(node).await;

    let (_node, address) = start(dir.path(), &flags).await;
    let mut client = Zeo::connect_to(&address).await.expect("connect");
    for key in 0..2 {
        assert_eq!(client.read(key).await.expect("readable"), Some(value(key)));
    }
}

#[tokio::test]
async fn serves_a_unix_socket_probes_and_metrics() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let socket = dir.path().join("zeo.sock");
    let probe = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let probe = probe.expect("a free port").to_string();
    let path = socket.to_str().expect("a UTF-8 path");
    let flags = ["--client-listen", path, "--probe-listen", &probe];
    let (node, _) = start(&dir.path().join("data"), &flags).await;
    let stream = UnixStream::connect(&socket).await.expect("connect");
    assert_eq!(greeting(stream).await, GREETING);

    let ready = http_get(&probe, "/readyz").await;
    assert!(ready.starts_with("HTTP/1.1 200"), "{ready}");
    let metrics = http_get(&probe, "/metrics").await;
    for expected in ["standby_node_primary 1", "standby_zeo_"] {
        assert!(metrics.contains(expected), "{expected}: {metrics}");
    }
    terminate(node).await;
    assert!(!socket.exists());
}

#[tokio::test]
async fn variables_that_would_be_ignored_are_refused_by_name() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    for (name, value, problem) in [
        ("STANDBY_MAX_TXN_OPS", "1", "applies only to --interface"),
        ("ETCD_CLIENT_CERT_AUTH", "true", "is ignored; did you mean"),
    ] {
        let node = Command::new(binary())
            .args(["--standalone", "--interface=zeo"])
            .args(["--client-listen=127.0.0.1:0", "--data-dir"])
            .arg(dir.path())
            .env(name, value)
            .kill_on_drop(true)
            .output();
        let output = timeout(TIMEOUT, node).await.expect("the node exits");
        let message = String::from_utf8(output.expect("start").stderr).expect("text");
        assert!(message.contains(&format!("{name} {problem}")), "{message}");
    }
}

#[tokio::test]
async fn sigterm_lets_a_voted_transaction_finish() {
    use standby_zeo_protocol::{Oid, Tid};
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (node, address) = start(dir.path(), &["--client-listen=127.0.0.1:0"]).await;
    let Zeo(mut client) = Zeo::connect_to(&address).await.expect("connect");
    let id = client.begin();
    client.store(id, (Oid(1), Tid::ZERO, b"form"));
    client.vote(id).await.expect("voted");
    let finish = async {
        tokio::time::sleep(std::time::Duration::from_millis(700)).await;
        client.finish(id).await
    };
    tokio::join!(terminate(node), finish)
        .1
        .expect("acknowledged");
}

async fn await_line(log: &Path, text: &str) {
    let has_line = async || fs::read_to_string(log).is_ok_and(|lines| lines.contains(text));
    let found = Polling::new(TIMEOUT, 10).until(text, has_line).await;
    found.expect("the line is logged");
}

#[tokio::test]
async fn sigusr2_reopens_the_log_file_and_never_ends_the_node() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [data, log, rotated] = ["data", "zeo.log", "zeo.log.1"].map(|name| dir.path().join(name));
    let log_flag = format!("--zeo-log-file={}", log.display());
    let (node, _) = start(&data, &["--client-listen=127.0.0.1:0", &log_flag]).await;
    fs::rename(&log, &rotated).unwrap();
    fs::create_dir(&log).unwrap();
    send(&node, Signal::USR2);
    await_line(&rotated, "cannot reopen --zeo-log-file").await;
    fs::remove_dir(&log).unwrap();
    send(&node, Signal::USR2);
    await_line(&log, "Log files reopened").await;
    terminate(node).await;

    let (node, address) = start(&data, &["--client-listen=127.0.0.1:0"]).await;
    send(&node, Signal::USR2);
    create_all(&mut Zeo::connect_to(&address).await.unwrap(), 0..1).await;
    terminate(node).await;
}
