//! What an administrator does to the cluster `db`.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};
use standby_api::names::{ANNOTATION_REVOKE_CERTIFICATES, CONDITION_READY};
use standby_api::{NodeRole, OrderOutcome, StandbyCluster};
use standby_e2e::error::{Error, Result};

/// The storage classes. New clusters have the first.
pub const STORAGE_CLASSES: [&str; 2] = ["standard", "faster"];

/// One change to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    ScaleUp,
    ScaleDown,
    Update,
    /// The administrator deletes the replica's PVC.
    ReplaceVolume,
    /// The operator deletes each PVC in turn.
    ChangeStorageClass,
    /// A revocation, which takes the steps of any rotation.
    RotateCa,
    Hibernate,
    Resume,
    Delete,
    /// The cluster is told to retain its volumes, and is deleted at once.
    DeleteRetainingVolumes,
}

impl Operation {
    pub const ALL: [Self; 11] = [
        Self::ChangeStorageClass,
        Self::RotateCa,
        Self::Update,
        Self::Resume,
        Self::Create,
        Self::ScaleUp,
        Self::ScaleDown,
        Self::ReplaceVolume,
        Self::Hibernate,
        Self::Delete,
        Self::DeleteRetainingVolumes,
    ];

    /// The operations that come first, without a fault.
    pub const fn preparation(self) -> &'static [Self] {
        match self {
            Self::Create => &[],
            Self::Resume => &[Self::Create, Self::Hibernate],
            _ => &[Self::Create],
        }
    }

    /// The spec that the operation applies, if a cluster created with it must end up the same.
    pub fn equivalent_spec(self) -> Option<Value> {
        let mut spec = first_spec();
        match self {
            Self::ScaleUp => spec["instances"] = json!(4),
            Self::ScaleDown => spec["instances"] = json!(2),
            Self::Update => {
                // An apply keeps each amount of the stored default that it does not name.
                spec["resources"] = json!({
                    "requests": {"cpu": "100m", "memory": "200Mi"},
                    "limits": {"memory": "1Gi"},
                });
            }
            Self::ChangeStorageClass => {
                spec["storage"]["storageClassName"] = json!(STORAGE_CLASSES[1]);
            }
            Self::Resume | Self::ReplaceVolume => {}
            Self::Create
            | Self::RotateCa
            | Self::Hibernate
            | Self::Delete
            | Self::DeleteRetainingVolumes => return None,
        }
        Some(spec)
    }

    /// Asks for the change. A new cluster gets `spec`.
    pub async fn request(self, client: &Client, namespace: &str, spec: &Value) -> Result<()> {
        let clusters: Api<StandbyCluster> = Api::namespaced(client.clone(), namespace);
        let mut metadata = json!({"name": "db"});
        let mut spec = spec.clone();
        match self {
            Self::ScaleUp | Self::ScaleDown | Self::Update | Self::ChangeStorageClass => {
                spec = self.equivalent_spec().unwrap_or_default();
            }
            Self::ReplaceVolume => return delete_replica_pvc(client, namespace).await,
            Self::RotateCa => {
                metadata["annotations"] = json!({ANNOTATION_REVOKE_CERTIFICATES: "1"});
            }
            Self::Hibernate => spec["hibernated"] = json!(true),
            Self::DeleteRetainingVolumes => spec["storage"]["deletionPolicy"] = json!("Retain"),
            Self::Create | Self::Resume | Self::Delete => {}
        }
        let cluster = Patch::Apply(json!({
            "apiVersion": "standby.dev/v1alpha1",
            "kind": "StandbyCluster",
            "metadata": metadata,
            "spec": spec,
        }));
        let params = PatchParams::apply("administrator");
        clusters.patch("db", &params, &cluster).await?;
        if self.deletes_cluster() {
            clusters.delete("db", &DeleteParams::default()).await?;
        }
        Ok(())
    }

    const fn deletes_cluster(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteRetainingVolumes)
    }

    /// Whether `cluster` shows that the change is complete. It may not have begun yet.
    pub fn looks_complete(self, cluster: Option<&StandbyCluster>) -> bool {
        let Some(cluster) = cluster else {
            return self.deletes_cluster();
        };
        let Some(status) = cluster.status.as_ref().filter(|_| !self.deletes_cluster()) else {
            return false;
        };
        let mut conditions = status.conditions.iter();
        let is_ready = conditions.any(|one| one.type_ == CONDITION_READY && one.status == "True");
        status.observed_generation == cluster.metadata.generation
            && match self {
                Self::Hibernate => status.phase.as_deref() == Some("Hibernated"),
                Self::RotateCa => status
                    .orders
                    .iter()
                    .any(|order| order.outcome == OrderOutcome::Done),
                _ => is_ready,
            }
    }
}

/// The spec of a new cluster. Its detection is slow, because many runs share the CPUs.
pub fn first_spec() -> Value {
    json!({
        "instances": 3,
        "storage": {
            "size": "1Gi",
            "storageClassName": STORAGE_CLASSES[0],
            "deletionPolicy": "Delete",
        },
        "failover": {"detection": {"heartbeatIntervalMs": 1_000, "silenceMinMs": 5_000}},
    })
}

async fn delete_replica_pvc(client: &Client, namespace: &str) -> Result<()> {
    let clusters: Api<StandbyCluster> = Api::namespaced(client.clone(), namespace);
    let nodes = clusters.get("db").await?.status.unwrap_or_default().nodes;
    let replica = nodes.iter().find(|node| node.role == NodeRole::Replica);
    let replica = replica.ok_or_else(|| Error::Unexpected("there is no replica".to_owned()))?;
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), namespace);
    pvcs.delete(&replica.name, &DeleteParams::default()).await?;
    Ok(())
}
