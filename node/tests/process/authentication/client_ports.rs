//! The client ports with etcd's flags for URLs and TLS.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::{Certificate, Client, ConnectOptions, Identity, Permission, TlsOptions};
use rustls::ClientConfig;
use standby_testkit::{Ca, Certificates, ClusterSpec, LoopbackCluster};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite};
use tokio::io::{AsyncWriteExt as _, BufReader, Lines};
use tokio::net::{TcpStream, UnixStream};
use tokio::process::{Child, ChildStderr, Command};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::support::{SMALL_SEGMENTS, binary, take_over};

const TIMEOUT: Duration = Duration::from_mins(1);

type Log = Lines<BufReader<ChildStderr>>;

async fn next_event(log: &mut Log) -> serde_json::Value {
    let line = timeout(TIMEOUT, log.next_line()).await;
    let line = line.expect("the node logs in time").expect("read the log");
    let line = line.expect("the node keeps running");
    eprintln!("{line}");
    serde_json::from_str(&line).expect("JSON")
}

/// Starts a standalone node, and returns it with the addresses that it listens on.
async fn start(data_dir: &Path, flags: &[String]) -> (Child, Vec<String>) {
    let (node, addresses, mut log) = start_with_log(data_dir, flags).await;
    tokio::spawn(async move { while let Ok(Some(_)) = log.next_line().await {} });
    (node, addresses)
}

/// Like [`start`], and also returns the rest of the log.
async fn start_with_log(data_dir: &Path, flags: &[String]) -> (Child, Vec<String>, Log) {
    let mut node = Command::new(binary())
        .args(["--standalone", "--log-format=json", SMALL_SEGMENTS])
        .arg("--data-dir")
        .arg(data_dir)
        .args(flags)
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("start");
    let mut lines = BufReader::new(node.stderr.take().expect("a pipe")).lines();
    let mut addresses = Vec::new();
    loop {
        let event = next_event(&mut lines).await;
        if event["message"] == "listening" {
            addresses.extend(event["address"].as_str().map(str::to_owned));
        } else if event["message"] == "ready to serve client requests" {
            return (node, addresses, lines);
        }
    }
}

/// The whole response to a request without a body; empty if the connection is refused.
async fn http(stream: impl AsyncRead + AsyncWrite + Unpin, request: &str) -> String {
    http_with(stream, request, "").await
}

async fn http_with(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    request: &str,
    headers: &str,
) -> String {
    let request = format!("{request} HTTP/1.1\r\nHost: a\r\n{headers}Connection: close\r\n\r\n");
    let mut response = String::new();
    if stream.write_all(request.as_bytes()).await.is_ok() {
        let read = timeout(TIMEOUT, stream.read_to_string(&mut response)).await;
        let _ = read.expect("the node responds or closes");
    }
    response
}

async fn tcp(address: &str) -> TcpStream {
    TcpStream::connect(address).await.expect("connect")
}

/// A client with the certificate in `dir`, which expects the server to have the same one.
async fn client_with(dir: &Path, name: &str, url: &str) -> Client {
    let read = |name: &str| std::fs::read(dir.join(name)).expect("read a file");
    let tls = TlsOptions::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")))
        .identity(Identity::from_pem(read("tls.crt"), read("tls.key")))
        .domain_name(name);
    let options = ConnectOptions::new().with_tls(tls);
    let connected = Client::connect([url], Some(options)).await;
    connected.expect("connect")
}

/// The flags for the certificate and the CA in `dir`.
fn tls_flags(dir: &Path) -> [String; 3] {
    let flags = [
        ("cert", "tls.crt"),
        ("key", "tls.key"),
        ("trusted-ca", "ca.crt"),
    ];
    flags.map(|(flag, file)| format!("--{flag}-file={}", dir.join(file).display()))
}

/// The configuration of an HTTP client that has a certificate.
fn mutual(certificates: &Certificates) -> Arc<ClientConfig> {
    certificates.peer("client.standby.dev").expect("issue")
}

async fn tls(config: Arc<ClientConfig>, address: &str) -> TlsStream<TcpStream> {
    let name = "localhost".try_into().expect("a DNS name");
    let stream = TlsConnector::from(config).connect(name, tcp(address).await);
    stream.await.expect("the server's certificate is trusted")
}

const MEMBERS: &str = "POST /v3/cluster/member/list";

#[tokio::test]
async fn one_port_serves_tls_and_plaintext_beside_a_unix_socket() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let certificates = Certificates::make().expect("generate a CA");
    let files = certificates.for_node("localhost").expect("issue");
    let socket = dir.path().join("etcd.sock");
    let urls = format!(
        "http://localhost:0,https://localhost:0,unix://{}",
        socket.display()
    );
    let flags = [
        format!("--listen-client-urls={urls}"),
        "--advertise-client-urls=https://a.example:1,https://b.example:1".to_owned(),
    ];
    let flags = [&flags[..], &tls_flags(&files)].concat();
    let (_node, addresses) = start(&dir.path().join("data"), &flags).await;
    let members = r#""clientURLs":["https://a.example:1","https://b.example:1"]"#;
    let response = http(tcp(&addresses[0]).await, MEMBERS).await;
    assert!(response.contains(members), "{response}");
    let unix = UnixStream::connect(&socket).await.expect("connect");
    assert!(http(unix, MEMBERS).await.contains(members));

    let anonymous = certificates.anonymous().expect("a configuration");
    for (config, is_served) in [(mutual(&certificates), true), (anonymous, false)] {
        let stream = tls(config, &addresses[0]).await;
        assert_eq!(http(stream, MEMBERS).await.contains(members), is_served);
    }
}

