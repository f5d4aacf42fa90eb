//! Bytes change in a cold file of the standby. A scrub finds them, and the node is rebuilt on a new
//! volume, without a failover.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use standby_api::reasons::EventReason;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::limits::POD_REPLACED_TIMEOUT;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let name = fixture.standby.name_any();
    let plugin = Plugin::of(&env.cluster)?;
    let scrub = ["scrub", "db", "--wait", "-n", &env.namespace];
    plugin.text(&scrub).await?;
    let file = match env.interface {
        Interface::Etcd => "/segments/",
        Interface::Zeo => ".blob",
    };
    let damaged = db.pvc(&fixture.standby).await?;
    faults::damage_file(db.cluster, &fixture.standby, &damaged, file)?;
    let found = plugin.run(&scrub).await?;
    let text = found.stdout + &found.stderr;
    eprintln!("{text}");
    ensure(found.code != 0 && text.contains(file), || {
        "the scrub did not report the file".to_owned()
    })?;
    db.wait_for_event(EventReason::DataDamaged).await?;

    let is_new = |pvc: &PersistentVolumeClaim| {
        (pvc.uid() != damaged.uid())
            .then_some(())
            .ok_or("the damaged one".to_owned())
    };
    db.cluster
        .api
        .wait_for(
            "a new volume",
            (&env.namespace, &name),
            POD_REPLACED_TIMEOUT,
            is_new,
        )
        .await?;
    fixture.recover().await?;
    plugin.text(&scrub).await?;
    fixture.wait_for_writes("standby repaired").await?;
    fixture.expect_same_primary().await?;
    fixture.finish().await.map(drop)
}
