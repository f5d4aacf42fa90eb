use serde_json::json;
use standby_operator_core::spec::validate::validate;

use standby_core::lineage::Origin;

use super::*;
use crate::test_support::{context, names_in, serve, settings, storing_context};

fn cluster_on(claim: &str) -> ValidatedCluster {
    let store = json!({"url": "file:///", "volume": {"claimName": claim}});
    let object = json!({
        "metadata": {"name": "db", "namespace": "shop", "uid": "c0ffee"},
        "spec": {"storage": {"size": "1Gi"}, "backup": {"store": store}},
    });
    let object = serde_json::from_value(object).expect("a cluster");
    validate(&object, &settings(), None).expect("a valid cluster")
}

#[tokio::test]
async fn volume_of_another_clusters_node_is_refused_as_a_store() {
    let pvc = json!({"metadata": {"labels": {names::LABEL_INSTANCE: "other-1"}}});
    let (context, store) = storing_context(&[("persistentvolumeclaims/other-1", pvc)]);
    let cluster = cluster_on("other-1");
    let archiver = backup::archiver(
        &cluster,
        cluster.backups.archive.as_ref().unwrap(),
        None,
        &Origin::default(),
    );
    let refused = start(&context, &cluster, Task::Archive, &archiver).await;
    assert!(matches!(refused, Err(StepError::NodeVolume { .. })));
    assert_eq!(names_in(&store), ["persistentvolumeclaims/other-1"]);
}

#[tokio::test]
async fn store_warns_unless_its_volume_or_else_its_class_is_retained() {
    for (policy, warns) in [("Delete", true), ("Retain", false)] {
        let volume = json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
        let class = json!({"provisioner": "nfs", "reclaimPolicy": policy});
        for (claim, answer) in [
            (
                json!({"volumeName": "pv", "storageClassName": "nfs"}),
                volume,
            ),
            (json!({"storageClassName": "nfs"}), class),
        ] {
            let (context, mut server) = context();
            let run = tokio::spawn(async move {
                store_volume_warning(&context, &cluster_on("backups")).await
            });
            serve(&mut server, 200, json!({"spec": claim})).await;
            serve(&mut server, 200, answer).await;
            assert_eq!(run.await.expect("task finishes").is_some(), warns);
        }
    }
}
