//! Checks the flags, output and advice of `rewind` against a scripted node. The rewinds themselves
//! are tested against real nodes in `standby-node`.

mod copies;
mod zeo;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use clap::Parser;
use http::Method;
use json_patch::merge;
use serde_json::{Value, json};
use standby_diagnosis::text::unescape;
use standby_kubectl::cli::Arguments;
use standby_kubectl::error::Result;
use standby_kubectl::execute;
use standby_kubectl::output::Output;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::backups::{backed_up, condition};
use crate::fixtures::healthy;
use crate::output::assert_snapshot;
use crate::server::{CLUSTERS, Server};

/// Hours of 2026-01-01 in UTC, which the scripted node knows exactly, roughly and ambiguously.
const NINE_MS: &str = "1767258000000";
const TEN_MS: &str = "1767261600000";
const ELEVEN_MS: &str = "1767265200000";

fn cluster(patch: &Value) -> Value {
    let mut cluster = healthy();
    let backup = json!({"store": {"url": "s3://backups/standby"}});
    merge(
        &mut cluster,
        &json!({"spec": {"tls": {"client": "Disabled"}, "backup": backup}}),
    );
    merge(&mut cluster, patch);
    cluster
}

/// A node at revision 4790 that has compacted all before 4711. Keys and values are in base64.
fn answer(request: &Value, is_full: bool) -> (u16, Value) {
    let kv = |key: &str, bytes: usize, lease: &str| json!({"key": key, "value": "AAAA".repeat(bytes / 3), "mod_revision": "9", "lease": lease});
    let cart = "L3Nob3AvY2FydC//";
    let config = "L3Nob3AvY29uZmln";
    let lock = "L3Nob3AvbG9jaw==";
    let error = |message: &str| {
        (
            400,
            json!({"message": format!("etcdserver: mvcc: {message}")}),
        )
    };
    let kvs = match request["revision"].as_str() {
        None if is_full && request["compare"].is_array() => {
            return error("database space exceeded");
        }
        None => json!([]),
        Some("4711") => json!([kv(cart, 3_072, "0"), kv(config, 120, "0"), kv(lock, 6, "7")]),
        Some("4790") => json!([kv(config, 3, "0"), kv("L3Nob3AvdG1w", 12, "0")]),
        Some(_) => return error("required revision has been compacted"),
    };
    let revision = if request["compare"].is_array() {
        "4791"
    } else {
        "4790"
    };
    (
        200,
        json!({"header": {"cluster_id": "1", "revision": revision}, "kvs": kvs, "succeeded": true}),
    )
}

/// The state of the scripted nodes.
#[derive(Clone, Copy, PartialEq)]
enum Nodes {
    Idle,
    /// Other clients watch and write the keys.
    Busy,
    Full,
    /// Only the primary can be reached.
    Partitioned,
}

/// Serves one connection, and counts its writes.
async fn serve(stream: TcpStream, nodes: Nodes, writes: Arc<AtomicUsize>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let (status, body) = if let Some(rest) = head.strip_prefix("GET /standby/revision?") {
            let dated = match rest.split(' ').next() {
                Some(NINE_MS) => json!({"found": {"revision": 4711, "doubtMs": 0}}),
                Some(TEN_MS) => json!({"found": {"revision": 4711, "doubtMs": 1_500}}),
                Some(ELEVEN_MS) => json!({"ambiguous": {"candidates": [4711, 4750]}}),
                _ => json!("unknown"),
            };
            (200, json!({"result": dated}))
        } else if head.starts_with("GET") {
            let load = u8::from(nodes == Nodes::Busy);
            let top = json!({"watchers": 20 * load, "writes": load});
            (200, json!({"result": top}))
        } else {
            let length = head
                .lines()
                .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.expect("a length")];
            stream.read_exact(&mut body).await?;
            let request: Value = serde_json::from_slice(&body)?;
            writes.fetch_add(request["compare"].is_array().into(), Ordering::SeqCst);
            answer(&request, nodes == Nodes::Full)
        };
        let length = body.to_string().len() + 1;
        let response = format!("HTTP/1.1 {status} -\r\ncontent-length: {length}\r\n\r\n{body}\n");
        stream.write_all(response.as_bytes()).await?;
    }
}

