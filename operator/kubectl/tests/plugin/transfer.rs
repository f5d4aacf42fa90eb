//! Checks `import` and `export` with a script in place of kubectl. The transfers themselves are
//! tested against a node in `standby-node`.

use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use clap::Parser;
use serde_json::{Value, json};
use standby_kubectl::cli::Arguments;
use standby_kubectl::client::forward::Kubectl;
use standby_kubectl::error::Result;
use standby_kubectl::execute;
use standby_kubectl::output::Output;
use standby_zeo_protocol::{Decoder, Encoding, Message, Tid, frame};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::fixtures::healthy;
use crate::server::Server;

fn zeo(tls: &str) -> Value {
    let mut cluster = healthy();
    cluster["spec"]["interface"] = json!("Zeo");
    cluster["spec"]["zeo"] = json!({"storageName": "main"});
    cluster["spec"]["tls"] = json!({"client": tls});
    cluster
}

/// Runs a verb on `file`. kubectl is the shell script `kubectl`, which gets kubectl's arguments.
async fn run(server: &Server, verb: &str, file: &Path, kubectl: &str) -> Result<Value> {
    let file = file.to_str().expect("text");
    let line = ["kubectl-standby", "--context", "a b", "-o", "json"];
    let line = line.into_iter().chain(verb.split(' ')).chain(["db", file]);
    let arguments = Arguments::try_parse_from(line).expect("the command line is valid");
    let mut client = server.client();
    client.kubectl = Kubectl::new(&arguments.global);
    client.kubectl.program = "sh".into();
    client
        .kubectl
        .flags
        .splice(..0, ["-c", kubectl, "kubectl"].map(Into::into));
    let mut printed = Vec::new();
    execute(
        &client,
        arguments.verb,
        &mut Output::to(arguments.global.output, &mut printed),
    )
    .await?;
    Ok(serde_json::from_slice(&printed).expect("JSON"))
}

/// More calls than an import of an empty file makes before it follows the file.
const CALLS_MAX: usize = 8;

/// Answers up to [`CALLS_MAX`] requests of one client with `last`, and returns the calls.
async fn serve_last_transaction(listener: &TcpListener, last: Tid) -> Vec<String> {
    let (mut stream, _) = listener.accept().await.expect("a client");
    let mut input = BytesMut::new();
    let mut output = BytesMut::new();
    let mut calls = Vec::new();
    frame::write(&mut output, b"Z5");
    loop {
        stream
            .write_all_buf(&mut output)
            .await
            .expect("the client reads");
        if stream
            .read_buf(&mut input)
            .await
            .expect("the client writes")
            == 0
            || calls.len() >= CALLS_MAX
        {
            return calls;
        }
        while let Some(frame) = frame::split(&mut input, 1000).expect("a short message") {
            if let Ok(Message::Call(call)) = Decoder::new(Encoding::Pickle).decode(&frame) {
                Encoding::Pickle.reply(&mut output, &call.id, last);
                calls.push(standby_zeo_protocol::Value::Tuple(call.args).to_string());
            }
        }
    }
}

#[tokio::test]
async fn an_import_reaches_the_primary_through_kubectl() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("Data.fs");
    std::fs::write(&file, "FS30").unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kubectl = format!(
        r#"[ "$2" = "a b" ] && shift 2 &&
           [ "$*" = "port-forward --address=127.0.0.1 --namespace shop pod/db-2 :8100" ] &&
           echo "Forwarding from {} -> 8100" && exec sleep 60"#,
        listener.local_addr().unwrap()
    );
    let server = Server::with(&[zeo("Disabled")]);
    let import = || run(&server, "import", &file, &kubectl);

    let (document, calls) = tokio::join!(import(), serve_last_transaction(&listener, Tid::ZERO));
    let document = document.unwrap();
    assert_eq!(calls[0], "('main', False)");
    assert_eq!(
        (&document["kind"], &document["transactions"]),
        (&json!("Import"), &json!(0))
    );

    let (refused, _) = tokio::join!(import(), serve_last_transaction(&listener, Tid(7)));
    assert_eq!(refused.unwrap_err().exit_code(), 4);
}

#[tokio::test]
async fn an_import_that_follows_reconnects_to_the_new_primary() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("Data.fs");
    std::fs::write(&file, "FS30").unwrap();
    let old = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let new = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let kubectl = format!(
        r#"case "$*" in *pod/db-2*) to={};; *pod/db-1*) to={};; esac
           echo "Forwarding from $to -> 8100" && exec sleep 60"#,
        old.local_addr().unwrap(),
        new.local_addr().unwrap()
    );
    let server = Server::with(&[zeo("Disabled")]);
    let failover = async {
        serve_last_transaction(&old, Tid::ZERO).await;
        server.with_state(|state| {
            let cluster = state.objects.values_mut().next().unwrap();
            cluster["status"]["primary"] = json!("db-1");
        });
        // The import must check the history of the new primary.
        serve_last_transaction(&new, Tid(7)).await
    };
    let import = run(&server, "import --follow", &file, &kubectl);
    let both = async { tokio::join!(import, failover) };
    let (refused, calls) = tokio::time::timeout(Duration::from_mins(1), both)
        .await
        .unwrap();
    assert_eq!(calls[0], "('main', False)");
    let error = refused.unwrap_err().to_string();
    assert!(error.contains("has another history"), "{error}");
}

#[tokio::test]
async fn a_failed_export_names_the_cause_and_leaves_no_file() {
    let directory = tempfile::tempdir().unwrap();
    let mut hibernated = zeo("Disabled");
    hibernated["spec"]["hibernated"] = json!(true);
    let forbidden = "echo 'pods \"db-2\" is forbidden' >&2";
    for (cluster, kubectl, code, cause) in [
        (healthy(), "", 4, "shop/db does not have interface: Zeo"),
        (hibernated, "", 4, "shop/db has no running primary"),
        (zeo("Mutual"), "", 1, "get secrets in shop"),
        (
            zeo("Disabled"),
            forbidden,
            6,
            "not allowed to create pods/portforward",
        ),
        (
            zeo("Disabled"),
            "echo 'pod is not running' >&2",
            1,
            "shop/db-2: pod is not running",
        ),
    ] {
        let file = directory.path().join("Data.fs");
        let error = run(&Server::with(&[cluster]), "export", &file, kubectl)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(error.exit_code(), code, "{error}");
        assert_eq!(directory.path().read_dir().unwrap().count(), 0);
    }
}

#[tokio::test]
async fn a_replica_cluster_is_exported_from_its_longest_log() {
    let node = |name: &str, applied: u8, reachable: bool| {
        json!({"name": name, "reachable": reachable, "serving": false, "appliedIndex": applied,
            "reason": "diverged"})
    };
    let nodes = [
        node("db-1", 8, true),
        node("db-2", 9, true),
        node("db-3", 10, false),
    ];
    let mut cluster = zeo("Disabled");
    cluster["status"] = json!({"site": {"role": "Superseded", "clusterId": "c", "nodes": nodes}});
    let server = Server::with(&[cluster]);
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("Data.fs");
    for (verb, expected) in [
        ("export", "pod/db-2 :8101"),
        ("import", "has no running primary"),
    ] {
        let error = run(&server, verb, &file, r#"echo "$*" >&2"#)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}
