//! The checks of `restore --apply`, its outcomes, its repetition, its metadata, and `--scratch`.

use json_patch::merge;
use serde_json::{Value, json};

use crate::backups::{backed_up, condition, manifest, with_secret};
use crate::fixtures::typed;
use crate::server::{CLUSTERS, Server};
use crate::verbs::{error, run};

fn stored(server: &Server, name: &str) -> Option<Value> {
    server.with_state(|state| state.objects.get(&format!("{CLUSTERS}/{name}")).cloned())
}

fn changed(patch: &Value) -> Value {
    let mut cluster = backed_up();
    merge(&mut cluster, patch);
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_time_that_the_backups_lack_is_refused_before_anything_is_created() {
    for (arguments, refusal) in [
        ("--time 2026-11-21T10:00:00Z", None),
        ("--time 2026-11-19T10:00:00Z", None),
        ("--time 2026-11-01T10:00:00Z --cluster-id other", None),
        ("--time 2026-11-01T10:00:00Z", Some("do not have the time")),
        (
            "--time 2026-11-20T01:30:00Z",
            Some("2026-11-18T02:00:00.000Z to"),
        ),
        ("--time 2999-01-01T00:00:00Z", Some("in the future")),
        ("--time 1s", Some("do not have the time")),
    ] {
        let server = with_secret(backed_up());
        let result = run(
            &server,
            &format!("restore new --from db --apply {arguments}"),
        )
        .await;
        let text = result
            .err()
            .map(|error| format!("{error} {:?}", error.hint()));
        assert_eq!(
            stored(&server, "new").is_some(),
            refusal.is_none(),
            "{text:?}"
        );
        let text = text.unwrap_or_default();
        assert!(text.contains(refusal.unwrap_or_default()), "{text}");
    }
}

#[tokio::test]
async fn an_old_time_is_left_to_the_restore_while_the_predecessors_are_unknown() {
    let status = json!({"restoredFrom": "beef", "backup": {"predecessors": null}});
    let server = with_secret(changed(&json!({"status": status})));
    let line = "restore new --from db --apply --time 2026-11-19T10:00:00Z";
    run(&server, line).await.unwrap();
    assert!(stored(&server, "new").is_some());
}

#[tokio::test(start_paused = true)]
async fn a_restore_waits_for_the_archive_and_for_a_cluster_that_is_being_deleted() {
    let server = with_secret(backed_up());
    let path = format!("{CLUSTERS}/new");
    let deleted = json!({"metadata": {"name": "new", "deletionTimestamp": "2026-11-21T12:00:00Z"}});
    server.with_state(|state| state.objects.insert(path.clone(), changed(&deleted)));
    let later = async {
        let pause = || tokio::time::sleep(std::time::Duration::from_secs(30));
        pause().await;
        server.with_state(|state| state.objects.remove(&path));
        pause().await;
        assert_eq!(stored(&server, "new"), None);
        server.with_state(|state| {
            let db = state.objects.get_mut(&format!("{CLUSTERS}/db")).unwrap();
            db["status"]["backup"]["restorable"][0]["until"] = json!("2026-11-21T12:01:00.000000Z");
        });
    };
    let line = "restore new --from db --apply --time 2026-11-21T12:00:00Z";
    let (result, ()) = tokio::join!(Box::pin(run(&server, line)), later);
    assert!(result.unwrap().0.contains("restoring from"));
}

#[tokio::test]
async fn missing_secrets_and_volumes_are_named_unless_they_cannot_be_read() {
    let store = json!({"url": "file:///b", "volume": {"claimName": "backups"},
        "credentialsSecret": null, "encryptionSecret": {"name": "keys"}});
    let auth = json!({"rootPasswordSecret": {"name": "root"}});
    let spec = json!({"backup": {"store": store}, "etcd": {"auth": auth}});
    let server = with_secret(changed(&json!({"spec": spec})));
    let line = "restore new --from db --apply";
    assert_eq!(
        error(&server, line).await.to_string(),
        "refused: namespace shop lacks Secret keys, Secret root, PVC backups"
    );
    assert_eq!(stored(&server, "new"), None);
    server.with_state(|state| state.forbidden.push("/api/v1/"));
    run(&server, line).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_same_restore_resumes_waiting_and_another_is_refused() {
    let server = with_secret(backed_up());
    let line = "restore new --from db --apply --wait --timeout 5s --time 2026-11-21T10:00:00Z";
    assert_eq!(error(&server, line).await.exit_code(), 5);
    let restored = condition("Restored", "True", "Restored", "restored revision 7");
    let conditions = json!([restored, condition("Ready", "True", "ClusterIsReady", "")]);
    server.with_state(|state| {
        let step = json!({"status": {"conditions": conditions}});
        merge(
            state.objects.get_mut(&format!("{CLUSTERS}/new")).unwrap(),
            &step,
        );
    });
    let (printed, code) = run(&server, line).await.unwrap();
    let expected = "was begun at 2026-11-21T12:00:00Z (nothing to change)";
    assert!(
        printed.contains(expected) && printed.ends_with("revision 7\n"),
        "{printed}"
    );
    assert_eq!(code, 0);
    let other = error(&server, &line.replace("T10:", "T11:")).await;
    let hint = other.hint().unwrap();
    assert!(hint.ends_with("--time 2026-11-21T10:00:00Z"), "{hint}");
}

#[tokio::test]
async fn a_finished_restore_of_the_latest_state_does_not_pass_for_a_new_one() {
    let server = with_secret(backed_up());
    let line = "restore new --from db --apply";
    run(&server, line).await.unwrap();
    run(&server, line).await.unwrap();
    server.with_state(|state| {
        let new = state.objects.get_mut(&format!("{CLUSTERS}/new")).unwrap();
        new["status"] = backed_up()["status"].take();
        new["status"]["conditions"] = json!([condition("Ready", "True", "ClusterIsReady", "")]);
    });
    let refusal = error(&server, line).await.to_string();
    assert_eq!(refusal, "refused: shop/new exists already");
}

#[tokio::test]
async fn the_plugin_manages_no_field_of_a_restored_cluster() {
    let server = with_secret(backed_up());
    server.with_state(|state| state.conflicts = 1);
    run(&server, "restore new --from db --apply").await.unwrap();
    let entry = json!({"manager": "standby-plugin", "operation": "Update",
        "fieldsV1": {"f:metadata": {"f:annotations": {"f:standby.dev/requests": {}}}}});
    let metadata = &stored(&server, "new").unwrap()["metadata"];
    assert_eq!(metadata["managedFields"], json!([entry]));
}

#[tokio::test]
async fn labels_and_annotations_are_kept_but_no_request_and_on_a_copy_no_tracking() {
    let labels = json!({"team": "shop", "app.kubernetes.io/instance": "shop-db"});
    let annotations = json!({"note": "x", "argocd.argoproj.io/tracking-id": "shop-db"});
    let mut cluster = changed(&json!({"metadata": {"labels": labels, "annotations": annotations}}));
    cluster["metadata"]["annotations"]["standby.dev/fence"] = json!("db-1");
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, cluster.to_string()).unwrap();
    let server = Server::with(&[]);
    for (name, labels, annotations) in [
        ("db", labels, annotations),
        ("new", json!({"team": "shop"}), json!({"note": "x"})),
    ] {
        let line = format!("restore {name} --from-file {}", file.path().display());
        assert_eq!(
            manifest(&server, &line).await["metadata"],
            json!({"name": name, "namespace": "shop", "labels": labels, "annotations": annotations})
        );
    }
}

#[tokio::test]
async fn a_scratch_copy_is_one_node_that_expires() {
    let spec = json!({
        "instances": 5, "synchronousStandbys": 2, "deletionProtection": true, "relay": {},
        "replicaGroups": [{"name": "far"}], "services": {"readWrite": {"type": "LoadBalancer"}},
        "backup": {"verify": {"storageClassName": "temporary"}},
    });
    let server = with_secret(changed(&json!({"spec": spec})));
    let copy = manifest(&server, "restore look --from db --scratch").await;
    let mut spec = copy["spec"].as_object().unwrap().clone();
    assert_eq!(
        spec.remove("bootstrap").unwrap()["restore"]["revisions"],
        "Keep"
    );
    let storage =
        json!({"size": "10Gi", "deletionPolicy": "Delete", "storageClassName": "temporary"});
    assert_eq!(
        json!(spec),
        json!({"instances": 1, "durability": "Available", "storage": storage})
    );
    let life = typed(&copy)
        .expiry()
        .unwrap()
        .duration_since(jiff::Timestamp::now());
    assert_eq!(life.as_hours(), 23);
}

/// The status of a cluster whose start awaits a choice.
pub fn start_blocked() -> Value {
    let option = |cost, choice: &str| {
        let command = format!("kubectl annotate sbc db standby.dev/start-from={choice}");
        json!({"action": "start", "cost": cost, "command": command})
    };
    json!({
        "conditions": [condition("Stalled", "True", "StartBlocked", "the volumes are behind")],
        "options": [option("the archive", "beef"), option("the volumes: LOSES writes", "volumes")],
    })
}

/// How the options of [`start_blocked`] are printed.
pub const CHOICES: &str = "\
The cluster starts once you choose its data. Options:
  1: the archive
      kubectl annotate sbc db standby.dev/start-from=beef
  2: the volumes: LOSES writes
      kubectl annotate sbc db standby.dev/start-from=volumes
";

#[tokio::test(start_paused = true)]
async fn a_blocked_start_ends_the_wait_with_the_operators_options() {
    let server = with_secret(backed_up());
    server.with_state(|state| state.on_create = Some(json!({"status": start_blocked()})));
    let line = "restore new --from db --apply --wait --timeout 5s";
    let (printed, code) = run(&server, line).await.unwrap();
    let verdict = "refused: the volumes are behind (the cluster was not deleted)";
    assert!(
        printed.ends_with(&format!("{verdict}\n{CHOICES}")),
        "{printed}"
    );
    assert_eq!(code, 4);
    let document = run(&server, &format!("{line} -o json")).await.unwrap().0;
    let document: Value = serde_json::from_str(&document).unwrap();
    assert_eq!(document["outcome"]["options"], start_blocked()["options"]);
    let (status, _) = run(&server, "status new").await.unwrap();
    assert!(status.contains(CHOICES), "{status}");
}

#[tokio::test(start_paused = true)]
async fn adopted_volumes_satisfy_only_a_request_for_the_newest_data_of_the_same_name() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, backed_up().to_string()).unwrap();
    let adopted = condition("Restored", "False", "NotRestored", "it adopted volumes");
    let ready = json!([adopted, condition("Ready", "True", "ClusterIsReady", "")]);
    let restore = async |arguments: &str, patch: Value| {
        let server = with_secret(changed(&json!({"metadata": {"name": "other"}})));
        server.with_state(|state| state.on_create = Some(patch));
        let flags = format!("--from-file {} --apply --wait", file.path().display());
        run(
            &server,
            &format!("restore {arguments} {flags} --timeout 5s"),
        )
        .await
    };
    let started = json!({"status": {"conditions": ready}});
    let (printed, code) = restore("db", started.clone()).await.unwrap();
    assert!(
        code == 0 && printed.contains("done: the retained volumes had every write"),
        "{printed}"
    );
    let starting = restore("db", json!({"status": {"conditions": [adopted]}})).await;
    assert_eq!(starting.unwrap_err().exit_code(), 5);

    let mut chosen = started.clone();
    chosen["metadata"]["annotations"]["standby.dev/start-from"] = json!("volumes");
    for (arguments, patch) in [
        ("new", &started),
        ("db --from bank/db", &started),
        ("db --revision 7", &started),
        ("db --cluster-id beef", &started),
        ("db --history 0", &started),
        ("db", &chosen),
    ] {
        let (printed, code) = restore(arguments, patch.clone()).await.unwrap();
        assert!(
            code == 4 && printed.contains("refused: it adopted volumes"),
            "{arguments}: {printed}"
        );
    }
}