fn parse(line: &str) -> std::result::Result<Arguments, clap::Error> {
    Arguments::try_parse_from(
        ["kubectl-standby", "rewind"]
            .into_iter()
            .chain(line.split(' ')),
    )
}

/// Runs `rewind` with these arguments, and returns its output and the number of writes.
async fn run(clusters: &[Value], line: &str, nodes: Nodes) -> Result<(String, usize)> {
    run_on(&Server::with(clusters), line, nodes).await
}

async fn run_on(server: &Server, line: &str, nodes: Nodes) -> Result<(String, usize)> {
    let serial = if nodes == Nodes::Partitioned {
        '2'
    } else {
        '?'
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let script = format!(
        r#"case "$*" in *pod/db-{serial}?:2379) echo "Forwarding from {} -> 2379"; exec sleep 60;; esac"#,
        listener.local_addr().expect("an address")
    );
    let writes = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&writes);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, nodes, Arc::clone(&counted)));
        }
    });
    let arguments = parse(line).expect("the command line is valid");
    let mut client = server.client();
    let mut printed = Vec::new();
    client.kubectl.program = "sh".into();
    client.kubectl.flags = ["-c", &script, "kubectl"].map(Into::into).into();
    execute(
        &client,
        arguments.verb,
        &mut Output::to(arguments.global.output, &mut printed),
    )
    .await?;
    let writes = writes.load(Ordering::SeqCst);
    Ok((String::from_utf8(printed).expect("text"), writes))
}

#[tokio::test]
async fn only_apply_writes_and_it_names_the_undo() {
    let db = [cluster(&json!({}))];
    let line = "db --prefix /shop/ --revision 4711";
    let (text, writes) = run(&db, line, Nodes::Busy).await.unwrap();
    assert_snapshot("rewind.txt", &text);
    assert_eq!(writes, 0);

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display().to_string();
    let apply = |file| format!("{line} --apply --cluster shop/db -q -o json --file {path}/{file}");
    let (json, writes) = run(&db, &apply("it's"), Nodes::Idle).await.unwrap();
    assert_snapshot("rewind.json", &json.replace(&path, "/tmp"));
    assert!(writes == 1 && directory.path().join("it's").exists());

    let stopped = run(&db, &apply("full"), Nodes::Full).await.unwrap_err();
    let hint = stopped.hint().unwrap();
    for flag in ["resume", "undo"] {
        let command = format!("rewind shop/db --{flag}='{path}/full' --apply --cluster shop/db");
        assert!(
            hint.contains(&command) && hint.contains("spec.etcd.quota"),
            "{hint}"
        );
    }
}

#[tokio::test]
async fn apply_is_refused_beside_other_clients_or_if_they_cannot_be_ruled_out() {
    let db = [cluster(&json!({}))];
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("saved");
    let apply = "db --apply --cluster shop/db -q";
    let rewind = format!(
        "{apply} --prefix /shop/ --revision 4711 -f {}",
        file.display()
    );
    let assert_refused = async |line: &str| {
        for (nodes, cause) in [
            (Nodes::Busy, "other clients use"),
            (Nodes::Partitioned, "cannot check"),
        ] {
            let error = run(&db, line, nodes).await.unwrap_err();
            let text = error.to_string();
            assert!(
                text.contains(cause) && text.contains("--with-clients"),
                "{text}"
            );
            assert_eq!(error.exit_code(), 4);
        }
    };
    assert_refused(&rewind).await;
    assert!(!file.exists());
    let deliberate = format!("{rewind} --with-clients");
    let (text, writes) = run(&db, &deliberate, Nodes::Busy).await.unwrap();
    assert!(writes == 1 && text.contains("--with-clients"), "{text}");
    assert_refused(&format!("{apply} --undo {}", file.display())).await;
}

