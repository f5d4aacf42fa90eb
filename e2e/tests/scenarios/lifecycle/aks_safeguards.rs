//! A cluster with a relay and `RestoreIfPresent` starts and takes backups under two rules of AKS
//! Automatic: every container needs both probes, and no toleration may cover every taint. A memory
//! limit of `512m` is then refused before any pod is touched.

use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::FAILOVER_TIMEOUT;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store};

const POLICY: &str = "
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: safeguards}
spec:
  matchConstraints:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE}}
    resourceRules:
    - {apiGroups: ['', apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [pods, daemonsets]}
  variables:
  - {name: pod, expression: 'has(object.spec.template) ? object.spec.template.spec : object.spec'}
  validations:
  - expression: variables.pod.containers.all(c, has(c.livenessProbe) && has(c.readinessProbe))
    message: probes are required
  - expression: '!has(variables.pod.tolerations) || variables.pod.tolerations.all(t, has(t.key))'
    message: wildcard tolerations are not allowed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: safeguards}
spec: {policyName: safeguards, validationActions: [Deny]}
";
const PODS: &str =
    "kubectl get pods -l standby.dev/instance -o 'jsonpath={.items[*].metadata.uid}'";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    api.apply_text(&POLICY.replace("NAMESPACE", &env.namespace))
        .await?;
    let result = Box::pin(check(env)).await;
    let kinds = "validatingadmissionpolicy,validatingadmissionpolicybinding";
    api.kubectl(&["delete", kinds, "safeguards"]).await?;
    result
}

async fn check(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    poll_until("the policy to take effect", FAILOVER_TIMEOUT, async || {
        let probe = "kubectl run probe --image=none --dry-run=server";
        let answer = format!("{:?}", api.shell(namespace, probe).await);
        answer
            .contains("probes are required")
            .then_some(())
            .ok_or(answer)
    })
    .await?;
    let store = Store::start(env).await?;
    let additions = "  relay: {fallback: Direct}\n  backup:\n    onCreate: RestoreIfPresent\n";
    let manifest = store.sample().replace("  backup:\n", additions);
    let db = Database::apply(&env.cluster, namespace, &manifest).await?;
    db.wait_for_relays().await?;
    backups::wait_until_archiving(&db).await?;
    api.shell(
        namespace,
        "kubectl wait --for=condition=Ready pod/db-backup --timeout=90s",
    )
    .await?;

    let before = api.shell(namespace, PODS).await?;
    db.patch_spec(&json!({"resources": {"limits": {"memory": "512m"}}}))
        .await?;
    db.wait_for_status("the refusal", FAILOVER_TIMEOUT, |status| {
        let conditions = format!("{:?}", status.conditions);
        let is_named = conditions.contains("spec.resources.limits.memory is too small");
        is_named.then_some(()).ok_or(conditions)
    })
    .await?;
    let after = api.shell(namespace, PODS).await?;
    ensure(after == before, || {
        format!("the pods {before} became {after}")
    })
}
