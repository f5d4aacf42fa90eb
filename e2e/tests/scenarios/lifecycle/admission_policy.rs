//! A pod is recreated although an admission policy refuses its volume's node affinity, as on GKE
//! Autopilot, and a `LimitRange` refuses the default requests.

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Result, ensure};
use standby_e2e::fixture::Fixture;
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;

const POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: no-node-affinity}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE}}
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  validations:
  - expression: '!has(object.spec.affinity) || !has(object.spec.affinity.nodeAffinity)'
    message: node affinity is not allowed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: no-node-affinity}
spec: {policyName: no-node-affinity, validationActions: [Deny]}
---
apiVersion: v1
kind: LimitRange
metadata: {name: memory, namespace: NAMESPACE}
spec:
  limits: [{type: Container, min: {memory: 200Mi}, defaultRequest: {memory: 200Mi}}]
";

const PROBE: &str = r#"kubectl run probe --image=none --dry-run=server \
    --overrides='{"spec":{"affinity":{"nodeAffinity":{}}}}'"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let fixture = env
        .fixture_with(&(manifest("db") + "  resources: {}\n"))
        .await?;
    api.apply_text(&POLICY.replace("NAMESPACE", &env.namespace))
        .await?;
    let replaced = replace_replica(env, &fixture).await;
    let kinds = "validatingadmissionpolicy,validatingadmissionpolicybinding";
    api.kubectl(&["delete", kinds, "no-node-affinity"]).await?;
    replaced?;
    fixture.finish().await.map(drop)
}

async fn replace_replica(env: &TestEnv, fixture: &Fixture<'_>) -> Result<()> {
    let api = &env.cluster.api;
    let db = &fixture.db;
    poll_until("the policy to take effect", FAILOVER_TIMEOUT, async || {
        let answer = format!("{:?}", api.shell(&env.namespace, PROBE).await);
        let is_refused = answer.contains("node affinity is not allowed");
        is_refused.then_some(()).ok_or(answer)
    })
    .await?;
    let old = db.replica().await?;
    let delete = format!("kubectl delete pod {}", old.name_any());
    api.shell(&env.namespace, &delete).await?;
    db.wait_for_replacement(&old).await?;
    let (old, new) = (json!(old), json!(db.pod(&old.name_any()).await?));
    let memory =
        [&old, &new].map(|pod| &pod["spec"]["containers"][0]["resources"]["requests"]["memory"]);
    let is_expected = *memory[0] == "128Mi"
        && *memory[1] == "200Mi"
        && new["spec"]["affinity"].is_null()
        && new["spec"]["nodeName"] == old["spec"]["nodeName"];
    ensure(is_expected, || format!("{old} became {new}"))
}