#[tokio::test]
async fn a_time_in_the_history_needs_no_copy_and_a_rough_one_says_so() {
    let server = Server::with(&[cluster(&json!({}))]);
    for (time, is_rough) in [
        ("2026-01-01T09:00:00Z", false),
        ("2026-01-01T10:00:00Z", true),
    ] {
        let line = format!("db --prefix /shop/ --time {time}");
        let (text, _) = run_on(&server, &line, Nodes::Idle).await.unwrap();
        assert!(
            text.contains(&format!("revision 4711, as of {time}")),
            "{text}"
        );
        assert!(
            text.ends_with(&format!("--time {time} --apply --cluster shop/db\n")),
            "{text}"
        );
        assert_eq!(
            text.contains("writes of the 1.5s before it"),
            is_rough,
            "{text}"
        );
    }
    assert_eq!(calls(&server, &Method::POST), 0);
}

/// The arguments that a shell passes on for the `rewind` in the last line of `text`.
fn last_command(text: &str) -> Vec<String> {
    let line = text.lines().last().expect("a line").trim();
    let arguments = line.strip_prefix("kubectl standby rewind ").expect(text);
    let words = crate::connect::shell(&format!("printf '%s\\n' {arguments}"));
    words.lines().map(String::from).collect()
}

#[tokio::test]
async fn a_preview_ends_with_the_command_that_writes_it() {
    let server = restoring(&ready());
    let prefix = format!(r"--prefix=-it's$HOME\x0a\\{}", "é".repeat(200));
    let rest = "--missing-only --skip-conflicts --file=a;b --timeout 90s --with-clients";
    let time = "2026-01-01T09:00:00Z";
    let preview = format!("db {prefix} --time {time} {rest} -q");
    let (text, _) = run_on(&server, &preview, Nodes::Idle).await.unwrap();
    let command = last_command(&text);
    let expected = format!("--time {time} {rest} --apply --cluster shop/db");
    assert_eq!(command[2..].join(" "), expected);
    let key = |flag: &str| unescape(flag.strip_prefix("--prefix=").unwrap()).unwrap();
    assert_eq!(key(&command[1]), key(&prefix));
}

#[tokio::test]
async fn apply_refuses_a_relative_time_and_prints_the_absolute_one() {
    let server = restoring(&ready());
    for (relative, seconds) in [("30s", 30), ("0s", 0)] {
        let line = format!("db --all --time {relative} --apply --cluster shop/db");
        let earliest = jiff::Timestamp::now() - std::time::Duration::from_secs(seconds);
        let error = run_on(&server, &line, Nodes::Idle).await.unwrap_err();
        assert_eq!(error.exit_code(), 4);
        let command = last_command(&error.hint().unwrap());
        assert!(command[3].parse::<jiff::Timestamp>().unwrap() >= earliest);
        assert_eq!(
            command.join(" "),
            format!("shop/{}", line.replace(relative, &command[3]))
        );
    }
    assert_eq!(calls(&server, &Method::POST), 0);
}

#[tokio::test]
async fn before_selects_the_previous_revision_in_the_history_and_in_a_backup() {
    let server = restoring(&ready());
    let (text, _) = run_on(&server, "db --all --before 4712", Nodes::Idle)
        .await
        .unwrap();
    assert!(text.contains("Target   revision 4711\n"), "{text}");
    assert_eq!(last_command(&text)[2..4], ["--before", "4712"]);
    run_on(&server, "db --all --before 10 -q", Nodes::Idle)
        .await
        .unwrap();
    let target = &copies(&server)[0]["spec"]["bootstrap"]["restore"]["target"];
    assert_eq!(*target, json!({"revision": 9}));
}

