//! The production checklist's sample of each interface does what the checklist says, and the
//! checklist's own commands work.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::json;
use standby_api::backup::CONDITION_BACKED_UP;
use standby_e2e::backups::with_store;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, RECORD_TIMEOUT};
use standby_e2e::load::netns::spawn_in;
use standby_e2e::load::records::{Reader, RecordClient, Records};
use standby_e2e::prometheus::Prometheus;
use standby_e2e::{faults, manual};
use standby_workload::Target;
use tokio::sync::oneshot;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store, existing, plugin};

const ETCD_SAMPLE: &str = include_str!("../../../../docs/samples/production-etcd.yaml");
const ZEO_SAMPLE: &str = include_str!("../../../../docs/samples/production-zeo.yaml");

pub async fn run(env: &TestEnv) -> Result<()> {
    let sample = match env.interface {
        Interface::Etcd => ETCD_SAMPLE,
        Interface::Zeo => ZEO_SAMPLE,
    };
    let mut store = Store::start(env).await?;
    let manifest = with_store(sample, &store.server);
    let db = Database::apply(&env.cluster, &env.namespace, &manifest).await?;
    db.wait_for_relays().await?;
    backups::wait_until_archiving(&db).await?;
    let mut records = Records::new(100);
    let target = db.target_of("relay").await?;
    records.write(&target, 10).await?;

    check_pods(&db).await?;
    records.write_during(&target, rehearse(env, &db)).await?;
    check_restore(env, &db, &records).await?;
    Box::pin(check_monitoring(&db, &mut store, &mut records)).await?;
    Box::pin(check_silent_host(&db, &target)).await?;
    records.write(&target, 10).await?;
    records.expect_copy("relay", &target).await?;
    check_exclusive_hosts(&db).await?;
    Box::pin(check_deletion(&db, &manifest, &records)).await
}

async fn shell(db: &Database<'_>, commands: &str) -> Result<String> {
    db.cluster.api.shell(&db.namespace, commands).await
}

/// Each node has a host of its own, the sample's resources, and its retention of history.
async fn check_pods(db: &Database<'_>) -> Result<()> {
    let resources = json!({
        "requests": {"cpu": "500m", "memory": "1Gi"}, "limits": {"memory": "1Gi"},
    });
    let history = match db.interface {
        Interface::Etcd => "--auto-compaction-retention",
        Interface::Zeo => "--zeo-pack-schedule=0 3 * * 6",
    };
    let mut hosts = BTreeSet::new();
    for node in db.status().await?.nodes {
        let pod = db.pod(&node.name).await?.spec.unwrap_or_default();
        let container = json!(pod.containers[0]);
        let is_configured = container["args"].to_string().contains(history);
        ensure(container["resources"] == resources && is_configured, || {
            format!("{} runs {container}", node.name)
        })?;
        hosts.extend(pod.node_name);
    }
    ensure(hosts.len() == 3, || format!("the nodes run on {hosts:?}"))
}

