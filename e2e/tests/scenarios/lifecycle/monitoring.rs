//! A real Prometheus scrapes a failover. Every query of the dashboard then returns data, the alerts
//! name the cluster that failed over and no other, and a deleted cluster's series disappear.

use serde_json::{Value, json};
use standby_e2e::command::poll_until;
use standby_e2e::database::{NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::prometheus::{Prometheus, Sample};
use standby_e2e::{faults, operator};

use crate::runner::TestEnv;
use crate::support::auth::{add_tenant, connect, store_secret};
use crate::support::backups::{Store, plugin};

const DASHBOARD: &str = include_str!("../../../../charts/standby/files/dashboard.json");
const ROOT_PASSWORD: &str = "root-Xq7-pw";

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let single = store.small_sample().replace("name: db", "name: zodb");
    let with_group = single + "  replicaGroups: [{name: eu}]\n";
    env.database_with(&Interface::Zeo.select_in(&with_group))
        .await?;
    create_shared_store(env).await?;
    let mut fixture = env.fixture().await?;
    let api = &env.cluster.api;
    let in_sync = "kubectl wait --for=condition=GroupsInSync sbc/zodb --timeout=1m";
    api.shell(&env.namespace, in_sync).await?;
    plugin(env, "backup zodb --verify --wait --timeout 2m").await?;
    let prometheus = Prometheus::start(&env.cluster, &env.namespace).await?;
    expect(&prometheus, "count(up == 1) == 8", has_number).await?;

    fixture.mark_fault();
    faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_failover().await?;
    fixture.recover().await?;
    let ours = format!("cluster_namespace=\"{}\"", env.namespace);
    let counted = format!(
        "standby_operator_cluster_failovers_total{{{ours}, cluster_name=\"db\", kind=\"failover\"}} > 0"
    );
    expect(&prometheus, &counted, has_number).await?;
    check_panels(&prometheus, &env.namespace).await?;
    let only_the_failover = |alerts: &[Sample]| {
        matches!(alerts, [alert] if alert.metric["alertname"] == "StandbyClusterFailedOver"
            && alert.metric["cluster_name"] == "db")
    };
    // Includes pending alerts. The load's rejected requests and a busy disk may raise the nodes'.
    let alerts = format!("ALERTS{{{ours}, alertname=~\"Standby(Cluster|Certificate).*\"}}");
    expect(&prometheus, &alerts, only_the_failover).await?;
    fixture.finish().await?;

    api.shell(&env.namespace, "kubectl delete sbc zodb").await?;
    let series = format!("{{job=\"operator\", {ours}, cluster_name=\"zodb\"}}");
    expect(&prometheus, &series, <[Sample]>::is_empty).await?;

    let down = "ALERTS{alertname=\"StandbyOperatorDown\"}";
    expect(&prometheus, down, <[Sample]>::is_empty).await?;
    operator::scale_operator(&env.cluster, 0).await?;
    expect(&prometheus, down, has_number).await?;
    let log = prometheus.log()?;
    ensure(!log.contains("Evaluating rule failed"), || log.clone())
}

/// Only a cluster with a tenant quota has the metrics of tenants.
async fn create_shared_store(env: &TestEnv) -> Result<()> {
    store_secret(env, "root", json!({"password": ROOT_PASSWORD})).await?;
    let single = manifest("shared").replace("instances: 3", "instances: 1");
    let options = "  durability: Available
  etcd: {tenantQuota: 16Mi, autoCompactionRetention: 5m, auth: {rootPasswordSecret: {name: root}}}
";
    let db = env.database_with(&(single + options)).await?;
    let mut admin = connect(&db.target().await?, Some(("root", ROOT_PASSWORD))).await?;
    add_tenant(&mut admin, "a", None).await?;
    admin.put("/a/key", "value", None).await?;
    Ok(())
}

async fn check_panels(prometheus: &Prometheus, namespace: &str) -> Result<()> {
    let dashboard: Value = serde_json::from_str(DASHBOARD)?;
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let targets = panels.filter_map(|panel| panel["targets"].as_array());
    let queries = targets
        .flatten()
        .filter_map(|target| target["expr"].as_str());
    let queries: Vec<&str> = queries.collect();
    ensure(!queries.is_empty(), || "no panel has a query".to_owned())?;
    for query in queries {
        let of_zodb = ["standby_zeo_", "_operator_group_", "_operator_backup_"];
        let is_zeo = of_zodb.iter().any(|prefix| query.contains(prefix));
        let cluster = if is_zeo {
            "zodb"
        } else if query.contains("standby_etcd_tenant_") {
            "shared"
        } else {
            "db"
        };
        let query = query
            .replace("$namespace", namespace)
            .replace("$cluster", cluster)
            .replace("$__rate_interval", "5m");
        // The ZEO cluster is idle, so its quantiles are NaN.
        let has_data = |found: &[Sample]| has_number(found) || (is_zeo && !found.is_empty());
        expect(prometheus, &query, has_data).await?;
    }
    Ok(())
}

fn has_number(samples: &[Sample]) -> bool {
    let is_number = |sample: &Sample| sample.value.1.parse().is_ok_and(f64::is_finite);
    samples.iter().any(is_number)
}

/// Waits until the result of `query` passes `check`.
async fn expect(
    prometheus: &Prometheus,
    query: &str,
    check: impl Fn(&[Sample]) -> bool,
) -> Result<()> {
    poll_until(query, FAILOVER_TIMEOUT, async || {
        match prometheus.query(query).await {
            Ok(samples) if check(&samples) => Ok(()),
            other => Err(format!("{other:?}; log: {:?}", prometheus.log())),
        }
    })
    .await
}
