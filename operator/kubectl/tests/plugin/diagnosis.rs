//! Checks `usage` and `top` against scripted nodes. The figures themselves are tested against real
//! nodes in `standby-node`.

use std::fmt::Write as _;

use clap::Parser;
use serde_json::{Value, json};
use standby_kubectl::cli::Arguments;
use standby_kubectl::error::Result;
use standby_kubectl::execute;
use standby_kubectl::output::Output;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::fixtures::healthy;
use crate::output::assert_snapshot;
use crate::server::Server;

/// A node's name, a text that it requires in requests, and its status and last line.
type Node<'a> = (&'a str, &'a str, u16, Value);

fn cluster() -> Server {
    let mut cluster = healthy();
    cluster["spec"]["tls"] = json!({"client": "Disabled"});
    Server::with(&[cluster])
}

async fn respond(listener: TcpListener, required: String, status: u16, last: Value) {
    let mut stream = BufReader::new(listener.accept().await.expect("a client").0);
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        assert_ne!(stream.read_line(&mut request).await.expect("a line"), 0);
    }
    assert!(request.contains(&required), "{request}");
    let progress = json!({"progress": {"done": 1, "total": 2}});
    let response = format!("HTTP/1.1 {status} -\r\nconnection: close\r\n\r\n{progress}\n{last}\n");
    let written = stream.write_all(response.as_bytes()).await;
    written.expect("the client reads");
}

/// Runs a command line, and returns the exit code and the output. Other nodes cannot be reached.
async fn run(server: &Server, line: &str, nodes: &[Node<'_>]) -> Result<(u8, String)> {
    let mut script = r#"case "$*" in "#.to_owned();
    for (name, required, status, last) in nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        write!(script, "*pod/{name}?:2379) to={address};; ").expect("a string");
        tokio::spawn(respond(listener, (*required).into(), *status, last.clone()));
    }
    script += r#"*) echo "pod is not running" >&2; exit 1;; esac
        echo "Forwarding from $to -> 2379" && exec sleep 60"#;
    let line = ["kubectl-standby"].into_iter().chain(line.split(' '));
    let arguments = Arguments::try_parse_from(line).expect("the command line is valid");
    let mut client = server.client();
    let mut printed = Vec::new();
    client.kubectl.program = "sh".into();
    client.kubectl.flags = ["-c", &script, "kubectl"].map(Into::into).into();
    let mut output = Output::to(arguments.global.output, &mut printed);
    let code = execute(&client, arguments.verb, &mut output).await?;
    Ok((code, String::from_utf8(printed).expect("text")))
}

fn usage() -> Value {
    let size = |name: &str, keys: u64, live_mib: u64, versions: u64, history_mib: u64| {
        json!({"name": name, "keys": keys, "liveBytes": live_mib << 20,
            "historyVersions": versions, "historyBytes": history_mib << 20})
    };
    json!({"result": {
        "revision": 912_004, "databaseBytes": 1_700_u64 << 20, "quotaBytes": 2_u64 << 30,
        "total": size("", 61_250, 500, 880_000, 1_100),
        "groups": [size("/jobs/status/", 1_200, 100, 870_000, 1_000),
            size("/shop/carts/", 60_000, 380, 9_000, 90)],
        "rest": size("", 50, 20, 1_000, 10),
        "largest": [{"name": r"/shop/carts/\xff\x1b", "bytes": 1 << 20}],
        "mostRewritten": [{"name": "/jobs/status/import", "versions": 640_000, "bytes": 750 << 20}],
    }})
}

#[tokio::test]
async fn usage_scans_a_replica() {
    let query = "GET /standby/usage?depth=2&limit=20&";
    let replica = [("db-3", query, 200, usage())];
    let (_, text) = run(&cluster(), "usage db", &replica).await.unwrap();
    assert_snapshot("usage.txt", &text);
    let (_, json) = run(&cluster(), "usage -o json", &replica).await.unwrap();
    assert_snapshot("usage.json", &json);

    let chosen = [(
        "db-1",
        "depth=1&limit=5&millis=10000&prefix=a%FF ",
        200,
        usage(),
    )];
    let line = r"usage --node db-1 --prefix a\xff --depth 1 --limit 5";
    assert_eq!(run(&cluster(), line, &chosen).await.unwrap().0, 0);
}

#[tokio::test]
async fn top_merges_the_nodes_and_names_those_that_are_left_out() {
    let load = |name: &str, calls: u64, sent_kib: u64| {
        json!({"name": name, "calls": calls, "receivedBytes": calls * 100,
            "sentBytes": sent_kib << 10, "micros": calls * 900})
    };
    let report = |lists: u64, puts: u64| {
        let list = |name| load(name, lists, lists * 80);
        let put = |name| load(name, puts, 9);
        let mut lister = list("10.1.0.7");
        lister["user"] = json!("jobs");
        json!({"result": {"millis": 10_000,
            "clients": {"rows": [put("10.1.0.9"), lister]},
            "groups": {"rows": [put("/shop/carts/"), list("/jobs/status/")]},
            "methods": {"rows": [put("Put"), list("Range")]}}})
    };
    let server = cluster();
    let pod = json!({"metadata": {"namespace": "shop", "name": "worker-5"},
        "status": {"phase": "Running", "podIP": "10.1.0.7"}});
    let path = "/api/v1/namespaces/shop/pods/worker-5".to_owned();
    server.with_state(|state| state.objects.insert(path, pod));
    let query = "GET /standby/top?depth=2&limit=20&millis=10000&";
    let nodes = [
        ("db-1", query, 200, report(2_000, 100)),
        ("db-2", query, 200, report(0, 400)),
        ("db-3", query, 200, report(2_500, 100)),
    ];
    let (code, text) = run(&server, "top db", &nodes).await.unwrap();
    assert_eq!(code, 0);
    assert_snapshot("top.txt", &text);

    server.with_state(|state| state.forbidden.push("/api/v1/pods"));
    let (code, json) = run(&server, "top -o json", &nodes[..2]).await.unwrap();
    assert_eq!(code, 1);
    assert_snapshot("top.json", &json);
}

#[tokio::test]
async fn a_failure_names_its_cause() {
    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "secret\n").unwrap();
    let login = format!(
        "usage --user ada --password-file {}",
        password.path().display()
    );
    let error = json!({"error": "no\x1b"});
    let unfinished = json!({"progress": {"done": 2, "total": 2}});
    for (line, required, status, last, code, cause) in [
        (
            &*login,
            "Basic YWRhOnNlY3JldA==",
            403,
            &error,
            6,
            "db-3: no ",
        ),
        ("usage", "", 200, &error, 1, "db-3: no "),
        ("usage", "", 200, &unfinished, 1, "without a result"),
        ("usage --node db-9", "", 200, &error, 3, "has no node db-9"),
        ("top", "", 429, &error, 1, "pod is not running"),
    ] {
        let node = [("db-3", required, status, last.clone())];
        let error = run(&cluster(), line, &node).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(error.exit_code(), code, "{error}");
    }
}
