//! A kube-apiserver and a second application run as the manual's two declared users, in a cluster
//! that only `helm template | kubectl apply --server-side` has touched. Neither can read the other's
//! keys. Objects are deleted through the API server, and one `rewind --time` brings them back, from the
//! history and from a backup. A removed user loses its access and its Secret without a restart.
//! Nothing is left behind, and `kubectl diff` is empty.

use std::path::PathBuf;

use etcd_client::{Client, GetOptions};
use serde_json::{Value, json};
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::kubernetes::{Kubernetes, tail};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::load::api_server::{self, LOG, start_api_server};
use standby_e2e::load::application::Application;
use standby_e2e::manual::{client_example, example};
use standby_e2e::{faults, paths};
use tempfile::TempDir;
use tokio::process::Child;

use crate::runner::TestEnv;
use crate::support::auth::{connect, expect_error};
use crate::support::backups::{self, Store, plugin};
use crate::support::cert_manager::{credentials, using};

const DENIED: &str = "etcdserver: permission denied";
const CONFIG_MAP_KEY: &str = "/registry/configmaps/default/settings";
const CONTAINERS: &str = "kubectl get pods -l app.kubernetes.io/component=node \
    -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'";

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let mut release = Release::new(env, &store)?;
    release.apply().await?;
    let db = backups::existing(env, "db");
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_relays().await?;
    backups::wait_until_archiving(&db).await?;
    let mut hosted = Box::pin(HostedApiServer::start(env, &db)).await?;

    Box::pin(expect_separation(env, &db, &hosted.api)).await?;
    expect_inherited_label(env).await?;
    for is_from_backup in [false, true] {
        hosted = Box::pin(undo_deletion(env, &db, &store, hosted, is_from_backup)).await?;
        release.expect_no_diff().await?;
    }

    Box::pin(remove_shop(env, &db, &mut release)).await?;
    hosted.api.kubectl(&["get", "configmap/settings"]).await?;
    hosted.stop().await?;
    Box::pin(wake_without_conflict(env, &db, &mut release)).await?;
    release.expect_no_diff().await
}

/// The chart's values, as a Git repository holds them.
struct Release<'a> {
    env: &'a TestEnv,
    values: Value,
    directory: TempDir,
}

impl<'a> Release<'a> {
    fn new(env: &'a TestEnv, store: &Store) -> Result<Self> {
        let mut values: Value =
            serde_yaml::from_str(&example("authentication.md", "Declare users")?)?;
        let sample: Value = serde_yaml::from_str(&store.sample())?;
        let spec = &mut values["spec"];
        spec["backup"] = sample["spec"]["backup"].clone();
        spec["inheritedMetadata"] = json!({"labels": {"app.kubernetes.io/part-of": "shop"}});
        // The hosts are too small for the defaults, and the namespace must be deletable.
        spec["storage"] = json!({"size": "1Gi", "deletionPolicy": "Delete"});
        spec["resources"] = json!({"requests": {"cpu": "10m"}});
        spec["deletionProtection"] = json!(false);
        Ok(Self {
            env,
            values,
            directory: TempDir::new()?,
        })
    }

    async fn apply(&self) -> Result<()> {
        self.kubectl("apply").await
    }

    /// `kubectl diff` fails if there is a difference.
    async fn expect_no_diff(&self) -> Result<()> {
        self.kubectl("diff").await
    }

    async fn kubectl(&self, verb: &str) -> Result<()> {
        let manifests = self.render().await?;
        let file = manifests.display();
        let command = format!("kubectl {verb} --server-side -f {file} >&2");
        let api = &self.env.cluster.api;
        api.shell(&self.env.namespace, &command).await.map(drop)
    }