/// The steps below "Before the first real write", except the restore.
async fn rehearse(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let step = |start: &str| {
        let command = manual::command("production.md", "Before the first real write", start);
        command.map(|command| {
            command
                .replace("NAME", &db.name)
                .replace("kubectl standby ", "")
        })
    };
    let status = plugin(env, &step("kubectl standby status")?).await?;
    for condition in ["Ready", "Safe", CONDITION_BACKED_UP] {
        let is_true = |line: &str| line.split_whitespace().take(2).eq([condition, "True"]);
        ensure(status.lines().any(is_true), || {
            format!("{condition} is not True")
        })?;
    }
    let namespace = format!("kubectl delete namespace {} --dry-run=server", db.namespace);
    for command in [step("kubectl delete sbc")?, namespace] {
        // The policy for namespaces starts to apply up to 30 s after the CRD is installed.
        let is_refused = async || match shell(db, &command).await {
            Err(error) if error.to_string().contains("deletionProtection") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        poll_until(&command, CLUSTER_READY_TIMEOUT, is_refused).await?;
    }
    let before = db.primary().await?.name_any();
    plugin(env, &step("kubectl standby switchover")?).await?;
    ensure(db.primary().await?.name_any() != before, || {
        format!("{before} is still primary")
    })?;
    plugin(env, &step("kubectl standby backup")?).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

/// A restore under another name has every write. Its manifest requires encrypted objects.
async fn check_restore(env: &TestEnv, db: &Database<'_>, records: &Records) -> Result<()> {
    backups::wait_until_restorable(db).await?;
    let restore = format!("restore copy --from {}", db.name);
    let manifest = plugin(env, &restore).await?;
    ensure(
        manifest.contains("encryptionSecret") && !manifest.contains("requireEncryption: false"),
        || "the restore accepts unencrypted objects".to_owned(),
    )?;
    plugin(env, &format!("{restore} --apply --wait --timeout 4m")).await?;
    let copy = existing(env, "copy");
    records.expect_copy("copy", &copy.target().await?).await?;
    let delete = "kubectl delete sbc copy && kubectl delete pvc,secret -l standby.dev/cluster=copy";
    shell(db, delete).await.map(drop)
}

/// The nodes have taken over the limits, and no alert is even pending. When the store fails, only
/// the backups' alert shows it.
async fn check_monitoring(
    db: &Database<'_>,
    store: &mut Store,
    records: &mut Records,
) -> Result<()> {
    let prometheus = Prometheus::start(db.cluster, &db.namespace).await?;
    let expect = async |query: &str| {
        let has_result = async || match prometheus.query(query).await {
            Ok(samples) if !samples.is_empty() => Ok(()),
            other => {
                let alerts = prometheus.query("ALERTS").await;
                Err(format!("{other:?}; alerts: {alerts:?}"))
            }
        };
        poll_until(query, CLUSTER_READY_TIMEOUT, has_result).await
    };
    let ours = format!(
        "cluster_namespace='{}', cluster_name='{}'",
        db.namespace, db.name
    );
    let on_all_nodes = |metric: &str, test: &str| format!("count({metric}{{{ours}}} {test}) == 3");
    // Without a memory limit, the budget is 256 MiB.
    let budget = on_all_nodes("standby_node_response_budget_bytes", "< 2^28");
    expect(&budget).await?;
    if db.interface == Interface::Etcd {
        let quota = on_all_nodes("etcd_server_quota_backend_bytes", "== 3 * 2^30");
        expect(&quota).await?;
    }
    let ready =
        format!("standby_operator_cluster_condition{{{ours}, condition='Ready', status='True'}}");
    // A busy test machine may raise the alerts about slow nodes.
    let alerts = format!("ALERTS{{{ours}, alertname!~'.*Slow.*'}}");
    expect(&format!("{ready} unless on () {alerts}")).await?;

    store
        .server
        .stop()
        .await
        .map_err(|error| Error::Unexpected(format!("{error:#}")))?;
    records.write(&db.target().await?, 1).await?;
    let failing = format!("ALERTS{{{ours}, alertname='StandbyBackupFailing', severity='warning'}}");
    expect(&format!("{ready} and on () {failing}")).await?;
    store
        .server
        .restart()
        .await
        .map_err(|error| Error::Unexpected(format!("{error:#}")))?;
    backups::wait_until_archiving(db).await
}

/// No client of `target` hangs on a connection to a host that has lost power.
async fn check_silent_host(db: &Database<'_>, target: &Target) -> Result<()> {
    let lost = db.primary().await?;
    let host = faults::host_of(db.cluster, &db.replica().await?)?.node();
    Reader::start(&host, target.clone(), 0)
        .await?
        .finish()
        .await?;
    let ((connected, is_connected), (silent, is_silent)) = (oneshot::channel(), oneshot::channel());
    let target = target.clone();
    let clients = spawn_in(format!("/run/netns/{host}"), async move || {
        let mut client = RecordClient::writer(&target).await?;
        client.position().await?;
        let _ = connected.send(());
        is_silent.await?;
        // The request may fail, but must not wait for its timeout.
        tokio::time::timeout(RECORD_TIMEOUT * 4 / 5, client.position())
            .await
            .map(drop)
            .map_err(|_| Error::Unexpected("a client hangs".to_owned()))?;
        Ok(())
    });
    let fault = async {
        is_connected.await?;
        faults::host_of(db.cluster, &lost)?.power_off().await?;
        db.wait_for_demotion(&[lost.name_any()]).await?;
        let _ = silent.send(());
        Ok(())
    };
    tokio::try_join!(clients, fault)?;
    faults::heal(db.cluster).await?;
    db.wait_until_healthy(&lost.name_any()).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

/// A fourth node stays pending rather than share one of the three hosts.
async fn check_exclusive_hosts(db: &Database<'_>) -> Result<()> {
    db.patch_spec(&json!({"instances": 4})).await?;
    let is_refused = |pod: &Pod| {
        let conditions = json!(pod.status)["conditions"].to_string();
        let found = conditions.contains("anti-affinity");
        found.then_some(()).ok_or(conditions)
    };
    let api = &db.cluster.api;
    let name = format!("{}-4", db.name);
    let what = "the scheduler to refuse the fourth node";
    api.wait_for(what, (&db.namespace, &name), FAILOVER_TIMEOUT, is_refused)
        .await?;
    db.patch_spec(&json!({"instances": 3})).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

/// A deliberate deletion keeps the volumes. Without them too, the same manifest restores the data.
async fn check_deletion(db: &Database<'_>, manifest: &str, records: &Records) -> Result<()> {
    backups::wait_until_restorable(db).await?;
    db.patch_spec(&json!({"deletionProtection": false})).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let name = &db.name;
    let delete = format!(
        "kubectl delete sbc {name} --cascade=foreground\n\
         kubectl wait --for=jsonpath={{.status.phase}}=Bound pvc {name}-1 {name}-2 {name}-3\n\
         kubectl delete pvc {name}-1 {name}-2 {name}-3"
    );
    shell(db, &delete).await?;
    Database::apply(db.cluster, &db.namespace, manifest).await?;
    records.expect_copy(name, &db.target().await?).await
}
