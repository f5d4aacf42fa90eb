//! Two nodes get a change that names a Secret which does not exist yet. Both keep their pods and take
//! writes, and the update finishes by itself once the Secret is there.

use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

/// The cluster's own CA, so that the clients of the test stay trusted.
const CREATE_SECRET: &str = "kubectl create secret generic later --from-literal=ca.crt=\"$(\
    kubectl get secret db-ca -o 'jsonpath={.data.tls\\.crt}' | base64 -d)\"";

pub async fn run(env: &TestEnv) -> Result<()> {
    let text = manifest("db").replace("instances: 3", "instances: 2");
    let mut fixture = env.fixture_with(&text).await?;
    let change = json!({"tls": {"clientCASecret": {"name": "later", "key": "ca.crt"}}});
    fixture.db.patch_spec(&change).await?;
    fixture
        .db
        .wait_for_status("the update to wait", FAILOVER_TIMEOUT, |status| {
            let mut steps = status.next.iter();
            steps
                .any(|step| step.why.contains("is kept: spec.tls.clientCASecret"))
                .then_some(())
                .ok_or_else(|| format!("{:?}", status.next))
        })
        .await?;
    fixture
        .db
        .wait_for_condition("Stalled", ConditionReason::ObjectRefused)
        .await?;
    fixture.mark_fault();
    fixture.wait_for_writes("Secret missing").await?;
    for old in [&fixture.primary, &fixture.standby] {
        let pod = fixture.db.pod(&old.name_any()).await?;
        let is_kept = pod.uid() == old.uid() && pod.metadata.deletion_timestamp.is_none();
        ensure(is_kept, || format!("{} was deleted", old.name_any()))?;
    }

    let api = &env.cluster.api;
    api.shell(&env.namespace, CREATE_SECRET).await?;
    fixture.db.wait_for_replacement(&fixture.standby).await?;
    fixture.db.wait_for_replacement(&fixture.primary).await?;
    fixture.finish().await.map(drop)
}
