use std::sync::Arc;

use jiff::Timestamp;
use standby_operator_core::spec::users::Users;

use super::*;
use crate::test_support::{cluster, labeled, names_in, storing_context};

fn with_users(names: &[&str]) -> ValidatedCluster {
    let secrets = names.iter().map(|&user| UserSecret {
        user: user.into(),
        name: UserSecret::default_name("db", user),
        ..UserSecret::default()
    });
    let users = Users {
        secrets: secrets.collect(),
        ..Users::default()
    };
    ValidatedCluster {
        users: Some(Arc::new(users)),
        declarations: Some(Arc::default()),
        ..cluster()
    }
}

async fn run(context: &Context, cluster: &ValidatedCluster, work: &UsersWork) -> UsersDone {
    let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
    let mut outcome = ApplyOutcome::default();
    Box::pin(ensure(context, cluster, &ca, work, true, &mut outcome)).await;
    assert!(outcome.failed.is_none(), "{outcome:?}");
    outcome.users.expect("the ledger is read")
}

async fn first_ledger(context: &Context, cluster: &ValidatedCluster) -> Ledger {
    let ca = Authority::new("db", "shop", Timestamp::now()).expect("a CA");
    let (_, stored) = read(context, cluster, &ca).await.expect("no error");
    stored.ledger
}

#[tokio::test]
async fn the_secrets_of_removed_users_are_deleted_but_no_foreign_one() {
    let mut operator = labeled("db");
    operator["metadata"]["name"] = json!("db-operator-tls");
    operator["metadata"]["annotations"] = json!({names::ANNOTATION_USERS: "gone,kept,taken"});
    let (context, store) = storing_context(&[
        ("secrets/db-ca", labeled("a user's own")),
        ("secrets/db-operator-tls", operator),
        ("secrets/db-user-gone", labeled("db")),
        ("secrets/db-user-kept", labeled("db")),
        ("secrets/db-user-taken", labeled("other")),
    ]);
    let cluster = with_users(&["kept"]);
    let mut work = UsersWork::default();
    let ledger = work.ledger.insert(first_ledger(&context, &cluster).await);
    ledger.credentials.valid.retain(|user, _| user == "kept");
    let done = run(&context, &cluster, &work).await;
    assert_eq!(done.secrets["db-user-kept"], Credential::default());
    let left = ["secrets/db-user-kept", "secrets/db-user-taken"];
    assert_eq!(names_in(&store)[2..], left);
    let store = store.lock();
    assert_eq!(store["secrets/db-ca"], labeled("a user's own"));
    let annotations = &store["secrets/db-operator-tls"]["metadata"]["annotations"];
    assert!(annotations[names::ANNOTATION_CREDENTIALS].is_string());
}

#[tokio::test]
async fn a_user_gets_its_first_certificate_only_once_the_store_has_it() {
    let mut ledger = Ledger {
        is_used: true,
        ..Ledger::default()
    };
    ledger.credentials.issue("new", 0);
    for (applied, expected) in [(None, 0), (Some(1), 1)] {
        let mut ca = labeled("db");
        ca["metadata"]["name"] = json!("db-ca");
        let (context, store) = storing_context(&[("secrets/db-ca", ca)]);
        let ledger = Some(ledger.clone());
        let done = run(
            &context,
            &with_users(&["new"]),
            &UsersWork { ledger, applied },
        )
        .await;
        assert_eq!(done.secrets.len(), expected);
        assert_eq!(names_in(&store).len(), 1 + expected);
    }
}
