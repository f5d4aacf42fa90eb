//! The relay, a replica group, backups and etcd's users work together through a failover, a rolling
//! update and a restore. Both the cluster's and the operator's namespace deny all traffic by
//! default, and only the pod that `clientsFrom` names is admitted.

use etcd_client::{ConnectOptions, UserAddOptions};
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER, RELAY};
use standby_e2e::error::{Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::{
    CHECKED_LOAD_PAUSE, CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, LONG_PUT_TIMEOUT,
};
use standby_e2e::load::records::{Records, position};
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::{faults, paths};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::runner::TestEnv;
use crate::support::backups::{self, Store, plugin};
use crate::support::client_pod::ClientPod;
use crate::support::groups::{self, GROUP};

const POLICY: &str = "  networkPolicy: {egress: true, clientsFrom: [{podLabels: {app: client}}]}\n";
const AUTH: &str = "  etcd: {auth: {rootPasswordSecret: {name: root}}}\n";
const PASSWORD: &str = "root-password";

pub async fn run(env: &TestEnv) -> Result<()> {
    set_operator_egress(env, true).await?;
    let outcome = Box::pin(under_default_deny(env)).await;
    let remove = "kubectl delete networkpolicy deny --ignore-not-found";
    env.cluster.api.shell(OPERATOR_NAMESPACE, remove).await?;
    set_operator_egress(env, false).await?;
    outcome
}

async fn under_default_deny(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    deny_by_default(env).await?;
    let store = Store::start(env).await?;
    api.shell(
        &env.namespace,
        &format!("kubectl create secret generic root --from-literal=password={PASSWORD}"),
    )
    .await?;
    let auth = if env.interface == Interface::Etcd {
        AUTH
    } else {
        ""
    };
    let manifest = format!(
        "{}{POLICY}{auth}{RELAY}  replicaGroups: [{{name: {GROUP}}}]\n",
        store.sample()
    );
    let (db, client, stranger) = tokio::try_join!(
        env.database_with(&manifest),
        ClientPod::start(env, "client"),
        ClientPod::start(env, "stranger")
    )?;
    db.wait_for_relays().await?;
    groups::wait_in_sync(&db, GROUP, 1).await?;
    backups::wait_until_archiving(&db).await?;
    expect_isolation(&db, &client, &stranger).await?;
    add_user(&db, &client).await?;

    let records = write_during(&db, &client, Records::new(200), fail_over(&db)).await?;
    let records = write_during(&db, &client, records, roll(&db)).await?;
    expect_records(
        &db,
        &client,
        &records,
        &["rw", "ro", &format!("{GROUP}-ro")],
    )
    .await?;

    backups::wait_until_restorable(&db).await?;
    let copy = env
        .interface
        .select_in(&(store.small_sample() + POLICY + auth));
    let file = store.save("db.yaml", &copy)?;
    let restore = format!("restore copy --from-file {file} --apply --wait --timeout 4m");
    tokio::try_join!(
        plugin(env, &restore),
        plugin(env, "backup db --verify --wait --timeout 4m")
    )?;
    let copy = backups::existing(env, "copy");
    expect_records(&copy, &client, &records, &["rw"]).await
}

async fn set_operator_egress(env: &TestEnv, enabled: bool) -> Result<()> {
    let chart = paths::chart().display().to_string();
    let value = format!("--set=networkPolicy.egress.enabled={enabled}");
    let arguments = [
        "upgrade",
        RELEASE,
        &chart,
        "-n",
        OPERATOR_NAMESPACE,
        "--reuse-values",
        "--force-conflicts",
        &value,
    ];
    env.cluster.api.helm(&arguments).await.map(drop)
}

async fn deny_by_default(env: &TestEnv) -> Result<()> {
    let deny = json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]});
    // Both applications may connect anywhere, so only the cluster's policies tell them apart.
    let applications = json!({"matchExpressions": [{"key": "app", "operator": "Exists"}]});
    let allow = json!({"podSelector": applications, "policyTypes": ["Egress"], "egress": [{}]});
    for (namespace, name, spec) in [
        (OPERATOR_NAMESPACE, "deny", &deny),
        (&env.namespace, "deny", &deny),
        (&env.namespace, "applications", &allow),
    ] {
        let policy = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": name, "namespace": namespace}, "spec": spec,
        });
        env.cluster.api.apply_text(&policy.to_string()).await?;
    }
    Ok(())
}

