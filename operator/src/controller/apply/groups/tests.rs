use standby_operator_core::resources::endpoint_slice::Family;
use standby_operator_core::resources::group::group_objects;

use super::*;
use crate::test_support::{cluster, labeled, names_in, storing_context};

fn group() -> (ValidatedCluster, GroupObjects) {
    let group = ValidatedCluster {
        group: Some("eu".into()),
        never_promoted: true,
        ..cluster()
    };
    let objects = group_objects(&group, &[Family::V4], &[], Some(2));
    (group, objects)
}

#[tokio::test]
async fn removal_deletes_what_was_written_and_nothing_else() {
    let (context, store) = storing_context(&[
        ("secrets/db-eu-1-tls", labeled("db")),
        ("secrets/db-eu-2-tls", labeled("db-eu")),
    ]);
    let (group, objects) = group();
    write(&context, &group, &objects, None).await.unwrap();
    assert_eq!(
        names_in(&store),
        [
            "endpointslices/db-eu-ro",
            "networkpolicies/db-eu",
            "poddisruptionbudgets/db-eu",
            "secrets/db-eu-1-tls",
            "secrets/db-eu-2-tls",
            "services/db-eu-ro",
        ]
    );
    remove(&context, &cluster(), "db-eu").await.unwrap();
    assert_eq!(names_in(&store), ["secrets/db-eu-2-tls"]);
}

#[tokio::test]
async fn foreign_service_gets_no_endpoints_but_the_pods_get_their_policy() {
    let (context, store) = storing_context(&[("services/db-eu-ro", labeled("db-eu"))]);
    let (group, objects) = group();
    let error = write(&context, &group, &objects, None).await.unwrap_err();
    assert!(error.to_string().contains("Service db-eu-ro"), "{error}");
    assert_eq!(
        names_in(&store),
        ["networkpolicies/db-eu", "services/db-eu-ro"]
    );
    assert_eq!(store.lock()["services/db-eu-ro"], labeled("db-eu"));
}

#[tokio::test]
async fn unchanged_objects_are_not_written_again() {
    let (context, store) = storing_context(&[]);
    let (group, before) = group();
    let objects = group_objects(&group, &[Family::V4], &[], Some(1));
    write(&context, &group, &objects, Some(&before))
        .await
        .unwrap();
    assert_eq!(names_in(&store), ["poddisruptionbudgets/db-eu"]);
}
