//! `backups --unowned` and `--delete`, with a script in place of `kubectl exec`.

use clap::Parser;
use serde_json::json;
use standby_kubectl::cli::Arguments;
use standby_kubectl::error::Result;
use standby_kubectl::execute;
use standby_kubectl::output::Output;

use crate::backups::{backed_up, condition};
use crate::server::{CLUSTERS, Server};

/// The cluster `db` with its archiver, and a PVC that a deleted cluster has retained.
fn server() -> Server {
    let server = Server::with(&[backed_up()]);
    let args = [
        "archive",
        "--url=s3://backups/a$$b/shop/db",
        "--workload-identity",
        "--cluster-id=c0ffee",
        "--region=eu",
    ];
    let pod = json!({"spec": {"containers": [{"name": "backup", "args": args}]}});
    let pvc =
        json!({"metadata": {"name": "kept-1", "annotations": {"standby.dev/cluster-id": "k"}}});
    server.with_state(|state| {
        for (path, object) in [
            ("pods/db-backup", pod),
            ("persistentvolumeclaims/kept-1", pvc),
        ] {
            let path = format!("/api/v1/namespaces/shop/{path}");
            state.objects.insert(path, object);
        }
    });
    server
}

/// Returns the output, and kubectl's command lines.
async fn run(server: &Server, line: &str) -> (Result<String>, String) {
    let archive = |name, id| json!({"name": name, "clusterId": id, "bytes": 2_048});
    let listed = json!([
        archive("db", "c0ffee"),
        archive("kept", "k"),
        archive("old", "beef")
    ]);
    let log = tempfile::NamedTempFile::new().expect("a file");
    let script = format!(
        r#"echo "$*" >> {}
        case "$*" in *=old/live) echo "error: may still run" >&2; exit 1;; esac
        echo '{listed}'"#,
        log.path().display()
    );
    let mut client = server.client();
    client.kubectl.program = "sh".into();
    client.kubectl.flags = ["-c", &script, "kubectl"].map(Into::into).into();
    let words = ["kubectl-standby", "backups", "db"].into_iter();
    let arguments = Arguments::parse_from(words.chain(line.split(' ')));
    let mut printed = Vec::new();
    let mut output = Output::to(arguments.global.output, &mut printed);
    let result = execute(&client, arguments.verb, &mut output).await;
    let printed = result.map(|_| String::from_utf8(printed).expect("text"));
    (printed, std::fs::read_to_string(log).expect("the log"))
}

#[tokio::test]
async fn only_archives_without_a_cluster_or_its_pvcs_are_listed() {
    let (printed, calls) = run(&server(), "--unowned").await;
    let printed = printed.unwrap();
    let rows: Vec<_> = printed
        .lines()
        .filter(|row| row.ends_with("2.0KiB"))
        .collect();
    assert!(
        rows.len() == 1 && rows[0].starts_with("old/beef "),
        "{printed}"
    );
    assert_eq!(
        calls,
        "exec --namespace shop --container backup pod/db-backup -- /standby-node archives \
         --url=s3://backups/a$b/shop --workload-identity --region=eu\n"
    );
}

#[tokio::test]
async fn an_archive_is_deleted_only_if_nothing_may_use_it() {
    let server = server();
    let assert_refused = async |line: &str, cause: &str| {
        let (result, calls) = run(&server, line).await;
        let error = result.unwrap_err().to_string();
        assert!(
            error.contains(cause) && calls.is_empty(),
            "{error}; {calls}"
        );
    };
    assert_refused("--delete db/c0ffee --cluster shop/db", "belongs to").await;
    assert_refused("--delete kept/k --cluster shop/db", "belongs to").await;
    assert_refused("--delete old/beef --cluster test/db", "must match").await;

    let (running, _) = run(&server, "--delete old/live --cluster shop/db").await;
    let error = running.unwrap_err().to_string();
    assert_eq!(error, "pod shop/db-backup: may still run");
    let line = "--delete old/beef --cluster shop/db";
    let (printed, calls) = run(&server, line).await;
    assert!(printed.unwrap().starts_with("Deleted old/beef."));
    assert!(calls.contains(" --delete=old/beef\n"), "{calls}");

    let restore = |reason| json!({"conditions": [condition("Restored", "False", reason, "")]});
    let successor = json!({"restoredFrom": "beef", "backup": {"bases": []}});
    for status in [restore("Restoring"), restore("AccessDenied"), successor] {
        let mut copy = backed_up();
        json_patch::merge(&mut copy["status"], &status);
        server.with_state(|state| state.objects.insert(format!("{CLUSTERS}/copy"), copy));
        assert_refused(line, "may still need").await;
    }
}

#[test]
fn a_deletion_needs_one_archive_and_the_confirmation() {
    for line in [
        "a/b",
        "a/ --cluster s/d",
        "../b --cluster s/d",
        "a/b/c --cluster s/d",
    ] {
        let words = ["kubectl-standby", "backups", "--delete"].into_iter();
        let parsed = Arguments::try_parse_from(words.chain(line.split(' ')));
        assert!(parsed.is_err(), "{line}");
    }
}
