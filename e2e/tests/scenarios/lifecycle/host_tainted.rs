//! Karpenter taints the primary's host for removal. The roles move off it before any eviction. The
//! volume stays until Karpenter deletes the Node, and the node is then rebuilt on another host.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};

use crate::runner::TestEnv;

const TAINT: &str = "karpenter.sh/disrupted:NoSchedule";
const FINALIZER: &str = "karpenter.sh/termination";
/// How long the taint lasts before the Node is deleted.
const TAINTED_US: i64 = 10_000_000;
const GAP_MAX_MS: f64 = 5_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let machine = host_of(&env.cluster, &fixture.primary)?;
    let host = machine.node();
    let set_finalizers = async |finalizers: &[&str]| {
        let patch = json!({"metadata": {"finalizers": finalizers}}).to_string();
        api.kubectl(&["patch", "node", &host, "--type=merge", "-p", &patch])
            .await
    };
    let delete_node = ["delete", "node", &host, "--wait=false"];
    let pvc = db.pvc(&fixture.primary).await?;
    set_finalizers(&[FINALIZER]).await?;
    let leave = async {
        let name = fixture.primary_name();
        api.kubectl(&["taint", "node", &host, TAINT]).await?;
        db.wait_for_demotion(std::slice::from_ref(&name)).await?;
        fixture
            .expect_steady_writes("primary's host tainted", TAINTED_US, GAP_MAX_MS)
            .await?;
        let now = db.pvc(&fixture.primary).await?;
        let is_kept = now.uid() == pvc.uid() && now.metadata.deletion_timestamp.is_none();
        ensure(is_kept, || {
            format!("the taint alone cost {name} its volume")
        })?;

        api.kubectl(&delete_node).await?;
        db.wait_for_replacement(&fixture.primary).await?;
        let new_host = host_of(&env.cluster, &db.pod(&name).await?)?.node();
        ensure(new_host != host, || format!("{name} is still on {host}"))?;
        fixture
            .expect_steady_writes("its Node deleted", 0, GAP_MAX_MS)
            .await
    };
    let left = leave.await;
    // A deletion cannot be undone, so the host restarts and registers a new Node.
    machine.power_off().await?;
    api.kubectl(&delete_node).await?;
    set_finalizers(&[]).await?;
    faults::heal(&env.cluster).await?;
    left?;
    fixture.finish().await.map(drop)
}
