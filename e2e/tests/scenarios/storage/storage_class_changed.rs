//! A new `storageClassName` replaces the volumes one at a time under load. A class that cannot
//! provision stops after the first, and can be changed back.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::ListParams;
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;

use crate::runner::TestEnv;

const ORIGINAL: &str = "standby-local";

pub async fn run(env: &TestEnv) -> Result<()> {
    for (name, provisioner) in [
        ("broken", "absent.standby.dev"),
        ("faster", "local.standby.dev"),
    ] {
        let class = json!({
            "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": name},
            "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer",
        });
        env.cluster.api.apply_text(&class.to_string()).await?;
    }
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let change = async |class| {
        db.patch_spec(&json!({"storage": {"storageClassName": class}}))
            .await
    };
    change("broken").await?;
    db.wait_for_status("the cause", POD_REPLACED_TIMEOUT, |status| {
        let warning = status
            .conditions
            .iter()
            .find(|condition| condition.reason == "VolumeReplacementBlocked");
        warning
            .filter(|warning| warning.message.contains("broken"))
            .map(drop)
            .ok_or(format!("{:?}", status.conditions))
    })
    .await?;
    wait_for_classes(db, ["broken", ORIGINAL, ORIGINAL]).await?;
    fixture
        .wait_for_writes("a class that cannot provision")
        .await?;
    for class in [ORIGINAL, "faster"] {
        change(class).await?;
        wait_for_classes(db, [class; 3]).await?;
        fixture.recover().await?;
    }
    fixture.wait_for_writes("all volumes replaced").await?;
    fixture.finish().await.map(drop)
}

async fn wait_for_classes(db: &Database<'_>, sorted: [&str; 3]) -> Result<()> {
    let pvcs = db
        .cluster
        .api
        .objects::<PersistentVolumeClaim>(&db.namespace);
    poll_until(
        &format!("PVCs of {sorted:?}"),
        POD_REPLACED_TIMEOUT,
        async || {
            let listed = pvcs
                .list(&ListParams::default())
                .await
                .map_err(|error| error.to_string())?;
            let mut classes: Vec<_> = listed
                .into_iter()
                .filter_map(|pvc| pvc.spec?.storage_class_name)
                .collect();
            classes.sort();
            (classes == sorted)
                .then_some(())
                .ok_or(format!("{classes:?}"))
        },
    )
    .await
}