fn write_services(db: &Database<'_>) -> &'static [&'static str] {
    match db.interface {
        Interface::Etcd => &["relay", "rw", "ha"],
        Interface::Zeo => &["relay", "rw"],
    }
}

async fn expect_isolation(
    db: &Database<'_>,
    client: &ClientPod,
    stranger: &ClientPod,
) -> Result<()> {
    let primary = pod_address(&db.primary().await?)?.to_owned();
    let port = |port: u16| format!("{primary}:{port}");
    let write = db.interface.read_write_port();
    let read = db.interface.read_only_port();
    let group = db.service_address(&format!("{GROUP}-ro")).await?;
    let mut for_clients = vec![port(write), format!("{group}:{read}")];
    for kind in write_services(db) {
        for_clients.push(format!("{}:{write}", db.service_address(kind).await?));
    }
    // kube-proxy rejects connections until it knows a Service's endpoints.
    let reachable = async || {
        client
            .expect_access(&for_clients, &[])
            .await
            .map_err(|error| error.to_string())
    };
    poll_until("the Services", FAILOVER_TIMEOUT, reachable).await?;
    let internal = [2380, 2381, 2383].map(port);
    let metrics = [port(2382)];
    tokio::try_join!(
        client.expect_access(&metrics, &internal),
        stranger.expect_access(&metrics, &for_clients)
    )
    .map(drop)
}

/// Checks that the cluster's client certificate has no rights in etcd, and then grants them.
async fn add_user(db: &Database<'_>, client: &ClientPod) -> Result<()> {
    if db.interface != Interface::Etcd {
        return Ok(());
    }
    let target = db.target().await?;
    let user = "client.standby.dev";
    let grant = async move || {
        let options = ConnectOptions::new()
            .with_timeout(LONG_PUT_TIMEOUT)
            .with_user("root", PASSWORD);
        let log_in = async || {
            target
                .client(options.clone())
                .await
                .map_err(|error| error.to_string())
        };
        let mut root = poll_until("root to log in", FAILOVER_TIMEOUT, log_in).await?;
        let before = format!("{:?}", position(&target).await);
        ensure(before.contains("permission denied"), || {
            format!("{user} read {before}")
        })?;
        root.user_add(user, "", Some(UserAddOptions::new().with_no_pwd()))
            .await?;
        root.user_grant_role(user, "root").await?;
        Ok(())
    };
    client.spawn(grant).await
}

/// Writes through each Service in turn, before, during and after `action`.
async fn write_during(
    db: &Database<'_>,
    client: &ClientPod,
    mut records: Records,
    action: impl Future<Output = Result<()>>,
) -> Result<Records> {
    let mut targets = Vec::new();
    for kind in write_services(db) {
        targets.push(db.target_of(kind).await?);
    }
    let ((started, first_round), (stop, mut stopped)) =
        (oneshot::channel::<()>(), oneshot::channel::<()>());
    let writer = client.spawn(async move || {
        let mut started = Some(started);
        loop {
            let is_last = stopped.try_recv() != Err(TryRecvError::Empty);
            for target in &targets {
                records.write(target, 3).await?;
                tokio::time::sleep(CHECKED_LOAD_PAUSE * 3).await;
            }
            drop(started.take());
            if is_last {
                return Ok(records);
            }
        }
    });
    // Ends when the sender is dropped, also if the writer has failed.
    let _ = first_round.await;
    Box::pin(action).await?;
    drop(stop);
    writer.await
}

async fn fail_over(db: &Database<'_>) -> Result<()> {
    let epoch = db.status().await?.epoch.unwrap_or_default();
    faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
    let failover = db.wait_for_failover_after(epoch).await?;
    db.wait_until_healthy(&failover.from).await
}

async fn roll(db: &Database<'_>) -> Result<()> {
    let mut pods = Vec::new();
    for name in ["db-1", "db-2", "db-3", &format!("db-{GROUP}-1")] {
        pods.push(db.pod(name).await?);
    }
    db.patch_spec(&json!({"resources": {"requests": {"memory": "65Mi"}}}))
        .await?;
    for pod in &pods {
        db.wait_for_replacement(pod).await?;
    }
    groups::wait_in_sync(db, GROUP, 1).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await
}

async fn expect_records(
    db: &Database<'_>,
    client: &ClientPod,
    records: &Records,
    services: &[&str],
) -> Result<()> {
    for kind in services {
        let name = format!("{}-{kind}", db.name);
        let records = records.clone();
        let target = db.target_of(kind).await?;
        client
            .spawn(async move || records.expect_copy(&name, &target).await)
            .await?;
    }
    Ok(())
}