    async fn render(&self) -> Result<PathBuf> {
        let values = self.directory.path().join("values.json");
        std::fs::write(&values, self.values.to_string())?;
        let chart = paths::cluster_chart();
        let arguments = [
            "template",
            "db",
            &chart.to_string_lossy(),
            "--skip-tests",
            "--namespace",
            &self.env.namespace,
            "--values",
            &values.to_string_lossy(),
        ];
        let manifests = self.directory.path().join("manifests.yaml");
        std::fs::write(&manifests, self.env.cluster.api.helm(&arguments).await?)?;
        Ok(manifests)
    }
}

/// A kube-apiserver with the manual's flags and the Secret of the user `kube`.
struct HostedApiServer {
    api: Kubernetes,
    application: Application,
    process: Child,
}

impl HostedApiServer {
    async fn start(env: &TestEnv, db: &Database<'_>) -> Result<Self> {
        let created = "kubectl wait --for=create secret/db-user-kube secret/db-user-shop";
        env.cluster.api.shell(&env.namespace, created).await?;
        let tls = credentials(env, "db-user-kube").await?;
        let names = [("db-relay".to_owned(), db.service_address("relay").await?)];
        let host = faults::host_of(db.cluster, &db.replica().await?)?.node();
        let application = Application::with_names(&tls, &names)?.on_host(&host);
        let flags = client_example("kube-apiserver", application.directory())?;
        // With the default of five minutes, the test would end before the first compaction.
        let flags = flags + "--etcd-compaction-interval=1s";
        let process = start_api_server(db.cluster, &application, &flags)?;
        let log = application.directory().join(LOG);
        let api = api_server::connect(db.cluster, &application).await;
        Ok(Self {
            api: api.map_err(|error| Error::Unexpected(format!("{error}\n{}", tail(&log))))?,
            application,
            process,
        })
    }

    /// Stops the API server, and fails if the store has refused it anything.
    async fn stop(mut self) -> Result<()> {
        self.process.kill().await?;
        let log = std::fs::read_to_string(self.application.directory().join(LOG))?;
        let refusal = log.lines().find(|line| line.contains(DENIED));
        ensure(refusal.is_none(), || {
            format!("the API server logged {refusal:?}")
        })
    }
}

async fn client(env: &TestEnv, db: &Database<'_>, secret: &str) -> Result<Client> {
    let tls = credentials(env, secret).await?;
    connect(&using(&db.target().await?, &tls), None).await
}

async fn expect_separation(env: &TestEnv, db: &Database<'_>, api: &Kubernetes) -> Result<()> {
    let mut kube = client(env, db, "db-user-kube").await?;
    let mut shop = client(env, db, "db-user-shop").await?;
    let mut admin = client(env, db, "db-client-tls").await?;
    api.kubectl(&["create", "configmap", "settings"]).await?;
    shop.put("/shop/cart", "full", None).await?;
    for (client, own, foreign) in [
        (&mut kube, CONFIG_MAP_KEY, "/shop/cart"),
        (&mut shop, "/shop/cart", CONFIG_MAP_KEY),
    ] {
        for reader in [&mut *client, &mut admin] {
            let found = reader.get(own, None).await?;
            ensure(found.count() == 1, || format!("{own} is missing"))?;
        }
        expect_error(client.get(foreign, None).await, DENIED)?;
        expect_error(client.delete(foreign, None).await, DENIED)?;
        let all = GetOptions::new().with_all_keys();
        expect_error(client.get("", Some(all)).await, DENIED)?;
    }

    // The API server's first round compacts nothing, and its third follows a compaction.
    poll_until("the API server to compact", COMMAND_TIMEOUT, async || {
        let found = admin.clone().get("compact_rev_key", None).await;
        let found = found.map_err(|error| error.to_string())?;
        let has_compacted = found.kvs().iter().any(|pair| pair.version() >= 3);
        has_compacted.then_some(()).ok_or(format!("{found:?}"))
    })
    .await?;
    let oldest = GetOptions::new().with_revision(1);
    shop.get("/shop/cart", Some(oldest)).await?;
    Ok(())
}

