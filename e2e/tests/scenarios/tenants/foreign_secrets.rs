//! Another tool's Secrets have the names of a cluster's CA and client certificate. The CA signs only when
//! it is offered, and neither Secret is ever changed.

use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::operator::scale_operator;

use crate::runner::{OPERATORS, TestEnv};
use crate::support::tenants::{contents, wait_until_stalled};

const CREATE_SECRETS: &str = "
cd $(mktemp -d)
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -days 30 \
  -keyout tls.key -out tls.crt
kubectl create secret tls db-ca --cert tls.crt --key tls.key
kubectl create secret tls db-client-tls --cert tls.crt --key tls.key
rm -r $PWD
";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let namespace = &env.namespace;
    let shell = async |commands: &str| cluster.api.shell(namespace, commands).await;
    shell(CREATE_SECRETS).await?;
    shell("kubectl create secret generic witness").await?;
    let both = contents(env, "secret/db-ca secret/db-client-tls").await?;
    let ca = contents(env, "secret/db-ca secret/witness").await?;

    let db = Database::submit(cluster, namespace, &manifest("db")).await?;
    wait_until_stalled(
        env,
        "db",
        "ObjectRefused",
        &["Secret db-ca", "standby.dev/use-ca"],
    )
    .await?;
    let issued = shell("kubectl get secrets --selector standby.dev/cluster --output name").await?;
    ensure(issued.trim().is_empty(), || {
        format!("the foreign CA has signed {issued}")
    })?;

    shell("kubectl annotate secret db-ca standby.dev/use-ca=true").await?;
    wait_until_stalled(
        env,
        "db",
        "ObjectRefused",
        &["cannot create Secret db-client-tls"],
    )
    .await?;
    let after = contents(env, "secret/db-ca secret/db-client-tls").await?;
    ensure(after == both, || "a foreign Secret has changed".to_owned())?;
    shell("kubectl delete secret db-client-tls").await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    // This is how an earlier release leaves a cluster: the CA is in use, but was never offered.
    shell("kubectl annotate secret db-ca standby.dev/use-ca- standby.dev/rotate-ca=true").await?;
    scale_operator(cluster, 0).await?;
    scale_operator(cluster, OPERATORS).await?;
    wait_until_stalled(env, "db", "ObjectRefused", &["db-ca is not replaced"]).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    shell("kubectl delete standbycluster db --cascade=foreground").await?;
    let after = contents(env, "secret/db-ca secret/witness").await?;
    ensure(after == ca, || "the foreign CA has changed".to_owned())
}
