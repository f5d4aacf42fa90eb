//! cert-manager issues the manual's certificates, which count on the client ports only. It renews the
//! CA's, the server's and the applications' under load, and no request fails. After a new CA key, the
//! manual's remedy works. No pod restarts.

use std::cell::Cell;
use std::time::Duration;

use etcd_client::{Permission, UserAddOptions};
use futures::future::try_join_all;
use kube::ResourceExt;
use serde_json::json;
use standby_e2e::command::{self, poll_until};
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::interface::Interface;
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::{
    CHECKED_LOAD_PAUSE, CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POD_REPLACED_TIMEOUT,
};
use standby_e2e::load::records::{RecordClient, Records, position};
use standby_e2e::manual;
use standby_workload::{Target, Tls};

use crate::runner::TestEnv;
use crate::support::cert_manager::{self, credentials, renew, using};

/// Allows for compiling cert-manager.
pub const TIMEOUT: Duration = Duration::from_mins(30);

const CA: &str = "tenant-ca";
const SERVER: &str = "db-server";
const WRITER: &str = "tenant-a";
const READER: &str = "tenant-b";
/// The first record of the connection that stays open, far above those of the others.
const FIRST_HELD_RECORD: u64 = 1_000_000;
const RECORD_BYTES: usize = 100;
const PODS: &str = "kubectl get pods -l standby.dev/cluster -o \
    'jsonpath={.items[*].metadata.uid} {.items[*].status.containerStatuses[*].containerID}'";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    cert_manager::install(env).await?;
    let db = start(env).await?;
    let pods = api.shell(namespace, PODS).await?;
    let first = credentials(env, WRITER).await?;
    check_other_ports(&db, &first).await?;
    check_cluster_certificate(&db, &first).await?;
    let service = db.target().await?;
    if env.interface == Interface::Etcd {
        enable_auth(&using(&service, &first)).await?;
    }

    let mut records = Records::new(RECORD_BYTES);
    let done = Cell::new(false);
    let renewal = async {
        renew(env, CA).await?;
        renew_issued(env).await?;
        wait_for_server_certificate(env, &db).await?;
        done.set(true);
        Ok(())
    };
    let load = run_load(env, &service, &mut records, &done);
    tokio::try_join!(Box::pin(load), Box::pin(renewal))?;
    let second = credentials(env, WRITER).await?;
    let is_new = second.authority != first.authority && second.key != first.key;
    ensure(is_new, || format!("{WRITER} has its old CA or key"))?;
    for tls in [&first, &second] {
        expect_records(&db, &records, tls).await?;
    }
    if env.interface == Interface::Etcd {
        let reader = using(&service, &credentials(env, READER).await?);
        let answer = format!("{:?}", records.try_write(&reader).await);
        ensure(answer.contains("permission denied"), || {
            format!("a write by {READER} returned {answer}")
        })?;
    }

    replace_ca_key(env, &db, &second).await?;
    let third = credentials(env, WRITER).await?;
    records.write(&using(&service, &third), 1).await?;
    expect_records(&db, &records, &third).await?;
    let now = api.shell(namespace, PODS).await?;
    ensure(now == pods, || {
        format!("pods restarted: {pods} became {now}")
    })
}

/// Creates the cluster before its certificates, both as the manual has them.
async fn start(env: &TestEnv) -> Result<Database<'_>> {
    let examples = manual::examples("security.md", "Certificates")?;
    let tls = examples.iter().find(|example| example.starts_with("tls:"));
    let tls = tls.ok_or_else(|| Error::Unexpected("the manual has no spec.tls".to_owned()))?;
    // The policy would drop connections to the peer and control ports before TLS rejects them.
    let options = format!(
        "  {}networkPolicy: {{enabled: false}}\n",
        tls.replace('\n', "\n  ")
    );
    let text = env.interface.select_in(&(manifest("db") + &options));
    let db = Database::submit(&env.cluster, &env.namespace, &text).await?;
    let missing = [SERVER, CA].map(|name| format!("Secret {name} does not exist"));
    db.wait_for_status("a missing Secret to be named", FAILOVER_TIMEOUT, |status| {
        let seen = json!(status.conditions).to_string();
        let is_named = missing.iter().any(|name| seen.contains(name));
        is_named.then_some(()).ok_or(seen)
    })
    .await?;

    let example = manual::example("security.md", "cert-manager")?;
    let example = example.replace(".shop.", &format!(".{}.", env.namespace));
    let application = example.rsplit("---\n").next().unwrap_or_default();
    let reader = application.replace(WRITER, READER);
    cert_manager::issue(env, &format!("{example}---\n{reader}")).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    Ok(db)
}

/// Gives each application a user of its own.
async fn enable_auth(target: &Target) -> Result<()> {
    let mut admin = target.long_timeout_client().await?;
    let users = [
        ("root", None),
        (WRITER, Some(Permission::read_write("record/"))),
        (READER, Some(Permission::read("record/"))),
    ];
    for (name, permission) in users {
        let options = UserAddOptions::new().with_no_pwd();
        admin.user_add(name, "", Some(options)).await?;
        admin.role_add(name).await?;
        if let Some(permission) = permission {
            let prefix = permission.with_prefix();
            admin.role_grant_permission(name, prefix).await?;
        }
        admin.user_grant_role(name, name).await?;
    }
    admin.auth_enable().await?;
    Ok(())
}

