//! A pod that is admitted without the injected sidecar is admitted with it, and keeps its `QoS` class. A
//! labeled pod that gets none causes a warning.

use serde_json::{Value, json};
use standby_api::names::LABEL_RELAY_FOR;
use standby_e2e::command::poll_until;
use standby_e2e::error::Result;
use standby_e2e::limits::GONE_TIMEOUT;
use standby_e2e::{images, operator, paths};

use crate::runner::{OPERATORS, TestEnv};

const RESOURCES: &str = "{.spec.initContainers[0].resources}";
const PROBES: &str = "[{.spec.initContainers[0].startupProbe}{.spec.initContainers[0].livenessProbe.initialDelaySeconds}]";
const WARNING: &str = "adds no relay here";

pub async fn run(env: &TestEnv) -> Result<()> {
    let values = format!(
        "--set=nodeImage.architecture=amd64,watchNamespaces={{{}}}",
        env.namespace
    );
    operator::deploy_with(
        &env.cluster,
        &paths::chart(),
        images::TAG,
        OPERATORS,
        &[&values],
    )
    .await?;
    let outcome = async {
        check_selection(env).await?;
        check_warning_for_workloads(env).await?;
        check_resources(env).await
    };
    let outcome = Box::pin(outcome).await;
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    outcome
}

async fn check_selection(env: &TestEnv) -> Result<()> {
    let plain = pod(&json!({}));
    expect(env, &plain, "{.spec.nodeSelector}", "amd64").await?;
    let mut other = plain.clone();
    other["spec"]["nodeSelector"] = json!({"kubernetes.io/arch": "arm64"});
    expect(env, &other, RESOURCES, WARNING).await?;
    let mut other = plain.clone();
    other["metadata"]["labels"][LABEL_RELAY_FOR] = "db.unwatched".into();
    expect(env, &other, RESOURCES, WARNING).await?;

    expect(env, &plain, PROBES, "[5]").await?;
    let label = format!(
        "kubectl label namespace {} istio-injection=enabled",
        env.namespace
    );
    env.cluster.api.shell(&env.namespace, &label).await?;
    expect(env, &plain, PROBES, "[600]").await
}

/// Uses the policies of a chart that was rendered for a Kubernetes without injection.
async fn check_warning_for_workloads(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let chart = paths::chart();
    let only_checks = "--show-only=templates/relaysidecarchecks.yaml";
    let policies = api
        .helm(&[
            "template",
            "offline",
            &chart.to_string_lossy(),
            "--kube-version=1.30.0",
            only_checks,
        ])
        .await?;
    api.apply_text(&policies).await?;
    let mut pod = pod(&json!({}));
    pod["spec"]["restartPolicy"] = "Never".into();
    let template = json!({"metadata": pod["metadata"], "spec": pod["spec"]});
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "app"}, "spec": {"template": template}});
    let labeled = expect(env, &job, "{.kind}", WARNING).await;
    job["spec"]["template"]["metadata"] = json!({});
    let unlabeled = expect(env, &job, "{.kind}", "Job").await;
    let kinds = "validatingadmissionpolicies,validatingadmissionpolicybindings";
    api.kubectl(&[
        "delete",
        kinds,
        "--selector=app.kubernetes.io/instance=offline",
    ])
    .await?;
    labeled.and(unlabeled)
}

async fn check_resources(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let limits = json!({"cpu": "2", "memory": "1Gi"});
    let requests = json!({"cpu": "1", "memory": "512Mi"});
    let mut pod_level = pod(&json!({"requests": requests}));
    expect(
        env,
        &pod_level,
        RESOURCES,
        r#"{"requests":{"cpu":"10m","memory":"8Mi"}}"#,
    )
    .await?;
    pod_level["spec"]["resources"] = json!({"limits": limits});
    expect(
        env,
        &pod_level,
        "{.spec.initContainers[0].name}",
        "standby-relay",
    )
    .await?;

    api.shell(
        &env.namespace,
        "kubectl create quota limits --hard=limits.cpu=8,limits.memory=8Gi",
    )
    .await?;
    expect(
        env,
        &pod(&json!({"limits": limits})),
        "{.status.qosClass}",
        "Guaranteed",
    )
    .await?;
    let mut burstable = pod(&json!({"limits": limits, "requests": requests}));
    expect(
        env,
        &burstable,
        RESOURCES,
        r#""limits":{"cpu":"250m","memory":"128Mi"}"#,
    )
    .await?;

    let range = json!({
        "apiVersion": "v1",
        "kind": "LimitRange",
        "metadata": {"name": "range", "namespace": env.namespace},
        "spec": {"limits": [{"type": "Container", "min": {"memory": "200Mi"}, "maxLimitRequestRatio": {"cpu": "2"}}]},
    });
    api.apply_text(&range.to_string()).await?;
    expect(
        env,
        &burstable,
        RESOURCES,
        r#""requests":{"cpu":"250m","memory":"200Mi"}"#,
    )
    .await?;
    burstable["metadata"]["annotations"] = json!({"standby.dev/relay-memory": "300Mi"});
    expect(
        env,
        &burstable,
        RESOURCES,
        r#""requests":{"cpu":"250m","memory":"300Mi"}"#,
    )
    .await
}

fn pod(resources: &Value) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "app", "labels": {LABEL_RELAY_FOR: "db"}},
        "spec": {"containers": [{"name": "app", "image": "app", "resources": resources}]},
    })
}

/// Waits until `pod` is admitted, and its warnings or its fields at `path` contain `part`.
async fn expect(env: &TestEnv, pod: &Value, path: &str, part: &str) -> Result<()> {
    let create = format!(
        "(echo '{pod}' | kubectl create -f - --dry-run=server -o 'jsonpath={path}' || echo refused) 2>&1"
    );
    poll_until(part, GONE_TIMEOUT, async || {
        let printed = env
            .cluster
            .api
            .shell(&env.namespace, &create)
            .await
            .map_err(|error| error.to_string())?;
        let warns_rightly = printed.contains(WARNING) == (part == WARNING);
        if printed.contains(part) && warns_rightly && !printed.contains("refused") {
            Ok(())
        } else {
            Err(printed)
        }
    })
    .await
}
