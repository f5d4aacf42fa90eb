//! Checks the API calls, output and exit codes of the verbs.

use clap::Parser;
use http::Method;
use serde_json::{Value, json};
use standby_kubectl::cli::Arguments;
use standby_kubectl::error::{Error, Result};
use standby_kubectl::execute;
use standby_kubectl::output::Output;

use crate::fixtures::{blocked, healthy, manual, new, switched_over, switchover_refused};
use crate::server::{CLUSTERS, Server};

/// Runs a command line and returns its output and exit code.
pub async fn run(server: &Server, line: &str) -> Result<(String, u8)> {
    let args = std::iter::once("kubectl-standby").chain(line.split(' '));
    let arguments = Arguments::try_parse_from(args).expect("the command line is valid");
    let mut client = server.client();
    if let Some(namespace) = &arguments.global.namespace {
        client.namespace.clone_from(namespace);
    }
    let mut printed = Vec::new();
    let mut output = Output::to(arguments.global.output, &mut printed);
    let code = execute(&client, arguments.verb, &mut output).await?;
    Ok((String::from_utf8(printed).expect("text"), code))
}

pub async fn error(server: &Server, line: &str) -> Error {
    match run(server, line).await {
        Err(error) => error,
        Ok((printed, code)) => panic!("expected an error, got exit code {code}: {printed}"),
    }
}

async fn json_of(server: &Server, line: &str) -> Value {
    let (printed, code) = run(server, line).await.expect("the command succeeds");
    assert_eq!(code, 0, "{printed}");
    serde_json::from_str(&printed).expect("JSON")
}

fn in_other_namespace() -> Value {
    let mut cluster = healthy();
    cluster["metadata"]["namespace"] = json!("bank");
    cluster
}

#[tokio::test]
async fn the_only_cluster_of_a_namespace_needs_no_name() {
    let server = Server::with(&[healthy(), in_other_namespace()]);
    let status = json_of(&server, "status -o json").await;
    assert_eq!(status["namespace"], "shop");
    assert_eq!(status["kind"], "Status");
    assert_eq!(status["status"]["primary"], "db-2");
}

#[tokio::test]
async fn finished_request_is_not_listed_as_pending() {
    let server = Server::with(&[switched_over()]);
    let status = json_of(&server, "status -o json").await;
    assert_eq!(status["orders"], json!({}));

    let server = Server::with(&[switchover_refused()]);
    let status = json_of(&server, "status -o json").await;
    assert_eq!(
        status["orders"],
        json!({"fence": "db-3", "switchover": "db-3@7"})
    );
}

#[tokio::test]
async fn a_name_may_carry_its_namespace() {
    let server = Server::with(&[healthy(), in_other_namespace()]);
    let why = json_of(&server, "why bank/db -o json").await;
    assert_eq!(why["namespace"], "bank");
}

#[tokio::test]
async fn name_is_required_when_there_are_several_clusters() {
    let server = Server::with(&[healthy(), new()]);
    let error = error(&server, "status").await;
    assert_eq!(error.exit_code(), 3);
    let hint = error.hint().expect("a hint");
    assert!(hint.contains("shop/cache, shop/db"), "{hint}");
}

#[tokio::test]
async fn unknown_name_lists_the_existing_clusters() {
    let server = Server::with(&[healthy(), in_other_namespace()]);
    let error = error(&server, "status dv").await;
    assert_eq!(error.to_string(), "StandbyCluster shop/dv not found");
    let hint = error.hint().expect("a hint");
    assert!(hint.contains("bank/db, shop/db"), "{hint}");
}

#[tokio::test]
async fn a_hint_stays_short_however_many_clusters_there_are() {
    let clusters: Vec<Value> = (0..30)
        .map(|number| {
            let mut cluster = healthy();
            cluster["metadata"]["name"] = json!(format!("db{number:02}"));
            cluster
        })
        .collect();
    let error = error(&Server::with(&clusters), "status nope").await;
    let hint = error.hint().expect("a hint");
    assert!(hint.contains("shop/db09 and 20 more"), "{hint}");
    assert!(!hint.contains("shop/db10"), "{hint}");
}

#[tokio::test]
async fn empty_namespace_lists_clusters_in_other_namespaces() {
    let server = Server::with(&[in_other_namespace()]);
    let error = error(&server, "plan").await;
    assert_eq!(error.exit_code(), 3);
    assert!(error.hint().expect("a hint").contains("bank/db"));
}

