//! A cluster with `spec.etcd.auth` never serves anonymous clients. Two tenants with certificates, set
//! up with Kamaji's calls, and one with a password stay confined to their prefixes through a killed
//! primary. The root password can be rotated, and appears in no object or log.

use etcd_client::{Client, DeleteOptions, GetOptions};
use kube::ResourceExt;
use serde_json::json;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POD_REPLACED_TIMEOUT};
use standby_testkit::Ca;

use crate::runner::TestEnv;
use crate::support::auth::{
    add_tenant, certify, connect, expect_error, store_secret, try_connect, unexpected,
};

const OPTIONS: &str = "  tls: {clientCASecret: {name: tenant-ca}}
  etcd: {auth: {rootPasswordSecret: {name: root}}}
";
const PASSWORDS: [&str; 2] = ["first-Xq7-root-pw", "second-Xq7-root-pw"];
const DENIED: &str = "etcdserver: permission denied";
const FAILED: &str = "etcdserver: authentication failed";

pub async fn run(env: &TestEnv) -> Result<()> {
    let ca = Ca::new("tenants");
    store_secret(env, "tenant-ca", json!({"ca.crt": ca.own.0})).await?;
    store_secret(env, "root", json!({"password": PASSWORDS[0]})).await?;
    let db = Database::submit(&env.cluster, &env.namespace, &(manifest("db") + OPTIONS)).await?;
    expect_auth_from_the_start(&db).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let service = db.target().await?;
    let mut admin = connect(&certify(&ca, &service, "root")?, None).await?;
    let mut tenants = Vec::new();
    for name in ["a", "b"] {
        add_tenant(&mut admin, name, None).await?;
        tenants.push((name, connect(&certify(&ca, &service, name)?, None).await?));
    }
    add_tenant(&mut admin, "c", Some("of c")).await?;
    // This client does not renew its token.
    tenants.push(("c", connect(&service, Some(("c", "of c"))).await?));
    for (name, client) in &tenants {
        expect_confined(client, name, "before").await?;
    }

    let epoch = db.status().await?.epoch.unwrap_or(0);
    let primary = db.primary().await?;
    faults::kill_container(&env.cluster, &primary, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    for (name, client) in &tenants {
        expect_confined(client, name, "after").await?;
    }
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    expect_confined_on_every_node(&db).await?;

    let mut admin = connect(&certify(&ca, &service, "root")?, None).await?;
    remove_tenant(&mut admin, "a").await?;
    expect_error(tenants[0].1.get("/a/before", None).await, DENIED)?;
    rotate_root_password(env, &db).await
}

/// Sends requests with the cluster's own client certificate, which names no user, to every pod from
/// its start until all of them enforce auth.
async fn expect_auth_from_the_start(db: &Database<'_>) -> Result<()> {
    poll_until(
        "all nodes to enforce auth",
        POD_REPLACED_TIMEOUT,
        async || {
            let mut answers = Vec::new();
            for (pod, target) in db.targets_of_pods().await.unwrap_or_default() {
                let client = target.quick_client().await;
                let mut client = client.map_err(|error| error.to_string())?;
                let read = GetOptions::new().with_serializable();
                match (
                    client.put("k", "", None).await,
                    client.get("k", Some(read)).await,
                ) {
                    (Err(_), Err(error)) => answers.push(error.to_string()),
                    served => return Ok(Err(unexpected((pod, served)))),
                }
            }
            let denied = answers
                .iter()
                .filter(|answer| answer.contains(DENIED))
                .count();
            (denied == 3).then_some(Ok(())).ok_or(answers.join("; "))
        },
    )
    .await?
}

async fn remove_tenant(admin: &mut Client, name: &str) -> Result<()> {
    admin.role_delete(name).await?;
    let prefix = DeleteOptions::new().with_prefix();
    let deleted = admin.delete(format!("/{name}/"), Some(prefix)).await?;
    ensure(deleted.deleted() == 2, || format!("{deleted:?}"))?;
    admin.user_delete(name).await?;
    Ok(())
}

async fn expect_confined(client: &Client, name: &str, key: &str) -> Result<()> {
    poll_until(
        &format!("a write by {name}"),
        FAILOVER_TIMEOUT,
        async || {
            let mut client = client.clone();
            let written = client.put(format!("/{name}/{key}"), "", None).await;
            written.map(drop).map_err(|error| format!("{error:?}"))
        },
    )
    .await?;
    let mut client = client.clone();
    let found = client.get(format!("/{name}/before"), None).await?;
    ensure(found.count() == 1, || format!("{name} lost its key"))?;
    let other = if name == "a" {
        "/b/before"
    } else {
        "/a/before"
    };
    expect_error(client.get(other, None).await, DENIED)?;
    expect_error(client.put(other, "", None).await, DENIED)?;
    let all = GetOptions::new().with_all_keys();
    expect_error(client.get("", Some(all)).await, DENIED)?;
    expect_error(client.compact(1, None).await, DENIED)?;
    expect_error(client.user_grant_role(name, "root").await, DENIED)
}

async fn expect_confined_on_every_node(db: &Database<'_>) -> Result<()> {
    let read = || Some(GetOptions::new().with_serializable());
    for target in db.targets_of_pods().await?.values() {
        let mut client = connect(target, Some(("c", "of c"))).await?;
        client.get("/c/before", read()).await?;
        expect_error(client.get("/a/before", read()).await, DENIED)?;
    }
    Ok(())
}

async fn rotate_root_password(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let service = db.target().await?;
    let primary = db.primary().await?;
    connect(&service, Some(("root", PASSWORDS[0]))).await?;
    store_secret(env, "root", json!({"password": PASSWORDS[1]})).await?;
    // Changing a pod makes the kubelet update its volumes at once.
    let touch = format!("kubectl annotate pod {} test=rotated", primary.name_any());
    env.cluster.api.shell(&env.namespace, &touch).await?;
    connect(&service, Some(("root", PASSWORDS[1]))).await?;
    expect_error(
        try_connect(&service, Some(("root", PASSWORDS[0]))).await,
        FAILED,
    )?;
    let now = db.primary().await?;
    ensure(now.uid() == primary.uid(), || "a pod was replaced".into())?;

    let dump = "kubectl get pods,events,standbyclusters,standbyviews -o json; \
                for pod in $(kubectl get pods -o name); do kubectl logs $pod; done";
    let dump = env.cluster.api.shell(&env.namespace, dump).await?;
    ensure(dump.contains("authentication is enabled"), || {
        "no node logged the rotation".to_owned()
    })?;
    ensure(
        !PASSWORDS.iter().any(|password| dump.contains(password)),
        || "the root password is in an object or a log".to_owned(),
    )
}
