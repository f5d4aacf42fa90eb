//! Checks `connect` with a script in place of kubectl, and a listener in place of each node.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use clap::Parser;
use json_patch::merge;
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use standby_kubectl::cli::Arguments;
use standby_kubectl::error::{Error, Result};
use standby_kubectl::execute;
use standby_kubectl::output::Output;
use standby_operator_core::resources::pki::{Authority, Subject};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use crate::fixtures::{healthy, now};
use crate::server::{CLUSTERS, Server};

/// Runs the file that is named after the pod.
const KUBECTL: &str = r#"cd "$0" && echo $$ >> pids && . "./${5#pod/}""#;

struct Printed(mpsc::Sender<String>);

impl Write for Printed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes).into_owned();
        self.0.try_send(text).map_err(io::Error::other)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Fixture {
    server: Server,
    scratch: TempDir,
    /// `db-2`, which is the primary at first.
    primary: TcpListener,
}

impl Fixture {
    async fn new(spec: Value) -> Self {
        let fixture = Self {
            server: Server::with(&[healthy()]),
            scratch: tempfile::tempdir().expect("a directory"),
            primary: TcpListener::bind("127.0.0.1:0").await.expect("a port"),
        };
        fixture.change(&json!({"spec": spec}));
        fixture.route("db-2", &fixture.primary);
        fixture.secret(
            "db-client-tls",
            &[("ca.crt", "CA"), ("tls.crt", "CERT"), ("tls.key", "KEY")],
        );
        fixture
    }

    fn change(&self, fields: &Value) {
        let path = format!("{CLUSTERS}/db");
        self.server
            .with_state(|state| merge(state.objects.entry(path).or_default(), fields));
    }

    fn secret(&self, name: &str, data: &[(&str, &str)]) {
        let mut secret = json!({"metadata": {"name": name}});
        for (key, text) in data {
            secret["data"][key] = json!(ByteString(text.as_bytes().to_vec()));
        }
        let path = format!("/api/v1/namespaces/shop/secrets/{name}");
        self.server
            .with_state(|state| state.objects.insert(path, secret));
    }

    fn script(&self, pod: &str, script: &str) {
        fs::write(self.scratch.path().join(pod), script).expect("writable");
    }

    fn route(&self, pod: &str, node: &TcpListener) {
        let address = node.local_addr().expect("an address");
        self.script(
            pod,
            &format!("echo 'Forwarding from {address} -> 1'; exec sleep 120"),
        );
    }