async fn expect_inherited_label(env: &TestEnv) -> Result<()> {
    let command = "kubectl get pods,pvc,secrets,services,pdb,standbyviews --output name \
        --selector 'standby.dev/cluster=db,app.kubernetes.io/part-of!=shop'";
    let lacking = env.cluster.api.shell(&env.namespace, command).await?;
    ensure(lacking.trim().is_empty(), || {
        format!("these lack the inherited label: {lacking}")
    })
}

/// Deletes objects through the API server and rewinds its prefix, while `shop` keeps a later write.
async fn undo_deletion(
    env: &TestEnv,
    db: &Database<'_>,
    store: &Store,
    hosted: HostedApiServer,
    is_from_backup: bool,
) -> Result<HostedApiServer> {
    let round = if is_from_backup { "backup" } else { "history" };
    let objects = format!("configmap/{round} secret/{round}");
    let uids = format!("kubectl get {objects} --output 'jsonpath={{..metadata.uid}}'");
    let create =
        format!("kubectl create configmap {round} && kubectl create secret generic {round}");
    hosted.api.shell("default", &create).await?;
    let before = hosted.api.shell("default", &uids).await?;
    let time = backups::time_between_writes().await;
    let delete = format!("kubectl delete {objects}");
    hosted.api.shell("default", &delete).await?;
    // The manual demands this, because its clients would see a partial result.
    hosted.stop().await?;
    let mut shop = client(env, db, "db-user-shop").await?;
    let written = shop.put("/shop/cart", round, None).await?;
    if let Some(header) = written.header().filter(|_| is_from_backup) {
        let mut admin = client(env, db, "db-client-tls").await?;
        admin.compact(header.revision(), None).await?;
    }

    let file = store.directory.path().join(round);
    let (namespace, file) = (&env.namespace, file.display());
    let line = format!(
        "rewind db --prefix /registry/ --time {time} --apply --cluster {namespace}/db --file {file} \
         --timeout 4m"
    );
    let output = plugin(env, &line).await?;
    ensure(output.contains("/db-rewind-") == is_from_backup, || {
        format!("the rewind did not read the {round}")
    })?;

    let hosted = Box::pin(HostedApiServer::start(env, db)).await?;
    let after = hosted.api.shell("default", &uids).await?;
    ensure(after == before, || {
        format!("the objects had the UIDs {before}, and now have {after}")
    })?;
    let cart = shop.get("/shop/cart", None).await?;
    let is_kept = cart
        .kvs()
        .iter()
        .any(|pair| pair.value() == round.as_bytes());
    ensure(is_kept, || format!("the rewind changed {cart:?}"))?;
    backups::wait_until_no_copy_is_left(env).await?;
    Ok(hosted)
}

/// The plugin changes a field, and Git can then change it back.
async fn wake_without_conflict(
    env: &TestEnv,
    db: &Database<'_>,
    release: &mut Release<'_>,
) -> Result<()> {
    plugin(env, "hibernate db --wait").await?;
    release.values["spec"]["hibernated"] = json!(false);
    release.apply().await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await.map(drop)
}

async fn remove_shop(env: &TestEnv, db: &Database<'_>, release: &mut Release<'_>) -> Result<()> {
    let shell = async |command| env.cluster.api.shell(&env.namespace, command).await;
    let shop = client(env, db, "db-user-shop").await?;
    let containers = shell(CONTAINERS).await?;
    if let Some(users) = release.values["spec"]["etcd"]["users"].as_array_mut() {
        users.retain(|user| user["name"] != "shop");
    }
    release.apply().await?;
    poll_until("shop to lose its access", COMMAND_TIMEOUT, async || {
        let read = shop.clone().get("/shop/cart", None).await;
        expect_error(read, DENIED).map_err(|error| error.to_string())
    })
    .await?;
    shell("kubectl wait --for=delete secret/db-user-shop").await?;
    ensure(shell(CONTAINERS).await? == containers, || {
        "a node was restarted".to_owned()
    })
}