#[tokio::test]
async fn a_successor_names_its_sources_id_only_with_a_target() {
    let server = with_secret(backed_up());
    for (arguments, id) in [
        ("db --from db", None),
        ("db --from db --revision 7", Some("c0ffee")),
        ("db --from db --history 0", Some("c0ffee")),
        ("new --from db", Some("c0ffee")),
    ] {
        let printed = manifest(&server, &format!("restore {arguments}")).await;
        let restore = &printed["spec"]["bootstrap"]["restore"];
        assert_eq!(restore["clusterId"].as_str(), id, "{arguments}");
    }
}

#[tokio::test]
async fn only_an_applied_restore_is_a_request_and_none_is_inherited() {
    let old = json!({"standby.dev/restore-request": "old", "standby.dev/start-from": "volumes"});
    let server = with_secret(changed(&json!({"metadata": {"annotations": old}})));
    let printed = manifest(&server, "restore new --from db").await;
    assert_eq!(printed["metadata"].get("annotations"), None);
    let began = jiff::Timestamp::now();
    run(&server, "restore new --from db --apply").await.unwrap();
    let annotations = &stored(&server, "new").unwrap()["metadata"]["annotations"];
    let request = annotations["standby.dev/restore-request"].as_str().unwrap();
    assert!(request.parse::<jiff::Timestamp>().unwrap() >= began);
    assert_eq!(annotations.get("standby.dev/start-from"), None);
}

#[tokio::test]
async fn a_scratch_copy_cannot_take_the_name_of_its_source() {
    let error = error(&with_secret(backed_up()), "restore db --from db --scratch").await;
    assert!(error.to_string().contains("needs another name"), "{error}");
}