#[tokio::test]
async fn missing_crds_are_reported_as_not_installed() {
    let server = Server::default();
    server.with_state(|state| state.crds_missing = true);
    for line in ["status", "status db", "status -A", "pause db"] {
        let error = error(&server, line).await;
        assert_eq!(error.exit_code(), 7, "{line}: {error}");
        assert!(error.hint().expect("a hint").contains("helm install"));
    }
}

#[tokio::test]
async fn forbidden_error_names_the_permission() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.forbidden = vec!["/apis/standby.dev/"]);
    let error = error(&server, "status").await;
    assert_eq!(error.exit_code(), 6);
    let text = error.to_string();
    let expected = "not allowed to list standbyclusters.standby.dev in namespace shop";
    assert!(text.starts_with(expected), "{text}");
    let hint = error.hint().expect("a hint");
    assert!(
        hint.contains("kubectl auth can-i list standbyclusters.standby.dev -n shop"),
        "{hint}"
    );
}

#[tokio::test]
async fn unauthorized_is_distinguished_from_forbidden() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.unauthenticated = true);
    let error = error(&server, "status").await;
    assert!(matches!(error, Error::Unauthorized(_)), "{error}");
    assert_eq!(error.exit_code(), 6);
}

#[tokio::test]
async fn status_works_without_permission_to_list_leases() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.forbidden = vec!["/apis/coordination.k8s.io/"]);
    let status = json_of(&server, "status -o json").await;
    assert_eq!(status["operators"], Value::Null);
}

#[tokio::test]
async fn operator_with_an_expired_lease_is_not_the_leader() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| {
        let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
            "metadata": {"name": "standby-operator", "namespace": "standby-system"},
            "spec": {"holderIdentity": "standby-1", "renewTime": "2020-01-01T00:00:00.000000Z"}});
        let path = "/apis/coordination.k8s.io/v1/namespaces/standby-system/leases/standby-operator";
        state.objects.insert(path.into(), lease);
    });
    let status = json_of(&server, "status -o json").await;
    assert_eq!(status["operators"][0]["holder"], "standby-1");
    assert_eq!(status["operators"][0]["leads"], false);
}

#[tokio::test]
async fn all_namespaces_prints_one_list() {
    let server = Server::with(&[healthy(), in_other_namespace(), new()]);
    for (line, kind) in [
        ("status -A -o json", "StatusList"),
        ("plan -A -o json", "PlanList"),
        ("why -A -o json", "WhyList"),
    ] {
        let list = json_of(&server, line).await;
        assert_eq!(list["kind"], kind);
        assert_eq!(list["items"].as_array().map(Vec::len), Some(3));
    }
}

#[tokio::test]
async fn a_change_is_a_merge_patch_for_the_version_that_was_read() {
    let server = Server::with(&[healthy()]);
    let change = json_of(&server, "switchover db --to db-1 -o json").await;
    assert_eq!(change["changed"], true);
    assert_eq!(change["outcome"], Value::Null);
    let patches = server.patches();
    assert_eq!(patches.len(), 1);
    assert_eq!(patches[0].path, format!("{CLUSTERS}/db"));
    assert_eq!(patches[0].content_type, "application/merge-patch+json");
    assert!(patches[0].query.contains("fieldManager=standby-plugin"));
    assert_eq!(
        patches[0].body,
        json!({"metadata": {"resourceVersion": "41",
            "annotations": {"standby.dev/switchover": "db-1@7"}}})
    );
}

#[tokio::test]
async fn conflicting_patch_is_retried() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.conflicts = 2);
    run(&server, "pause db")
        .await
        .expect("the command succeeds");
    let versions: Vec<Value> = server
        .patches()
        .iter()
        .map(|call| call.body["metadata"]["resourceVersion"].clone())
        .collect();
    assert_eq!(versions, ["41", "42", "43"]);
}

#[tokio::test]
async fn persistent_conflicts_fail_the_command() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.conflicts = usize::MAX);
    let error = error(&server, "pause db").await;
    assert!(matches!(error, Error::Conflict(..)), "{error}");
    assert_eq!(error.exit_code(), 1);
}

#[tokio::test]
async fn a_dry_run_writes_nothing() {
    let server = Server::with(&[manual()]);
    for line in [
        "switchover --to db-1 --dry-run",
        "promote db db-1 --dry-run",
        "fence db-3 --dry-run",
        "pause --dry-run",
        "hibernate --dry-run",
    ] {
        let (printed, code) = run(&server, line).await.expect("the command succeeds");
        assert_eq!(code, 0);
        assert!(printed.contains("dry run"), "{line}: {printed}");
    }
    assert!(server.patches().is_empty());
}

