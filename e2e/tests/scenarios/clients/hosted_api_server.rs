//! A second kube-apiserver stores its objects in a `StandbyCluster`, with the flags of the manual.
//! While the primary is killed, informers receive every acknowledged write once and in order,
//! without listing again.

use etcd_client::{ConnectOptions, GetOptions};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use standby_e2e::database::{Database, NODE_CONTAINER, RELAY, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::tail;
use standby_e2e::load::api_server::{
    History, LOG, OBJECTS, connect, start_api_server, wait_for_writes,
};
use standby_e2e::load::application::Application;
use standby_e2e::manual::client_example;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database_with(&(manifest("db") + RELAY)).await?;
    db.wait_for_relays().await?;
    let host = faults::host_of(db.cluster, &db.replica().await?)?.node();
    let application = Application::new(&db).await?.on_host(&host);
    let storage = client_example("kube-apiserver", application.directory())?;
    let _server = start_api_server(db.cluster, &application, &storage)?;
    let result = Box::pin(check(&db, &application)).await;
    if result.is_err() {
        eprintln!("{}", tail(&application.directory().join(LOG)));
    }
    result
}

async fn check(db: &Database<'_>, application: &Application) -> Result<()> {
    let api = connect(db.cluster, application).await?;
    let cached = History::default();
    let direct = History::default();
    let histories = [&cached, &direct];
    let fail_over = async {
        wait_for_writes(histories).await?;
        let epoch = db.status().await?.epoch.unwrap_or(0);
        faults::kill_container(db.cluster, &db.primary().await?, NODE_CONTAINER)?;
        let failover = db.wait_for_failover_after(epoch).await?;
        ensure(failover.from != failover.to, || {
            format!("the primary did not change: {failover:?}")
        })?;
        wait_for_writes(histories).await?;
        cached.verify("ConfigMaps").await?;
        direct.verify("Secrets").await
    };
    tokio::select! {
        result = Box::pin(fail_over) => result?,
        () = Box::pin(cached.record::<ConfigMap>(api.objects("default"))) => {}
        () = Box::pin(direct.record::<Secret>(api.objects("default"))) => {}
    }

    let mut client = db.target().await?.client(ConnectOptions::new()).await?;
    let prefix = Some(GetOptions::new().with_prefix());
    let stored = client.get("/registry/secrets/default/", prefix).await?;
    ensure(stored.kvs().len() == OBJECTS, || {
        format!("the cluster stores {} Secrets", stored.count())
    })
}
