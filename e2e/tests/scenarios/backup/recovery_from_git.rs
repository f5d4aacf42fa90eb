//! One manifest is applied after each loss, also once it has taken the cluster back to a time. The
//! cluster has its newest write every time, or offers a command that gets it.

use kube::ResourceExt;
use standby_api::reasons::Phase;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::records::{RecordClient, Records, position};

use crate::runner::TestEnv;
use crate::support::backups::{self, Store};

const PRUNE: &str = "kubectl delete sbc db";
const LOSE: &str = "kubectl delete sbc db && kubectl delete pvc -l standby.dev/cluster=db";
/// A backup tool restores the annotations of a PVC onto one with another UID.
const PRUNE_AND_COPY: &str = r#"kubectl delete sbc db && kubectl get pvc db-1 db-2 db-3 -o json |
    sed 's/pvcUid\\":\\"/&other-/' | kubectl replace -f -"#;

struct Owner<'a> {
    env: &'a TestEnv,
    db: Database<'a>,
    records: Records,
}

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let plain = store.sample();
    let mut owner = Owner {
        env,
        db: env.database_with(&plain).await?,
        records: Records::new(100),
    };
    owner.write().await?;
    owner.come_back(LOSE, &plain).await?;

    let taken_back = owner.take_back(&plain).await?;
    owner.come_back(PRUNE, &taken_back).await?;
    owner.come_back(LOSE, &taken_back).await?;
    owner.db = env.database_with(&plain).await?;
    owner.come_back(LOSE, &plain).await?;

    let before = position(&owner.db.target().await?).await?;
    owner.come_back(PRUNE_AND_COPY, &plain).await?;
    let after = position(&owner.db.target().await?).await?;
    let has_jumped = env.interface == Interface::Zeo || after > before + 1_000_000;
    let losses = owner.db.status().await?.data_loss;
    ensure(has_jumped && losses.len() == 1, || {
        format!("copied volumes went from {before} to {after}, with {losses:?}")
    })?;

    owner.keep_only_a_replica(&plain).await
}

impl Owner<'_> {
    async fn shell(&self, command: &str) -> Result<()> {
        let api = &self.env.cluster.api;
        api.shell(&self.env.namespace, command).await.map(drop)
    }

    /// Writes records, and returns their numbers once they are archived.
    async fn write(&mut self) -> Result<Vec<u64>> {
        let written = self.records.write(&self.db.target().await?, 10).await?;
        backups::wait_until_restorable(&self.db).await?;
        Ok(written)
    }

    async fn expect_records(&self) -> Result<()> {
        let target = self.db.target().await?;
        self.records.expect_copy("db-rw", &target).await
    }

    /// Runs `loss`, applies `manifest`, checks the records, and writes more.
    async fn come_back(&mut self, loss: &str, manifest: &str) -> Result<()> {
        eprintln!("       $ {loss}");
        self.shell(loss).await?;
        self.db = self.env.database_with(manifest).await?;
        self.expect_records().await?;
        self.write().await.map(drop)
    }

    /// Undoes some writes with a `bootstrap`, and returns the manifest that has it.
    async fn take_back(&mut self, plain: &str) -> Result<String> {
        let time = backups::time_between_writes().await;
        let mistake = self.write().await?;
        self.records.forget(&mistake);
        let backup = self.db.resource().get("db").await?.spec.backup;
        let store = backup.map(|backup| backup.store);
        let restore = serde_json::json!({"store": store, "target": {"time": time}});
        let manifest = format!("{plain}  bootstrap:\n    restore: {restore}\n");
        self.shell(LOSE).await?;
        self.db = self.env.database_with(&manifest).await?;
        self.expect_records().await?;
        let mut reader = RecordClient::reader(&self.db.target().await?).await?;
        ensure(reader.get(mistake[0]).await?.is_none(), || {
            format!("a write from after {time} is back")
        })?;
        self.write().await?;
        Ok(manifest)
    }

    /// A replica may lack acknowledged writes, so the cluster asks, and offers the archive first.
    async fn keep_only_a_replica(&mut self, manifest: &str) -> Result<()> {
        let [primary, standby] = [self.db.primary().await?, self.db.standby().await?];
        let (primary, standby) = (primary.name_any(), standby.name_any());
        self.shell(&format!(
            "{PRUNE} && kubectl delete pvc {primary} {standby}"
        ))
        .await?;
        let env = self.env;
        let manifest = env.interface.select_in(manifest);
        let db = Database::submit(&env.cluster, &env.namespace, &manifest).await?;
        let command = db.wait_for_status("the question", CLUSTER_READY_TIMEOUT, |status| {
            let mut reasons = status.conditions.iter().map(|found| &found.reason);
            let asks = reasons.any(|reason| reason == Phase::StartBlocked.as_str());
            let first = status.options.first().filter(|_| asks);
            (first.and_then(|option| option.command.clone()))
                .ok_or_else(|| format!("{:?}: {:?}", status.phase, status.why))
        });
        let command = command.await?;
        backups::plugin(env, "status db").await?;
        ensure(command.contains("archive/"), || command.clone())?;
        self.shell(&command).await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        self.expect_records().await
    }
}
