//! Another controller's finalizer holds a pod during a rolling update. The status names it, and the
//! update continues once it is removed.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::{Result, ensure};

use crate::runner::TestEnv;
use crate::support::tenants::wait_until_stalled;

const FINALIZER: &str = "example.com/log-shipper";

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let replica = fixture.db.replica().await?;
    let name = replica.name_any();
    let set_finalizers = async |finalizers: &[&str]| {
        let patch = json!({"metadata": {"finalizers": finalizers}});
        let patch = format!("kubectl patch pod {name} --type merge --patch '{patch}'");
        env.cluster.api.shell(&env.namespace, &patch).await
    };
    set_finalizers(&[FINALIZER]).await?;
    let restart = json!({"podMetadata": {"annotations": {"restart": "1"}}});
    fixture.db.patch_spec(&restart).await?;
    let stalled = wait_until_stalled(env, "db", "FinalizerPending", &[&name, FINALIZER]).await;
    let nodes = fixture.db.status().await?.nodes;
    set_finalizers(&[]).await?;
    stalled?;
    let held = nodes.iter().find(|node| node.name == name);
    ensure(format!("{held:?}").contains(FINALIZER), || {
        format!("its row is {held:?}")
    })?;
    fixture.wait_for_rollout(&replica).await?;
    fixture.finish().await.map(drop)
}