    /// Waits for the `nth` start of kubectl, and returns its process ID.
    async fn kubectl(&self, nth: usize) -> String {
        loop {
            let pids = fs::read_to_string(self.scratch.path().join("pids")).expect("a start");
            if let Some(pid) = pids.lines().nth(nth) {
                return pid.to_owned();
            }
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Runs `connect` until it fails or `check`, which gets its output, is done.
    async fn connect<T>(&self, flags: &[&str], check: impl AsyncFnOnce(String) -> T) -> Result<T> {
        let mut line = [&["kubectl-standby", "connect", "db"], flags].concat();
        line.extend((!flags.contains(&"--port")).then_some("--port=0"));
        let arguments = Arguments::try_parse_from(line).expect("a valid command line");
        let mut client = self.server.client();
        client.kubectl.program = "sh".into();
        client.kubectl.flags = vec!["-c".into(), KUBECTL.into(), self.scratch.path().into()];
        let (sender, mut printed) = mpsc::channel(1);
        let mut output = Output::to(arguments.global.output, Printed(sender));
        let check = async { check(printed.recv().await.expect("output")).await };
        tokio::select! {
            ended = execute(&client, arguments.verb, &mut output) => Err(ended.expect_err("no signal")),
            checked = timeout(Duration::from_mins(1), check) => Ok(checked.expect("in time")),
        }
    }

    async fn json<T>(&self, check: impl AsyncFnOnce(Value) -> T) -> Result<T> {
        let parse = async |line: String| {
            assert_eq!(line.lines().count(), 1);
            check(serde_json::from_str(&line).expect("JSON")).await
        };
        self.connect(&["-ojson"], parse).await
    }

    async fn assert_fails(&self, flags: &[&str], code: u8, cause: &str) {
        let error = self
            .connect(flags, async |output| output)
            .await
            .expect_err(cause);
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(error.exit_code(), code, "{error}");
    }
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

/// Both ends of a new connection, which must arrive at `node`.
async fn dial(document: &Value, node: &TcpListener) -> (TcpStream, TcpStream) {
    let client = TcpStream::connect(text(&document["address"])).await;
    let (server, _) = node.accept().await.expect("a client");
    let mut ends = (client.expect("an open port"), server);
    assert_carries(&mut ends).await;
    ends
}

async fn assert_carries((client, server): &mut (TcpStream, TcpStream)) {
    client.write_u8(1).await.expect("open");
    server.write_u8(2).await.expect("open");
    assert_eq!(server.read_u8().await.ok(), Some(1));
    assert_eq!(client.read_u8().await.ok(), Some(2));
}

#[tokio::test]
async fn the_port_leaves_a_silent_primary_for_its_successor() {
    let moved = json!({"nodes": [{"name": "db-2", "host": "host-9", "role": "primary",
        "healthy": true, "reason": "", "promotable": true, "promotableReason": ""}]});
    for (pod, status) in [("db-1", json!({"primary": "db-1"})), ("db-2", moved)] {
        let fixture = Fixture::new(json!({})).await;
        let check = async |document| {
            // The next kubectl hangs, and the open connection reports nothing.
            fixture.script("db-2", "exec sleep 120");
            let (mut client, _silent) = dial(&document, &fixture.primary).await;
            fixture.kubectl(1).await;
            let successor = TcpListener::bind("127.0.0.1:0").await.unwrap();
            fixture.route(pod, &successor);
            fixture.change(&json!({"status": status}));
            assert!(client.read_u8().await.is_err());
            dial(&document, &successor).await;
        };
        fixture.json(check).await.unwrap();
    }
}

#[tokio::test]
async fn a_connection_outlives_failures_of_the_api_server_and_of_other_forwards() {
    let fixture = Fixture::new(json!({})).await;
    let check = async |document| {
        let mut first = dial(&document, &fixture.primary).await;
        fixture
            .server
            .with_state(|state| state.unauthenticated = true);
        let kill = format!("kill {}", fixture.kubectl(1).await);
        fixture.script("db-2", "echo 'pod is not running' >&2");
        shell(&format!("{kill} || true"));
        fixture.kubectl(3).await;
        // This client arrives while no forward works.
        let reroute = async { fixture.route("db-2", &fixture.primary) };
        tokio::join!(dial(&document, &fixture.primary), reroute);
        assert_carries(&mut first).await;
    };
    fixture.json(check).await.unwrap();
}

#[tokio::test]
async fn a_recreated_cluster_ends_the_command_and_the_key_is_removed() {
    let fixture = Fixture::new(json!({})).await;
    let mut key = String::new();
    let check = async |document: Value| {
        key = text(&document["environment"]["ETCDCTL_KEY"]).to_owned();
        assert_eq!(
            [text(&document["directory"]), &key].map(mode),
            [0o700, 0o600]
        );
        fixture.change(&json!({"metadata": {"uid": "another"}}));
        std::future::pending::<()>().await;
    };
    assert!(matches!(fixture.json(check).await, Err(Error::Deleted(_))));
    assert!(!Path::new(&key).exists());
}

fn mode(path: &str) -> u32 {
    fs::metadata(path).expect("it exists").permissions().mode() & 0o777
}

pub fn shell(script: &str) -> String {
    let output = std::process::Command::new("sh")
        .args(["-ec", script])
        .output();
    String::from_utf8(output.expect("a shell").stdout).expect("text")
}

#[tokio::test]
async fn a_shell_reads_the_variables_and_the_password_is_not_printed() {
    let auth = json!({"rootPasswordSecret": {"name": "db-root", "key": "word"}});
    let fixture = Fixture::new(json!({"etcd": {"auth": auth}})).await;
    let without = fixture.json(async |document| document).await.unwrap();
    assert!(text(&without["notes"][0]).contains("--root"));
    assert_eq!(without["environment"]["ETCDCTL_DIAL_TIMEOUT"], "10000ms");

    fixture.secret("db-root", &[("word", "open $esame\n")]);
    let directory = format!("{}/it's $a \"b\"", fixture.scratch.path().display());
    let flags = ["--root", "--dir", &directory];
    let echo = r#"cat "$ETCDCTL_CACERT" "$ETCDCTL_CERT" "$ETCDCTL_KEY"
        echo " $ETCDCTL_USER:$ETCDCTL_PASSWORD""#;
    for _ in 0..2 {
        let printed = fixture
            .connect(&flags, async |output| output)
            .await
            .unwrap();
        assert!(!printed.contains("esame"));
        assert_eq!(shell(&(printed + echo)), "CACERTKEY root:open $esame\n");
    }
    assert_eq!(mode(&directory), 0o700);

    let key = format!("{directory}/tls.key");
    fs::write(&key, "another").unwrap();
    fixture.assert_fails(&flags, 1, "tls.key: it exists").await;
    assert_eq!(fs::read_to_string(key).unwrap(), "another");
}

#[tokio::test]
async fn each_tls_mode_gets_only_the_settings_that_it_needs() {
    for (tls, scheme, files) in [
        ("Mutual", "https", 3),
        ("ServerOnly", "https", 1),
        ("Disabled", "http", 0),
    ] {
        let fixture = Fixture::new(json!({"tls": {"client": tls}})).await;
        let document = fixture.json(async |document| document).await.unwrap();
        let variables = document["environment"].as_object().unwrap();
        let url = format!("{scheme}://{}", text(&document["address"]));
        assert_eq!(variables["ETCDCTL_ENDPOINTS"], url);
        assert_eq!(variables.len(), 1 + files);

        fixture.change(&json!({"spec": {"interface": "Zeo", "zeo": {"storageName": "main"}}}));
        let directory = format!("--dir={}/$a", fixture.scratch.path().display());
        let zconfig = fixture
            .connect(&[&directory], async |output| output)
            .await
            .unwrap();
        assert!(zconfig.starts_with("%import ZEO\n") && zconfig.contains("storage main\n"));
        assert_eq!(zconfig.contains("/$$a/tls.key\n"), files > 0, "{zconfig}");
        assert_eq!(
            fixture.scratch.path().join("$a/tls.key").exists(),
            files > 0
        );
    }
}

#[tokio::test]
async fn clients_verify_a_name_that_the_server_certificate_has() {
    let authority = Authority::new("theirs", "shop", now()).unwrap();
    for (subject, extra, name, notes) in [
        (
            Subject::of_node("db", "shop", "db-2"),
            "db-ha",
            "127.0.0.1",
            0,
        ),
        (Subject::Feed, "localhost", "localhost", 0),
        (Subject::Site("*"), "db-2", "primary.feed.standby.dev", 1),
    ] {
        let fixture = Fixture::new(json!({"tls": {"serverSecret": {"name": "own"}}})).await;
        let issued = authority.issue_with(&subject, &[extra.into()], now());
        let chain = issued.unwrap().certificate_pem;
        fixture.secret("own", &[("tls.crt", &chain), ("ca.crt", "THEIRS")]);
        let with_ca = async |document: Value| {
            let path = format!("{}/ca.crt", text(&document["directory"]));
            (document, fs::read_to_string(path).unwrap())
        };
        let (document, trusted) = fixture.json(with_ca).await.unwrap();
        let url = text(&document["environment"]["ETCDCTL_ENDPOINTS"]);
        assert!(url.starts_with(&format!("https://{name}:")), "{url}");
        assert_eq!(document["notes"].as_array().unwrap().len(), notes);
        assert_eq!(trusted, "THEIRS");

        fixture.change(&json!({"spec": {"interface": "Zeo"}}));
        fixture.secret("own", &[("tls.crt", &chain)]);
        let (document, trusted) = fixture.json(with_ca).await.unwrap();
        assert!(text(&document["zconfig"]).contains(&format!("server-hostname {name}\n")));
        assert_eq!(trusted, chain);
    }
}

#[tokio::test]
async fn a_failed_start_names_its_cause() {
    let it = Fixture::new(json!({})).await;
    let taken = it.primary.local_addr().unwrap().port().to_string();
    it.assert_fails(&["--port", &taken], 1, "cannot listen on 127.0.0.1:")
        .await;
    it.assert_fails(&["--root"], 2, "needs spec.etcd.auth")
        .await;
    let directory = format!("--dir={}/a\nb", it.scratch.path().display());
    it.assert_fails(&[&directory], 1, "not printable").await;
    it.change(&json!({"spec": {"tls": {"serverSecret": {"name": "db-client-tls"}}}}));
    it.assert_fails(&[], 1, "tls.crt is not a certificate")
        .await;
    it.secret("db-client-tls", &[]);
    it.assert_fails(&[], 1, "shop/db-client-tls: tls.crt is missing")
        .await;
    it.script("db-2", "echo 'pods \"db-2\" is forbidden' >&2");
    it.assert_fails(&[], 6, "create pods/portforward").await;
    it.change(&json!({"spec": {"hibernated": true}}));
    it.assert_fails(&[], 4, "has no running primary").await;
}
