//! The manual's recipe moves all of Kamaji's tenants to a `StandbyCluster`, and removes the old etcd.
//! A tenant keeps its objects and their versions, and Kamaji can still sign a new tenant's certificate.

use serde_json::json;
use standby_api::backup::CONDITION_RESTORED;
use standby_api::reasons::BackupReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::output;
use standby_e2e::database::{Database, RELAY, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::manual::{command, examples};
use tokio::process::Command;

use super::steps::cutover;
use crate::runner::TestEnv;
use crate::support::backups::wait_for;
use crate::support::cert_manager;
use crate::support::kamaji::{ETCD_RELEASE, Kamaji, etcd_chart, expect_served, with_kamaji};

const PAGE: &str = "shared-store.md";
const VERSION: &str = "kubectl get configmap kept -o 'jsonpath={.metadata.resourceVersion}'";

pub async fn run(env: &TestEnv) -> Result<()> {
    let host = env.cluster.host(HOSTS[0]);
    with_kamaji(env, host, async |kamaji| check(env, kamaji).await).await
}

async fn check(env: &TestEnv, kamaji: &Kamaji<'_>) -> Result<()> {
    let namespace = &env.namespace;
    kamaji.install_etcd().await?;
    kamaji.install("default").await?;
    let red = kamaji.create_tenant("red", "default", &json!({})).await?;
    expect_served(&red, "kubectl create configmap kept").await?;
    let version = expect_served(&red, VERSION).await?;

    keep_from_helm(env).await?;
    let db = follow(env).await?;
    cutover(&db, &["--freeze-only", "--yes"]).await?;
    kamaji.shell("kubectl delete pod kamaji-etcd").await?;
    cutover(&db, &["--yes"]).await?;
    let endpoint = format!("db-relay.{namespace}.svc:2379");
    let patch = json!({"spec": {"endpoints": [endpoint]}});
    kamaji
        .shell(&format!(
            "kubectl patch datastore default --type=merge -p '{patch}'"
        ))
        .await?;
    let flags = command(PAGE, "Kamaji", "--reset-then-reuse-values")?;
    let chart = etcd_chart();
    let upgrade = ["upgrade", ETCD_RELEASE, &chart]
        .into_iter()
        .chain(flags.split(' '));
    kamaji.helm(&upgrade.collect::<Vec<_>>()).await?;

    let left = kamaji
        .shell("kubectl get service kamaji-etcd --ignore-not-found")
        .await?;
    ensure(left.is_empty(), || format!("the upgrade left {left}"))?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    expect_served(&red, "kubectl create configmap added").await?;
    let moved = expect_served(&red, VERSION).await?;
    ensure(moved == version, || {
        format!("version {version} became {moved}")
    })?;
    kamaji
        .create_tenant("blue", "default", &json!({}))
        .await
        .map(drop)
}

/// Runs the recipe's first step, which needs bash.
async fn keep_from_helm(env: &TestEnv) -> Result<()> {
    let script = examples(PAGE, "Kamaji")?[1].replace("kamaji-system", &env.namespace);
    let layout = env.cluster.layout;
    let mut bash = Command::new("/usr/bin/bash");
    bash.args(["-ec", &script])
        .env("PATH", layout.bin())
        .env("KUBECONFIG", layout.kubeconfig());
    output(bash, COMMAND_TIMEOUT).await.map(drop)
}

/// Creates the cluster that the recipe describes, and waits until it follows etcd.
async fn follow(env: &TestEnv) -> Result<Database<'_>> {
    let namespace = &env.namespace;
    let certificate = json!({
        "apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": {"name": "db-server"},
        "spec": {
            "dnsNames": [format!("db-relay.{namespace}.svc")],
            "secretName": "db-server",
            "issuerRef": {"name": "kamaji-etcd-ca"},
        },
    });
    cert_manager::issue(env, &certificate.to_string()).await?;
    let tls = json!({
        "serverSecret": {"name": "db-server"},
        "clientCASecret": {"name": "kamaji-etcd-ca", "key": "tls.crt"},
    });
    let source = json!({
        "endpoints": [format!("https://kamaji-etcd.{namespace}.svc:2379")],
        "credentialsSecret": {"name": "kamaji-etcd-client-certs"},
        "follow": true,
    });
    let text = format!(
        "{}{RELAY}  tls: {tls}\n  bootstrap: {{etcd: {source}}}\n",
        manifest("db")
    );
    let db = Database::submit(&env.cluster, namespace, &text).await?;
    wait_for(&db, CONDITION_RESTORED, BackupReason::Mirroring).await?;
    Ok(db)
}