#[tokio::test]
async fn a_revision_that_the_cluster_never_had_is_looked_for_in_its_predecessors() {
    let server = restoring(&ready());
    let backup = backed_up()["status"]["backup"].take();
    let db = cluster(&json!({"status": {"backup": backup}}));
    server.with_state(|state| state.objects.insert(format!("{CLUSTERS}/db"), db));
    run_on(&server, "db --all --before 5000 -q", Nodes::Idle)
        .await
        .unwrap();
    let target = &copies(&server)[0]["spec"]["bootstrap"]["restore"]["target"];
    assert_eq!(*target, json!({"revision": 4999}));
}

fn calls(server: &Server, method: &Method) -> usize {
    server.with_state(|state| {
        state
            .calls
            .iter()
            .filter(|call| call.method == method)
            .count()
    })
}

/// The clusters other than `db`.
fn copies(server: &Server) -> Vec<Value> {
    server.with_state(|state| {
        let all = state.objects.iter();
        let copies = all.filter(|(path, _)| **path != format!("{CLUSTERS}/db"));
        copies.map(|(_, copy)| copy.clone()).collect()
    })
}

/// A server with `db`, on which every copy gets these conditions.
fn restoring(conditions: &Value) -> Server {
    let server = Server::with(&[cluster(&json!({}))]);
    let mut status = healthy()["status"].take();
    status["conditions"] = conditions.clone();
    server.with_state(|state| state.on_create = Some(json!({"status": status})));
    server
}

fn ready() -> Value {
    let restored = condition("Restored", "True", "Restored", "restored revision 5");
    json!([restored, condition("Ready", "True", "ClusterIsReady", "")])
}

#[tokio::test]
async fn each_refusal_names_its_cause_and_its_cure() {
    let clusters = [
        cluster(&json!({})),
        cluster(&json!({"metadata": {"name": "site"}, "spec": {"interface": "Zeo"}})),
        cluster(&json!({"metadata": {"name": "bare"}, "spec": {"backup": null}})),
        cluster(&json!({"metadata": {"name": "idle"}, "spec": {"hibernated": true}})),
    ];
    for (line, code, part) in [
        ("db --all --revision 4791", 4, "the last is 4790"),
        ("db --all --before 4791", 4, "the last is 4790"),
        ("db --all --before 0x12", 2, "in decimal"),
        ("db --all --before 1", 2, "above 1"),
        ("site --before 12345678901234567", 2, "hexadecimal"),
        (
            "db --all --time 2026-01-01T11:00:00Z",
            4,
            "from 4711 to 4750",
        ),
        ("db --all --time 2999-01-01T00:00:00Z", 4, "in the future"),
        (
            "bare --all --time 2026-01-01T08:00:00Z",
            4,
            "does not reach back",
        ),
        ("bare --all --revision 5", 4, "has no spec.backup"),
        (
            "db --all --revision 4711 --apply --cluster test/db",
            4,
            "must match",
        ),
        ("idle --all --revision 4711", 4, "no running primary"),
        ("db --revision 4711", 2, "--key, --prefix or --all"),
        ("db --all --tid 0x1", 2, "--tid does not apply"),
        ("site --prefix /a --tid 0x1", 2, "--prefix does not apply"),
        ("db --all --from shop/db", 2, "is the cluster itself"),
        ("db --all --from site", 2, "has another interface"),
        ("db --all --from db9", 3, "not found"),
        ("db --undo /dev/null", 4, "is not a rewind file"),
    ] {
        let error = run(&clusters, line, Nodes::Idle).await.unwrap_err();
        let text = format!("{error} {}", error.hint().unwrap_or_default());
        assert!(
            text.contains(part) && error.exit_code() == code,
            "{line}: {text}"
        );
    }
}

#[test]
fn an_ambiguous_command_line_is_invalid() {
    for line in [
        "db --all",
        "db --prefix= --revision 5",
        r"db --key a\b --revision 5",
        "db --key a --prefix a --revision 5",
        "db --all --revision 0",
        "db --all --revision 5 --from copy",
        "db --all --revision 5 --apply",
        "db --all --revision 5 --cluster shop/db",
        "db --prefix a --undo file",
        "db --missing-only --undo file",
    ] {
        assert!(parse(line).is_err(), "{line}");
    }
}