/// Writes on one connection that stays open, and writes and reads on new ones with the current
/// content of the Secrets. Any failure is an error.
async fn run_load(
    env: &TestEnv,
    service: &Target,
    records: &mut Records,
    done: &Cell<bool>,
) -> Result<()> {
    let current = async |name: &str| {
        credentials(env, name)
            .await
            .map(|credentials| using(service, &credentials))
    };
    let mut held = RecordClient::writer(&current(WRITER).await?).await?;
    let data = standby_zeo_load::record(std::iter::empty(), RECORD_BYTES);
    let mut next = FIRST_HELD_RECORD;
    while !done.get() {
        held.put(next, &data).await?;
        next += 1;
        records.try_write(&current(WRITER).await?).await?;
        position(&current(READER).await?).await?;
        tokio::time::sleep(CHECKED_LOAD_PAUSE).await;
    }
    for number in FIRST_HELD_RECORD..next {
        let found = held.get(number).await?;
        ensure(found.as_ref() == Some(&data), || {
            format!("the acknowledged record {number} is missing or wrong")
        })?;
    }
    let rounds = next - FIRST_HELD_RECORD;
    eprintln!("       {rounds} rounds of two writes and a read during the renewals");
    Ok(())
}

/// Renews all certificates that the CA has issued.
async fn renew_issued(env: &TestEnv) -> Result<()> {
    let all = [SERVER, WRITER, READER].map(|name| renew(env, name));
    try_join_all(all).await.map(drop)
}

/// Waits until every node serves the certificate that is in the Secret.
async fn wait_for_server_certificate(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let wanted = credentials(env, SERVER).await?;
    for node in db.status().await?.nodes {
        let pod = db.pod(&node.name).await?;
        // The handshake fails for lack of a client certificate, but the node has sent its own.
        let connect = format!(
            "openssl s_client -showcerts -servername {} -connect {}:{} </dev/null 2>&1 || true",
            wanted.server_name,
            pod_address(&pod)?,
            db.interface.read_only_port(),
        );
        let what = format!("{} to serve the new certificate", node.name);
        poll_until(&what, POD_REPLACED_TIMEOUT, async || {
            let served = command::run("bash", &["-c", &connect]).await;
            let served = served.map_err(|error| error.to_string())?;
            let is_new = served.contains(wanted.certificate.trim());
            is_new.then_some(()).ok_or(served)
        })
        .await?;
    }
    Ok(())
}

/// Every node has the records, and shows them to a client with these credentials.
async fn expect_records(db: &Database<'_>, records: &Records, tls: &Tls) -> Result<()> {
    let targets = db.targets_of_pods().await?;
    ensure(targets.len() == 3, || format!("{} pods run", targets.len()))?;
    for (pod, target) in targets {
        records.expect_copy(&pod, &using(&target, tls)).await?;
    }
    Ok(())
}

/// Renews the CA with cert-manager's default policy, which locks `old` out, and then the rest.
async fn replace_ca_key(env: &TestEnv, db: &Database<'_>, old: &Tls) -> Result<()> {
    // Changing a pod makes the kubelet update its volumes at once.
    let update_volumes = async |step: &str| {
        let touch = format!("kubectl annotate pods -l standby.dev/cluster --overwrite test={step}");
        env.cluster.api.shell(&env.namespace, &touch).await
    };
    cert_manager::patch(env, CA, &json!({"privateKey": null})).await?;
    renew(env, CA).await?;
    update_volumes("ca").await?;
    for (pod, target) in db.targets_of_pods().await? {
        let what = format!("{pod} to drop the old CA");
        let target = using(&target, old);
        poll_until(&what, POD_REPLACED_TIMEOUT, async || {
            let refused = position(&target).await.err();
            refused.ok_or_else(|| "it answers".to_owned())
        })
        .await?;
    }
    ensure(credentials(env, WRITER).await? == *old, || {
        format!("cert-manager reissued {WRITER} by itself, unlike the manual says")
    })?;
    renew_issued(env).await?;
    update_volumes("server").await?;
    wait_for_server_certificate(env, db).await
}

/// The cluster's own client certificate is still accepted.
async fn check_cluster_certificate(db: &Database<'_>, application: &Tls) -> Result<()> {
    let mut target = db.target().await?;
    if let Some(tls) = &mut target.tls {
        tls.authority.clone_from(&application.authority);
    }
    poll_until("a read with db-client-tls", FAILOVER_TIMEOUT, async || {
        let read = position(&target).await;
        read.map(drop).map_err(|error| format!("{error:?}"))
    })
    .await
}

/// The peer and control ports do not know the user's CA.
async fn check_other_ports(db: &Database<'_>, tls: &Tls) -> Result<()> {
    let pod = db.primary().await?;
    let file = tempfile::NamedTempFile::new().map_err(Error::file("create", "a temporary file"))?;
    let identity = format!("{}{}", tls.certificate, tls.key);
    std::fs::write(file.path(), identity).map_err(Error::file("write", file.path()))?;
    for port in [2380, 2381] {
        let connect = format!(
            "timeout 10 openssl s_client -quiet -cert {} -connect {}:{port} </dev/null 2>&1 || true",
            file.path().display(),
            pod_address(&pod)?,
        );
        let answer = command::run("bash", &["-c", &connect]).await?;
        ensure(answer.contains("alert unknown ca"), || {
            format!("port {port} of {} answered: {answer}", pod.name_any())
        })?;
    }
    Ok(())
}