#[tokio::test]
async fn cluster_is_derived_from_node_names() {
    let server = Server::with(&[healthy(), new()]);
    run(&server, "fence db-3")
        .await
        .expect("the command succeeds");
    let patches = server.patches();
    assert_eq!(
        patches[0].body["metadata"]["annotations"],
        json!({"standby.dev/fence": "db-3"})
    );
    run(&server, "unfence --all --cluster db")
        .await
        .expect("the command succeeds");
    let patches = server.patches();
    assert_eq!(
        patches[1].body["metadata"]["annotations"],
        json!({"standby.dev/fence": null})
    );
}

#[tokio::test]
async fn the_cluster_may_precede_nodes_and_all() {
    let mut shard = healthy();
    shard["metadata"]["name"] = json!("shard-1");
    shard["metadata"]["annotations"] = json!({"standby.dev/fence": "shard-1-2"});
    let server = Server::with(&[healthy(), shard, in_other_namespace()]);
    for (line, expected) in [
        ("fence db db-3", "shop/db"),
        ("fence bank/db db-3", "bank/db"),
        ("unfence db-1 db-3", "shop/db"),
        ("unfence db --all", "shop/db"),
        ("unfence shard-1 shard-1-2", "shop/shard-1"),
        ("unfence shard-1-2", "shop/shard-1"),
        ("restart shard-1 --all", "shop/shard-1"),
        ("restart --all bank/db", "bank/db"),
        ("restart --all --cluster db", "shop/db"),
    ] {
        let change = json_of(&server, &format!("{line} --dry-run -o json")).await;
        let [namespace, name] = ["namespace", "name"].map(|key| change[key].as_str().unwrap());
        assert_eq!(format!("{namespace}/{name}"), expected, "{line}");
    }
    for (line, code) in [
        ("restart db", 2),
        ("fence bank/db", 2),
        ("restart db db-1 --all", 2),
        ("restart db-1 --all", 3),
        ("fence db shard-1-2", 3),
    ] {
        assert_eq!(error(&server, line).await.exit_code(), code, "{line}");
    }
    assert!(server.patches().is_empty());
}

#[tokio::test]
async fn restart_names_pods_by_uid() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| {
        for name in ["db-1", "db-2"] {
            let pod = json!({"apiVersion": "v1", "kind": "Pod",
                "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}")}});
            state
                .objects
                .insert(format!("/api/v1/namespaces/shop/pods/{name}"), pod);
        }
    });
    run(&server, "restart --all")
        .await
        .expect("the command succeeds");
    assert_eq!(
        server.patches()[0].body["metadata"]["annotations"],
        json!({"standby.dev/restart": "db-1@uid-db-1,db-2@uid-db-2"})
    );
}

const LOSS: &str = "promote db db-3 --accept-data-loss --cluster shop/db --reason fire";

#[tokio::test]
async fn approval_records_the_authenticated_user() {
    let server = Server::with(&[blocked()]);
    run(&server, &format!("{LOSS} --loses-up-to 120433"))
        .await
        .expect("the command succeeds");
    let annotations = &server.patches()[0].body["metadata"]["annotations"];
    let approval = annotations["standby.dev/accept-data-loss"]
        .as_str()
        .expect("consent");
    let approval: Value = serde_json::from_str(approval).expect("JSON");
    assert_eq!(approval["by"], "ada@example.org");
    assert_eq!(approval["losesUpTo"], 120_433);
}

#[tokio::test]
async fn approval_with_too_low_an_index_writes_nothing() {
    let server = Server::with(&[blocked()]);
    let error = error(&server, &format!("{LOSS} --loses-up-to 5")).await;
    assert_eq!(error.exit_code(), 4);
    assert!(server.patches().is_empty());
}

fn outcome_patch(outcome: &str, reason: &str) -> Value {
    json!({"status": {"orders": [{"order": "switchover", "value": "db-1@7", "outcome": outcome,
        "reason": reason, "time": "2026-11-21T12:00:00Z"}]}})
}

async fn switchover_and_wait(script: &[Value]) -> (Server, Result<(String, u8)>) {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| state.script = script.to_vec().into());
    let result = run(&server, "switchover --to db-1 --wait --timeout 30s").await;
    (server, result)
}

#[tokio::test(start_paused = true)]
async fn wait_succeeds_when_the_request_is_done() {
    let script = [
        json!({}),
        outcome_patch("Accepted", "switching over"),
        outcome_patch("Done", "db-1 is the primary"),
    ];
    let (_, result) = switchover_and_wait(&script).await;
    let (printed, code) = result.expect("the command succeeds");
    assert_eq!(code, 0);
    assert!(
        printed.ends_with("done: db-1 is the primary\n"),
        "{printed}"
    );
}

