//! The ways to get a sidecar: by a label that names two clusters of both interfaces, and by the
//! plugin's patch. A mistyped label is refused. A client without a sidecar loses no request when its
//! cluster changes to `mode: Sidecar`.

use kube::api::ListParams;
use serde_json::{Value, json};
use standby_api::names::LABEL_RELAY_FOR;
use standby_api::reasons::RelayReason;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::interface::Interface;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;
use crate::support::relay_client::RelayClient;
use crate::support::relays::{Relayed, labeled_pod, ready_pod};

pub async fn run(env: &TestEnv) -> Result<()> {
    let Relayed { db, host, client } = Relayed::start(env).await?;
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    db.patch_spec(&json!({"relay": {"mode": "Sidecar"}}))
        .await?;
    db.wait_for_reason("RelayReady", RelayReason::Sidecar.as_str())
        .await?;
    let wait = "kubectl wait daemonset/db-relay --for=delete --timeout=60s";
    api.shell(namespace, wait).await?;
    client.wait_for_writes().await?;
    client.expect_failures(0)?;
    client.finish(&db).await?;

    let mut pod = labeled_pod(namespace, host)?;
    pod["metadata"]["labels"][LABEL_RELAY_FOR] = "Db".into();
    let refusal = api.apply_text(&pod.to_string()).await.err();
    let refusal = refusal.map_or_default(|error| error.to_string());
    ensure(
        refusal.contains("must be CLUSTER or CLUSTER.NAMESPACE"),
        || format!("a mistyped label gave {refusal:?}"),
    )?;

    let zeo = Interface::Zeo
        .select_in(&manifest("zodb"))
        .replace("instances: 3", "instances: 1\n  durability: Available");
    Database::apply(db.cluster, namespace, &zeo).await?;
    pod["metadata"]["labels"][LABEL_RELAY_FOR] = format!("zodb_db.{namespace}").into();
    pod["spec"]["securityContext"] = json!({"runAsUser": 0});
    api.apply_text(&pod.to_string()).await?;
    let injected =
        "127.0.0.1:8100 127.0.0.1:8101 127.0.0.2:2379 127.0.0.2:2385 127.0.0.2:2386 127.0.0.2:2387";
    write_from(&db, LABEL_RELAY_FOR, injected).await?;

    api.apply_text(&deployment(namespace, &pod["spec"]).to_string())
        .await?;
    api.shell(
        namespace,
        "kubectl create quota limits --hard=limits.memory=8Gi",
    )
    .await?;
    let plugin = Plugin::of(db.cluster)?;
    let patch = plugin
        .text(&["sidecar", "zodb", "db", "-n", namespace])
        .await?;
    let patch = [
        "patch",
        "deployment/app",
        "-n",
        namespace,
        "--patch",
        &patch,
    ];
    api.kubectl(&patch).await?;
    api.shell(namespace, "kubectl scale deployment/app --replicas=1")
        .await?;
    write_from(
        &db,
        "app=patched",
        "127.23.79.1:8100 127.23.79.1:8101 127.23.79.2:2379",
    )
    .await?;
    api.shell(
        namespace,
        "kubectl get pods -l app=patched -o yaml | grep -q own-alias",
    )
    .await
    .map(drop)
}

/// Its pod runs as root, has a limit, and has a name of its own for 127.0.0.1.
fn deployment(namespace: &str, pod: &Value) -> Value {
    let mut pod = pod.clone();
    pod["containers"][0]["resources"] = json!({"limits": {"memory": "64Mi"}});
    pod["hostAliases"] = json!([{"ip": "127.0.0.1", "hostnames": ["own-alias"]}]);
    let labels = json!({"app": "patched"});
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "app", "namespace": namespace},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": pod},
        },
    })
}

/// Writes to `db` from a pod whose first sidecar serves ZEO, and whose second serves `db`. Each must
/// listen only on its own interface's ports.
async fn write_from(db: &Database<'_>, labels: &str, expected: &str) -> Result<()> {
    let pod = ready_pod(db, &ListParams::default().labels(labels)).await?;
    let client = RelayClient::in_pod(db, &pod).await?;
    let process = faults::container_processes(db.cluster, &pod, "app")?[0];
    let list = format!("nsenter --net=/proc/{process}/ns/net ss -Hltn src 127.0.0.0/8");
    let listed = standby_e2e::command::line(&list).await?;
    let addresses = listed
        .lines()
        .filter_map(|line| line.split_whitespace().nth(3));
    let mut addresses: Vec<&str> = addresses.collect();
    addresses.sort_unstable();
    ensure(addresses.join(" ") == expected, || {
        format!("the sidecars listen on {addresses:?}")
    })?;
    client.finish(db).await
}
