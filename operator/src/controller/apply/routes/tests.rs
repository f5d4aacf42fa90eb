use standby_operator_core::resources::service::forwarding;

use super::*;
use crate::test_support::{cluster, labeled, names_in, storing_context};

fn with_relay() -> ValidatedCluster {
    ValidatedCluster {
        relay: Some(Box::default()),
        ..cluster()
    }
}

#[tokio::test]
async fn removal_keeps_the_policy_until_the_pods_are_gone() {
    let (context, store) = storing_context(&[]);
    relay(&context, &with_relay()).await.unwrap();
    let all = [
        "daemonsets/db-relay",
        "networkpolicies/db.relay",
        "services/db-relay",
    ];
    assert_eq!(names_in(&store), all);
    relay(&context, &cluster()).await.unwrap();
    assert_eq!(names_in(&store), all[1..]);
    relay(&context, &cluster()).await.unwrap();
    assert!(names_in(&store).is_empty());
}

#[tokio::test]
async fn sidecar_mode_keeps_only_the_service() {
    let (context, store) = storing_context(&[("configmaps/db.relay", labeled("db"))]);
    let mut cluster = with_relay();
    relay(&context, &cluster).await.unwrap();
    cluster.relay.as_mut().unwrap().routing = Routing::Primary;
    relay(&context, &cluster).await.unwrap();
    let while_pods_stop = [
        "configmaps/db.relay",
        "networkpolicies/db.relay",
        "services/db-relay",
    ];
    assert_eq!(names_in(&store), while_pods_stop);
    relay(&context, &cluster).await.unwrap();
    assert_eq!(names_in(&store), ["services/db-relay"]);
}

#[tokio::test]
async fn hibernation_and_a_disabled_policy_remove_their_objects() {
    let (context, store) = storing_context(&[]);
    relay(&context, &with_relay()).await.unwrap();
    let changed = ValidatedCluster {
        hibernated: true,
        network_policy: None,
        ..with_relay()
    };
    relay(&context, &changed).await.unwrap();
    assert_eq!(names_in(&store), ["services/db-relay"]);
}

#[tokio::test]
async fn a_foreign_object_is_left_alone_and_no_relay_starts() {
    for foreign in [
        "daemonsets/db-relay",
        "services/db-relay",
        "networkpolicies/db.relay",
    ] {
        let (context, store) = storing_context(&[(foreign, labeled("other"))]);
        let error = relay(&context, &with_relay()).await.unwrap_err();
        assert!(matches!(error, StepError::Foreign(_)), "{error}");
        let mut left = store.lock().clone();
        assert_eq!(left.remove(foreign), Some(labeled("other")));
        assert!(!left.contains_key("daemonsets/db-relay"));
    }
    let (context, store) = storing_context(&[("services/db-ha", labeled("other"))]);
    let wanted = forwarding(&cluster()).unwrap();
    let error = apply_service(&context, &cluster(), &wanted)
        .await
        .unwrap_err();
    assert!(error.to_string().contains("Service db-ha"), "{error}");
    assert_eq!(store.lock()["services/db-ha"], labeled("other"));
}
