//! The plugin leaves the fields that it writes to a server-side apply.

use serde_json::{Value, json};

use crate::fixtures::healthy;
use crate::server::{CLUSTERS, Server};
use crate::verbs::run;

fn entry(manager: &str, operation: &str, fields: &Value) -> Value {
    json!({"manager": manager, "operation": operation, "apiVersion": "standby.dev/v1alpha1",
        "fieldsType": "FieldsV1", "fieldsV1": fields})
}

fn git() -> Value {
    entry("flux", "Apply", &json!({"f:spec": {"f:storage": {}}}))
}

fn claim() -> Value {
    let fields = json!({"f:spec": {"f:hibernated": {}},
        "f:metadata": {"f:annotations": {".": {}, "f:standby.dev/paused": {}}}});
    entry("standby-plugin", "Update", &fields)
}

fn disowned() -> Value {
    let fields = json!({"f:metadata": {"f:annotations": {"f:standby.dev/requests": {}}}});
    json!([git(), entry("standby-plugin", "Update", &fields)])
}

fn with_managers(managers: Value) -> Server {
    let mut cluster = healthy();
    cluster["metadata"]["managedFields"] = managers;
    Server::with(&[cluster])
}

fn managers(server: &Server) -> Value {
    let path = format!("{CLUSTERS}/db");
    server.with_state(|state| state.objects[&path]["metadata"]["managedFields"].clone())
}

#[tokio::test]
async fn no_verb_keeps_a_field_and_other_managers_are_unchanged() {
    let server = with_managers(json!([git()]));
    let path = format!("{CLUSTERS}/db");
    for line in [
        "switchover db",
        "fence db db-3",
        "scrub db",
        "pause db",
        "resume db",
        "hibernate db",
        "wake db",
    ] {
        // The API server adds this entry with the verb's patch.
        server.with_state(|state| {
            let cluster = state.objects.get_mut(&path).unwrap();
            cluster["metadata"]["managedFields"] = json!([git(), claim()]);
        });
        let (printed, code) = run(&server, line).await.unwrap();
        assert_eq!((managers(&server), code), (disowned(), 0), "{line}");
        assert!(!printed.contains("flux"), "{printed}");
        let last = server.patches().pop().unwrap().body;
        assert!(last["metadata"]["resourceVersion"].is_string() && last.get("spec").is_none());
    }
}

#[tokio::test]
async fn a_second_run_finishes_what_a_stopped_one_left() {
    let server = with_managers(json!([git(), claim()]));
    run(&server, "wake db --dry-run").await.unwrap();
    assert!(server.patches().is_empty());
    server.with_state(|state| state.conflicts = 2);
    run(&server, "wake db").await.unwrap();
    assert_eq!(managers(&server), disowned());
    run(&server, "wake db").await.unwrap();
    assert_eq!(server.patches().len(), 3);
}

#[tokio::test]
async fn the_entry_of_an_earlier_plugin_is_taken_over() {
    let earlier = entry("kubectl-standby", "Update", &claim()["fieldsV1"]);
    for before in [json!([git(), earlier]), json!([git(), earlier, claim()])] {
        let mut cluster = healthy();
        cluster["metadata"]["annotations"] = json!({"standby.dev/paused": "true"});
        cluster["metadata"]["managedFields"] = before;
        let server = Server::with(&[cluster]);
        assert_eq!(run(&server, "resume db").await.unwrap().1, 0);
        let removal = &server.patches()[0].body["metadata"]["annotations"];
        assert_eq!(*removal, json!({"standby.dev/paused": null}));
        assert_eq!(managers(&server), disowned());
    }
}

#[tokio::test]
async fn a_failure_to_give_up_the_fields_does_not_fail_the_verb() {
    let server = with_managers(json!([git(), claim()]));
    server.with_state(|state| state.conflicts = usize::MAX);
    assert_eq!(run(&server, "wake db").await.unwrap().1, 0);
}

#[tokio::test]
async fn a_change_that_the_manifest_will_undo_says_so() {
    let fields = &claim()["fieldsV1"];
    for (verb, field) in [
        ("hibernate", "spec.hibernated"),
        ("pause", "metadata.annotations.standby.dev/paused"),
    ] {
        let server = with_managers(json!([entry("flux", "Apply", fields)]));
        let (printed, _) = run(&server, verb).await.unwrap();
        assert!(
            printed.contains(&format!("flux applies sets {field}")),
            "{printed}"
        );
        let server = with_managers(json!([entry("kubectl-edit", "Update", fields)]));
        let (printed, _) = run(&server, verb).await.unwrap();
        assert!(!printed.contains("undoes"), "{printed}");
    }
}
