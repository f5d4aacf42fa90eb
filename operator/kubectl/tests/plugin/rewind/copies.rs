//! Rewinds from a scratch copy, and from one that the user names.

use super::*;
use crate::fixtures::typed;
use crate::restore::{CHOICES, start_blocked};

#[tokio::test]
async fn the_preview_and_the_apply_share_a_scratch_copy_which_is_then_deleted() {
    let server = restoring(&ready());
    let rewind = async |line: &str| {
        let line = format!("shop/db --prefix /shop/ -q {line}");
        run_on(&server, &line, Nodes::Idle).await.unwrap().0
    };
    rewind("--revision 5").await;
    let time = "--time 2026-01-01T08:00:00Z";
    let text = rewind(time).await;
    assert!(text.contains("Target   shop/db-rewind-"), "{text}");
    assert!(text.contains("writes of the 100ms before"), "{text}");
    // The copy of the first preview has made way.
    let [copy] = &copies(&server)[..] else {
        panic!("{:?}", copies(&server));
    };
    let target = &copy["spec"]["bootstrap"]["restore"]["target"];
    assert_eq!(*target, json!({"time": "2026-01-01T08:00:00Z"}));
    let expiry = typed(copy).expiry().expect("a scratch copy");
    assert!(expiry.duration_since(jiff::Timestamp::now()).as_mins() <= 60);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("saved");
    rewind(&format!(
        "{time} --apply --cluster shop/db -f {}",
        file.display()
    ))
    .await;
    assert_eq!(calls(&server, &Method::POST), 2);
    assert_eq!(copies(&server), [Value::Null; 0]);
}

#[tokio::test]
async fn a_copy_whose_restore_fails_or_takes_too_long_is_deleted() {
    let failed = condition("Stalled", "True", "RestoreFailed", "WrongKey: no key k1");
    for (conditions, cause) in [(json!([failed]), "no key k1"), (json!([]), "within 1 s")] {
        let server = restoring(&conditions);
        let line = "db --all --revision 5 -q --timeout 1s";
        let error = run_on(&server, line, Nodes::Idle).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(calls(&server, &Method::POST), 1);
        assert_eq!(copies(&server), [Value::Null; 0]);
    }
}

#[tokio::test]
async fn a_copy_that_was_not_restored_is_never_read() {
    for (reason, cause) in [
        ("NotRestored", "cannot be restored"),
        ("NoArchive", "within 1 s"),
    ] {
        let mut conditions = ready();
        conditions[0] = condition("Restored", "False", reason, "");
        let line = "db --all --revision 5 -q --timeout 1s";
        let result = run_on(&restoring(&conditions), line, Nodes::Idle).await;
        let error = result.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn a_copy_whose_start_is_blocked_stays_for_the_operators_options() {
    let server = Server::with(&[cluster(&json!({}))]);
    server.with_state(|state| state.on_create = Some(json!({"status": start_blocked()})));
    let line = "db --all --revision 5 -q --timeout 1s";
    let error = run_on(&server, line, Nodes::Idle).await.unwrap_err();
    assert!(
        error.to_string().ends_with("the volumes are behind"),
        "{error}"
    );
    assert!(error.hint().unwrap().starts_with(CHOICES));
    assert_eq!((error.exit_code(), copies(&server).len()), (4, 1));
}

#[tokio::test]
async fn a_copy_that_another_rewind_uses_stays() {
    let server = restoring(&ready());
    let rewind = async |line| run_on(&server, line, Nodes::Idle).await.unwrap();
    rewind("db --all -q --revision 5").await;
    server.with_state(|state| {
        for cluster in state.objects.values_mut() {
            let in_use = json!({"metadata": {"labels": {"standby.dev/previewed-for": null}}});
            merge(cluster, &in_use);
        }
    });
    rewind("db --all -q --revision 6").await;
    assert_eq!(copies(&server).len(), 2);
}

/// A cluster whose `spec.bootstrap` asks for a restore.
fn copy(name: &str, conditions: &Value) -> Value {
    let bootstrap = json!({"restore": {"store": {"url": "s3://backups/standby"}}});
    let status = json!({"conditions": conditions});
    cluster(
        &json!({"metadata": {"name": name}, "spec": {"bootstrap": bootstrap}, "status": status}),
    )
}

fn restored(status: &str, reason: &str) -> Value {
    json!([{"type": "Restored", "status": status, "reason": reason, "message": "why",
        "lastTransitionTime": "2026-11-21T09:00:00Z"}])
}

#[tokio::test]
async fn only_a_copy_that_its_restore_filled_or_that_asked_for_none_is_a_source() {
    let live = json!({"conditions": restored("False", "NoArchive")});
    let clusters = [
        cluster(&json!({})),
        cluster(&json!({"metadata": {"name": "live"}, "status": live})),
        copy("filled", &restored("True", "Restored")),
        copy("adopted", &restored("False", "NotRestored")),
        copy("new", &json!([])),
    ];
    for (name, refusal) in [
        ("live", None),
        ("filled", None),
        ("adopted", Some("is not restored: NotRestored: why")),
        ("new", Some("has not been reported")),
    ] {
        let arguments = format!("db --all --from {name}");
        match (run(&clusters, &arguments, Nodes::Idle).await, refusal) {
            (Ok(_), None) => {}
            (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{error}"),
            (result, _) => panic!("{name}: {result:?}"),
        }
    }
}