#[tokio::test]
async fn separate_ports_serve_only_their_traffic() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let flags = ["client", "client-http", "metrics"];
    let flags = flags.map(|kind| format!("--listen-{kind}-urls=http://127.0.0.1:0"));
    let (_node, addresses) = start(dir.path(), &flags).await;
    let mut served = Vec::new();
    for address in &addresses {
        let client = Client::connect([address], None).await;
        let grpc = client.expect("connect").put("a", "b", None).await.is_ok();
        let json = http(tcp(address).await, MEMBERS).await;
        let health = http(tcp(address).await, "GET /health").await;
        served.push((grpc, json.contains("200 OK"), health.contains("200 OK")));
    }
    assert_eq!(
        served,
        [
            (true, false, false),
            (false, true, true),
            (false, false, true)
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_of_the_users_ca_keeps_writing_through_a_switchover() {
    let users = Certificates::make().expect("generate a CA");
    let dir = users.for_node("db.example").expect("issue");
    let flags = tls_flags(&dir);
    let spec = ClusterSpec {
        nodes: 3,
        flags: &[&flags[0], &flags[1], &flags[2], SMALL_SEGMENTS],
        client_tls: &["mutual"; 3],
        ..ClusterSpec::default()
    };
    let started = LoopbackCluster::start_with(binary(), spec).await;
    let mut cluster = started.expect("start the cluster");
    let mut client = client_with(&dir, "db.example", &cluster.client_url(0)).await;
    let before = client.put("a", "", None).await.expect("acknowledged");
    cluster.step_down(0).await.expect("step down");
    take_over(&mut cluster, 1, 2).await;
    let after = client.put("a", "", None).await.expect("forwarded");
    let [before, after] = [before, after].map(|put| put.header().expect("a header").member_id());
    assert_ne!(before, after);
}

#[tokio::test]
async fn a_client_of_an_expired_ca_is_refused_and_the_log_names_the_ca() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let [old, valid] = ["old", "valid"].map(Ca::new);
    let bundle = old.own_until(2001).0 + &valid.own.0;
    let [old, valid] = [("old", old), ("valid", valid)].map(|(name, ca)| {
        let files = dir.path().join(name);
        std::fs::create_dir(&files).expect("create a directory");
        let (certificate, key) = ca.issue(1, "client", &["localhost"]);
        for (file, text) in [
            ("ca.crt", &bundle),
            ("tls.crt", &certificate),
            ("tls.key", &key),
        ] {
            std::fs::write(files.join(file), text).expect("write a file");
        }
        files
    });
    let mut flags = tls_flags(&valid).to_vec();
    flags.push("--client-listen=127.0.0.1:0".to_owned());
    let (_node, addresses, mut log) = start_with_log(&dir.path().join("data"), &flags).await;
    let url = format!("https://{}", addresses[0]);
    for (files, is_served) in [(&valid, true), (&old, false)] {
        let mut client = client_with(files, "localhost", &url).await;
        let put = timeout(TIMEOUT, client.put("a", "", None)).await;
        assert_eq!(put.expect("the node responds or closes").is_ok(), is_served);
    }

    let mut event = next_event(&mut log).await;
    while event["message"] != "rejected connection on client endpoint" {
        event = next_event(&mut log).await;
    }
    for (field, part) in [("error", "CN=old"), ("remedy", "has expired")] {
        assert!(event[field].to_string().contains(part), "{event}");
    }
}

#[tokio::test]
async fn common_name_is_the_user_for_grpc_but_the_gateway_needs_a_token() {
    // The test CA gives every certificate this name.
    const USER: &str = "rcgen self signed cert";
    let dir = tempfile::tempdir().expect("a temporary directory");
    let certificates = Certificates::make().expect("generate a CA");
    let files = certificates.for_node("localhost").expect("issue");
    let flags = [
        "--client-listen=127.0.0.1:0",
        "--client-cert-auth",
        "--bcrypt-cost=4",
    ];
    let flags = [flags.map(str::to_owned), tls_flags(&files)].concat();
    let (_node, addresses) = start(dir.path(), &flags).await;
    let url = format!("https://{}", addresses[0]);
    let mut client = client_with(&files, "localhost", &url).await;
    client.role_add(USER).await.expect("add a role");
    let keys = Permission::read_write("own/").with_prefix();
    let granted = client.role_grant_permission(USER, keys).await;
    granted.expect("grant a permission");
    for name in ["root", USER] {
        client.user_add(name, "secret", None).await.expect("add");
        client.user_grant_role(name, name).await.expect("grant");
    }
    client.auth_enable().await.expect("enable auth");
    client.put("own/a", "", None).await.expect("permitted");
    let denied = client.put("other", "", None).await.expect_err("denied");
    assert!(denied.to_string().contains("permission denied"), "{denied}");

    let connect = || tls(mutual(&certificates), &addresses[0]);
    let anonymous = http(connect().await, MEMBERS).await;
    assert!(anonymous.contains("user name is empty"), "{anonymous}");
    let login = client
        .auth_client()
        .authenticate(USER.into(), "secret".into())
        .await;
    let token = format!("Authorization: {}\r\n", login.expect("log in").token());
    for (request, header, status) in [
        (MEMBERS, token.as_str(), "200 OK"),
        ("POST /v3/maintenance/snapshot", &token, "403 Forbidden"),
        (MEMBERS, "Authorization: wrong\r\n", "401 Unauthorized"),
    ] {
        let response = http_with(connect().await, request, header).await;
        assert!(response.contains(status), "{request}: {response}");
    }
}