#[tokio::test(start_paused = true)]
async fn refused_request_is_printed_and_withdrawn() {
    let (server, result) =
        switchover_and_wait(&[outcome_patch("Refused", "db-1 is too far behind")]).await;
    let (printed, code) = result.expect("the wait finishes");
    assert_eq!(code, 4);
    assert!(
        printed.contains("refused: db-1 is too far behind"),
        "{printed}"
    );
    let last = server.patches().pop().expect("the request is withdrawn");
    assert_eq!(
        last.body["metadata"]["annotations"],
        json!({"standby.dev/switchover": null})
    );
}

#[tokio::test(start_paused = true)]
async fn request_of_another_user_is_not_withdrawn() {
    let mut refused = outcome_patch("Refused", "no");
    refused["metadata"] = json!({"annotations": {"standby.dev/switchover": "db-3@8"}});
    let (server, result) = switchover_and_wait(&[refused]).await;
    assert_eq!(result.expect("the wait finishes").1, 4);
    assert_eq!(server.patches().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn void_request_exits_with_4() {
    let (_, result) = switchover_and_wait(&[outcome_patch("Void", "epoch 8 is recorded")]).await;
    assert_eq!(result.expect("the wait finishes").1, 4);
}

#[tokio::test(start_paused = true)]
async fn wait_times_out() {
    let (_, result) = switchover_and_wait(&[]).await;
    let error = result.expect_err("the wait times out");
    assert_eq!(error.exit_code(), 5);
    let text = error.to_string();
    assert!(
        text.contains("did not complete within 30 s: Cluster in healthy state"),
        "{text}"
    );
}

#[tokio::test(start_paused = true)]
async fn identical_earlier_outcome_is_accepted_after_a_delay() {
    let mut cluster = healthy();
    let old = outcome_patch("Refused", "db-1 was unreachable");
    cluster["status"]["orders"] = old["status"]["orders"].clone();
    let server = Server::with(&[cluster]);
    let begin = tokio::time::Instant::now();
    let (_, code) = run(&server, "switchover --to db-1 --wait --timeout 30s")
        .await
        .expect("the wait finishes");
    assert_eq!(code, 4);
    assert!(begin.elapsed().as_millis() >= 5_000);
}

#[tokio::test(start_paused = true)]
async fn json_output_includes_the_outcome() {
    let server = Server::with(&[healthy()]);
    server.with_state(|state| {
        state.script = [outcome_patch("Done", "db-1 is the primary")]
            .to_vec()
            .into();
    });
    let change = json_of(&server, "switchover --to db-1 --wait -o json").await;
    assert_eq!(change["outcome"]["outcome"], "Done");
    assert_eq!(change["outcome"]["reason"], "db-1 is the primary");
}

#[tokio::test(start_paused = true)]
async fn watching_writes_a_document_for_each_change_until_the_cluster_is_deleted() {
    let server = Server::with(&[healthy()]);
    let changed = |version: &str, phase: &str| {
        let mut cluster = healthy();
        cluster["metadata"]["resourceVersion"] = json!(version);
        cluster["status"]["phase"] = json!(phase);
        cluster
    };
    server.with_state(|state| {
        state.events = vec![
            json!({"type": "MODIFIED", "object": changed("42", "Failing over")}),
            json!({"type": "MODIFIED", "object": changed("43", "Healed")}),
            json!({"type": "DELETED", "object": changed("44", "Healed")}),
        ];
    });
    let args = ["kubectl-standby", "status", "--watch", "-o", "json"];
    let arguments = Arguments::parse_from(args);
    let mut printed = Vec::new();
    let mut output = Output::to(arguments.global.output, &mut printed);
    let error = execute(&server.client(), arguments.verb, &mut output)
        .await
        .expect_err("the watch stops when the cluster is deleted");
    assert!(matches!(error, Error::Deleted(_)), "{error}");
    let printed = String::from_utf8(printed).expect("text");
    let phases: Vec<String> = printed
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("one document per line"))
        .map(|document| {
            document["status"]["phase"]
                .as_str()
                .expect("a phase")
                .to_owned()
        })
        .collect();
    assert_eq!(
        phases,
        ["Cluster in healthy state", "Failing over", "Healed"]
    );
}

#[tokio::test]
async fn read_only_verbs_only_send_get_requests() {
    let server = Server::with(&[healthy()]);
    for line in ["status", "plan", "why", "status -A"] {
        run(&server, line).await.expect("the command succeeds");
    }
    let reads =
        server.with_state(|state| state.calls.iter().all(|call| call.method == Method::GET));
    assert!(reads);
}
