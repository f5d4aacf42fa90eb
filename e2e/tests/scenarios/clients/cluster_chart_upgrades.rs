//! Upgrades of the chart `standby-cluster` change only what they are asked to: a default stays turned
//! off until the values are reset, and the manual's step before a deletion keeps all values.

use serde_json::Value;
use standby_e2e::error::{Result, ensure};
use standby_e2e::manual::example;
use standby_e2e::paths;

use crate::runner::TestEnv;

/// A hibernated cluster needs no pods.
const VALUES: &str = "spec.hibernated=true,spec.storage.size=2Gi,spec.storage.deletionPolicy=Delete,\
    spec.backup.store.url=s3://backups,spec.backup.store.credentialsSecret.name=keys";

pub async fn run(env: &TestEnv) -> Result<()> {
    let chart = paths::cluster_chart().to_string_lossy().into_owned();
    let helm = async |command: &str| {
        let command = command.replace("charts/standby-cluster", &chart);
        let mut arguments: Vec<&str> = command.split(' ').skip(1).collect();
        arguments.extend(["-n", &env.namespace]);
        env.cluster.api.helm(&arguments).await
    };
    let spec = async || -> Result<Value> {
        let get = "kubectl get sbc db -o 'jsonpath={.spec}'";
        Ok(serde_json::from_str(
            &env.cluster.api.shell(&env.namespace, get).await?,
        )?)
    };
    let expect = async |wanted: &Value, after: &str| {
        let found = spec().await?;
        ensure(found == *wanted, || {
            format!("after {after}, {wanted} became {found}")
        })
    };
    let upgrade = "helm upgrade db charts/standby-cluster --reuse-values";

    helm(&format!(
        "helm install db charts/standby-cluster --set {VALUES},spec.relay=null"
    ))
    .await?;
    let mut wanted = spec().await?;
    ensure(wanted["relay"].is_null(), || {
        format!("{wanted} has a relay")
    })?;
    helm(upgrade).await?;
    expect(&wanted, "--reuse-values").await?;

    helm(&format!(
        "helm upgrade db charts/standby-cluster --set {VALUES}"
    ))
    .await?;
    wanted["relay"] = serde_json::json!({"fallback": "Direct"});
    expect(&wanted, "an upgrade with the default relay").await?;

    let commands = example("production.md", "Deleting the cluster")?;
    let mut commands = commands.lines();
    helm(commands.next().unwrap_or_default()).await?;
    let mut found = spec().await?;
    ensure(found["deletionProtection"] != true, || {
        "it is still protected".to_owned()
    })?;
    found["deletionProtection"] = true.into();
    ensure(found == wanted, || {
        format!("turning the protection off made {wanted} into {found}")
    })?;
    helm(commands.next().unwrap_or_default()).await?;
    let wait = "kubectl wait sbc/db --for=delete";
    env.cluster.api.shell(&env.namespace, wait).await.map(drop)
}
