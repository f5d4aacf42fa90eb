//! A client fills the volumes, which grow twice while they are mounted. No write is refused, and the
//! status reports when `storage.maxSize` is used up.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use standby_e2e::cluster::EXPANDABLE_CLASS;
use standby_e2e::database::KEEP_SLOW_NODES;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::load::records::Records;
use standby_e2e::{faults, manual};
use tokio::time::sleep;

use crate::runner::TestEnv;
use crate::support::volumes::{expandable_manifest, volumes, wait_for_warning};

pub const TIMEOUT: Duration = Duration::from_mins(10);
const RECORD_BYTES: usize = 900_000;
/// Each size, with the pause between writes until the volumes have it. At these rates, about ten
/// seconds of writes fit between the threshold for growth and the first refusal.
const STEPS: [(&str, Duration); 2] = [
    ("2Gi", Duration::from_millis(250)),
    ("3Gi", Duration::from_millis(80)),
];

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env
        .database_with(&(expandable_manifest() + KEEP_SLOW_NODES))
        .await?;
    let example = manual::example("operations.md", "Volumes")?;
    let example = example.replace("10Gi", "1Gi").replace("100Gi", "3Gi");
    let example: Value = serde_yaml::from_str(&example)?;
    // Without the example's quota, because only the default one grows.
    db.patch_spec(&json!({"storage": example["spec"]["storage"]}))
        .await?;

    let target = db.target().await?;
    let primary = db.primary().await?;
    let mut records = Records::new(RECORD_BYTES);
    let start = Instant::now();
    // Only this write waits for the Service. No later one may be refused.
    records.write(&target, 1).await?;
    let mut written_bytes = 0;
    for (size, pause) in STEPS {
        let grown = format!("{EXPANDABLE_CLASS} {size}");
        while volumes(&db).await? != [grown.as_str(); 3] {
            records.try_write(&target).await.map_err(|error| {
                Error::Unexpected(format!(
                    "a write failed after {written_bytes} bytes: {error}"
                ))
            })?;
            written_bytes += RECORD_BYTES;
            sleep(pause).await;
        }
        let megabytes = written_bytes / 1_000_000;
        let seconds = start.elapsed().as_secs();
        eprintln!("       the volumes have {size} after {megabytes} MB and {seconds} s");
    }

    let _filler = faults::fill_disk_to(db.cluster, &primary, &db.pvc(&primary).await?, 83)?;
    wait_for_warning(&db, "CannotGrow", "has reached storage.maxSize").await?;
    records.try_write(&target).await?;

    let container = |pod: Pod| pod.status?.container_statuses?.pop()?.container_id;
    ensure(container(db.primary().await?) == container(primary), || {
        "the primary moved or restarted".to_owned()
    })?;
    let replica = db.replica().await?.name_any();
    records
        .expect_copy(&replica, &db.targets_of_pods().await?[&replica])
        .await
}
