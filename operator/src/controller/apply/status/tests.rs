use standby_api::{NodeRole, NodeStatus};

use super::*;
use crate::k8s::call::BACKGROUND;
use crate::test_support::{context, context_of, failure, key, mock_client};

/// Writes a status to an API server that refuses the field which `undeclared` finds in it.
async fn write_to(undeclared: fn(&str) -> Option<&'static str>) -> Result<Receipt, ApiError> {
    let client = mock_client(move |_, _, mut sent| {
        if let Some(path) = undeclared(&sent.to_string()) {
            let message = format!(
                "failed to create typed patch object (shop/db; standby.dev/v1alpha1, \
                 Kind=StandbyCluster): {path}: field not declared in schema"
            );
            return Some((500, failure(500, &message)));
        }
        assert_eq!(sent["status"]["nodes"][1]["name"], "db-2");
        sent["spec"] = json!({"storage": {"size": "1Gi"}});
        sent["metadata"]["resourceVersion"] = "7".into();
        Some((200, sent))
    });
    let mut status = StandbyClusterStatus {
        committed: Some(Box::default()),
        ..Default::default()
    };
    for name in ["db-1", "db-2"] {
        status.nodes.push(NodeStatus {
            name: name.into(),
            role: NodeRole::Replica,
            has_holes: true,
            ..NodeStatus::default()
        });
    }
    write(
        &context_of(client, context().0.caches),
        &key(),
        &status,
        BACKGROUND,
    )
    .await
}

#[tokio::test]
async fn an_older_crd_gets_the_fields_that_it_knows() {
    let written = write_to(|sent| {
        let nested = sent
            .contains("hasHoles")
            .then_some("errors:\n  .status.nodes[name=\"db-1\"].hasHoles");
        nested.or(sent.contains("committed").then_some(".status.committed"))
    });
    let receipt = written.await.unwrap();
    assert_eq!(
        receipt.omitted,
        ["status.nodes.hasHoles", "status.committed"]
    );
    assert_eq!(receipt.version, Some(7));
}

#[tokio::test]
async fn a_refusal_that_outlasts_its_field_is_returned() {
    let error = write_to(|_| Some(".status.committed")).await.unwrap_err();
    assert!(error.to_string().contains("not declared"), "{error}");
}
