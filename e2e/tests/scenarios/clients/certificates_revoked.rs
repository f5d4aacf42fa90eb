//! The manual's command withdraws a leaked client certificate within five minutes, and closes its open
//! connections. The cluster keeps its primary, and then fails over with the new certificates.

use std::process::Stdio;
use std::time::{Duration, Instant};

use kube::ResourceExt;
use standby_api::OrderOutcome;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::fixture::{Fixture, start_workload};
use standby_e2e::kubernetes::pod_address;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::runner::TestEnv;

const COMMAND: &str = r#"kubectl annotate --overwrite standbycluster db standby.dev/revoke-certificates="$(date +%s)""#;
const LIMIT: Duration = Duration::from_mins(5);
/// A watch through the JSON gateway. An HTTP/2 client would have to answer the node's pings.
const ETCD_GREETING: &[u8] = b"POST /v3/watch HTTP/1.1\r\nHost: db\r\nContent-Length: 33\r\n\r\n\
    {\"create_request\":{\"key\":\"YQ==\"}}";
/// The handshake, and the pickled call `register('1', True)`.
const ZEO_GREETING: &[u8] =
    b"\0\0\0\x02Z5\0\0\0\x1d\x80\x03(K\x01\x89X\x08\0\0\0registerX\x01\0\0\x001\x88\x86t.";

pub async fn run(env: &TestEnv) -> Result<()> {
    ensure(
        include_str!("../../../../docs/security.md").contains(COMMAND),
        || "the manual has another command".to_owned(),
    )?;
    let db = env.database("db").await?;
    let primary = db.primary().await?;
    let leaked = env.cluster.layout.control().join("leaked.pem");
    let copy = format!(
        "kubectl get secret db-client-tls --output \
         'go-template={{{{index .data \"tls.crt\" | base64decode}}}}{{{{index .data \"tls.key\" | base64decode}}}}' > {}",
        leaked.display()
    );
    env.cluster.api.shell(&env.namespace, &copy).await?;
    let port = db.interface.read_only_port();
    let address = format!("{}:{port}", pod_address(&primary)?);
    let connect = || {
        let mut client = Command::new("openssl");
        client
            .args(["s_client", "-quiet", "-connect", &address, "-cert"])
            .arg(&leaked);
        client
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        client.kill_on_drop(true).spawn()
    };
    let greeting = if port == 2379 {
        ETCD_GREETING
    } else {
        ZEO_GREETING
    };

    let open = connect()?;
    let started = Instant::now();
    env.cluster.api.shell(&env.namespace, COMMAND).await?;
    wait_until_closed(open, greeting, LIMIT).await?;
    let closed_after = started.elapsed();
    eprintln!("the leaked certificate's connection was closed after {closed_after:.0?}");
    // Until the CA is dropped, nothing else may close that connection.
    db.wait_for_status(
        "the request to be done",
        Duration::from_secs(20),
        |status| {
            let is_done = status
                .orders
                .iter()
                .any(|row| row.outcome == OrderOutcome::Done);
            is_done.then_some(()).ok_or(format!("{:?}", status.orders))
        },
    )
    .await?;
    wait_until_closed(connect()?, greeting, Duration::from_secs(5)).await?;

    let load = start_workload(&db).await?;
    let mut fixture = Fixture::with_load(db, load).await?;
    let failovers = &fixture.before.failovers;
    ensure(
        fixture.primary_name() == primary.name_any() && failovers.is_empty(),
        || format!("the revocation has caused a failover: {failovers:?}"),
    )?;
    fixture.mark_fault();
    faults::kill_container(&env.cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture
        .wait_for_writes("primary killed after the revocation")
        .await?;
    fixture.finish().await.map(drop)
}

async fn wait_until_closed(mut client: Child, greeting: &[u8], limit: Duration) -> Result<()> {
    let mut input = client.stdin.take().expect("standard input is a pipe");
    // The write fails if the client has already exited, which the wait then sees.
    let _ = input.write_all(greeting).await;
    let exited = tokio::time::timeout(limit, client.wait()).await;
    ensure(exited.is_ok(), || {
        format!("the leaked certificate still works after {limit:?}")
    })
}
