//! `backups --unowned` and `--delete`, with a script in place of `kubectl exec`, or a scripted pod.

use clap::Parser;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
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
    let undecided = json!({"epoch": null, "backup": null});
    for status in [
        restore("Restoring"),
        restore("AccessDenied"),
        successor,
        undecided,
    ] {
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

/// A namespace whose last cluster is gone, and the file with that cluster's manifest.
struct Teardown {
    server: Server,
    file: tempfile::NamedTempFile,
}

impl Teardown {
    fn new(spec: &Value) -> Self {
        let mut cluster = backed_up();
        json_patch::merge(&mut cluster["spec"], spec);
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, cluster.to_string()).expect("it is writable");
        let server = server();
        server.with_state(|state| {
            state.objects.remove(&format!("{CLUSTERS}/db"));
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s3"}});
            state
                .objects
                .insert("/api/v1/namespaces/shop/secrets/s3".into(), secret);
        });
        let teardown = Self { server, file };
        let listed = json!([{"name": "db", "clusterId": "c0ffee", "bytes": 2_048}]);
        teardown.pods_are(
            &json!({"terminated": {"exitCode": 0}}),
            &format!("a warning\n{listed}\n"),
        );
        teardown
    }

    fn pods_are(&self, container: &Value, log: &str) {
        let status = json!({"containerStatuses": [{"name": "backup", "state": container}]});
        self.server.with_state(|state| {
            state.on_create = Some(json!({"status": status}));
            state.log = Some(log.to_owned());
        });
    }

    /// Returns the output and the objects that were created, all of which must be gone again.
    async fn run(&self, flags: &str) -> (Result<String>, Vec<Value>) {
        let before = self.server.with_state(|state| {
            state.calls.clear();
            state.objects.clone()
        });
        let line = format!("backups --from-file {} {flags}", self.file.path().display());
        let result = crate::verbs::run(&self.server, &line).await;
        self.server.with_state(|state| {
            assert_eq!(state.objects, before);
            let posts = state
                .calls
                .iter()
                .filter(|call| call.method == Method::POST);
            (
                result.map(|(text, _)| text),
                posts.map(|call| call.body.clone()).collect(),
            )
        })
    }
}

#[tokio::test]
async fn the_last_clusters_archive_is_deleted_in_a_temporary_pod() {
    let store =
        json!({"url": "s3://backups/a$b/", "region": "eu", "encryptionSecret": {"name": "gone"}});
    let teardown = Teardown::new(&json!({"backup": {"store": store}}));
    teardown
        .server
        .with_state(|state| state.crds_missing = true);
    let (printed, created) = teardown.run("--unowned --image node:1").await;
    let printed = printed.unwrap();
    assert!(printed.contains("db/c0ffee "), "{printed}");
    assert!(
        printed.ends_with("' --image='node:1' --delete NAME/ID --cluster shop/db\n"),
        "{printed}"
    );
    let pod: Pod = serde_json::from_value(created[0].clone()).unwrap();
    let container = &pod.spec.unwrap().containers[0];
    assert_eq!(
        container.args.as_ref().unwrap().join(" "),
        "archives --url=s3://backups/a$$b/shop --region=eu --credentials-dir=/mnt/credentials"
    );
    assert_eq!(
        container.security_context.as_ref().unwrap().run_as_non_root,
        Some(true)
    );

    let (printed, created) = teardown
        .run("--delete db/c0ffee --cluster shop/db --image node:1")
        .await;
    assert!(printed.unwrap().starts_with("Deleted db/c0ffee."));
    assert!(created[0].to_string().contains("\"--delete=db/c0ffee\""));
}

#[tokio::test]
async fn a_teardown_has_the_same_guards_and_creates_nothing_before_them() {
    let teardown = Teardown::new(&json!({}));
    let assert_refused = async |flags: &str, cause: &str| {
        let (result, created) = teardown.run(flags).await;
        let error = result.unwrap_err().to_string();
        assert!(error.contains(cause) && created.is_empty(), "{error}");
    };
    assert_refused("--unowned", "--image").await;
    assert_refused("--delete kept/k --cluster shop/db --image i", "belongs to").await;
    assert_refused(
        "--delete db/c0ffee --cluster test/db --image i",
        "must match",
    )
    .await;
    teardown.server.with_state(|state| {
        state.objects.retain(|path, _| !path.contains("/secrets/"));
        state.objects.insert(format!("{CLUSTERS}/db"), backed_up());
    });
    assert_refused(
        "--delete db/c0ffee --cluster shop/db --image i",
        "belongs to",
    )
    .await;
    assert_refused("--unowned --image i", "lacks Secret s3").await;
}

#[tokio::test(start_paused = true)]
async fn a_temporary_pod_that_fails_or_never_starts_names_its_cause() {
    let teardown = Teardown::new(&json!({"image": "node:1"}));
    for (state, cause) in [
        (
            json!({"terminated": {"exitCode": 1}}),
            "exit code 1: may still run",
        ),
        (
            json!({"waiting": {"message": "no such image"}}),
            "within 300s: no such image",
        ),
    ] {
        teardown.pods_are(&state, "error: may still run\n");
        let error = teardown.run("--unowned").await.0.unwrap_err().to_string();
        assert!(error.ends_with(cause), "{error}");
    }
}

#[tokio::test]
async fn a_temporary_pod_gets_the_identity_and_the_egress_of_the_archiver() {
    let identity =
        json!({"serviceAccountAnnotations": {"role": "backups"}, "podLabels": {"use": "true"}});
    let env = json!([{"name": "HTTPS_PROXY", "value": "proxy"}]);
    let teardown = Teardown::new(&json!({
        "image": "node:1",
        "backup": {"store": {"credentialsSecret": null, "workloadIdentity": identity}},
        "networkPolicy": {"egress": true},
        "placement": {"tolerations": [{"key": "a"}]},
        "podTemplate": {"spec": {"tolerations": [{"key": "b"}], "containers": [{"name": "node", "env": env}]}},
    }));
    let (result, created) = teardown.run("--unowned").await;
    result.unwrap();
    let [account, policy, pod] = &created[..] else {
        panic!("{created:?}");
    };
    assert_eq!(account["metadata"]["annotations"]["role"], "backups");
    assert_eq!(account["metadata"]["name"], "db-backup");
    assert_eq!(pod["spec"]["serviceAccountName"], "db-backup");
    assert_eq!(
        pod["spec"]["tolerations"],
        json!([{"key": "a"}, {"key": "b"}])
    );
    assert_eq!(pod["spec"]["containers"][0]["env"], env);
    let labels = &pod["metadata"]["labels"];
    assert_eq!(labels["use"], "true");
    let selector = json!({"standby.dev/archives": labels["standby.dev/archives"]});
    assert_eq!(policy["spec"]["podSelector"]["matchLabels"], selector);

    // An account that exists is used, and stays.
    let path = "/api/v1/namespaces/shop/serviceaccounts/db-backup";
    (teardown.server).with_state(|state| state.objects.insert(path.into(), json!({})));
    teardown.run("--unowned").await.0.unwrap();
}
