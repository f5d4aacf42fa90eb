//! Two control planes share a store through its member ports. One runs into its quota, keeps its leaders,
//! deletes the namespace and recovers. The other sees no refusal, also after a failover in the middle. Then
//! the first is restored to a time and moved to another store, by the commands of the manual.

use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use kube::api::{ListParams, PostParams};
use serde_json::{Value, json};
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, MEMBER_RELAY, NODE_CONTAINER};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::Kubernetes;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::api_server::{self, History, kubeconfig, start_api_server, wait_for_writes};
use standby_e2e::load::application::{Address, Application};
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::manual::example;
use standby_testkit::Ca;
use tokio::process::{Child, Command};

use crate::runner::TestEnv;
use crate::support::auth::{add_tenant, certify, connect, store_secret, unexpected};
use crate::support::backups::{self, Store};

pub const TIMEOUT: Duration = Duration::from_mins(20);
const GUIDE: &str = "shared-store.md";
/// A deletion is compacted after 66 s at most.
const RECOVERY: Duration = Duration::from_mins(3);
const DEPENDENTS: usize = 100;

/// An API server with its controller manager and scheduler. Dropping it kills them.
struct Tenant {
    api: Kubernetes,
    server: Child,
    leaders: Vec<Child>,
    _application: Application,
}

impl Tenant {
    async fn start(db: &Database<'_>, ca: &Ca, name: &str) -> Result<Self> {
        let cluster = db.cluster;
        let tls = certify(ca, &db.target().await?, name)?
            .tls
            .ok_or_else(|| unexpected("no TLS"))?;
        let names = [(
            format!("{}-relay", db.name),
            db.service_address("relay").await?,
        )];
        let host = cluster.host(HOSTS[usize::from(name == "red")]);
        let application = Application::with_names(&tls, &names)?.on_host(&host.node());
        let storage = format!(
            "--etcd-servers={}\n--etcd-prefix=/{name}\n--etcd-compaction-interval=0\n--etcd-cafile={tls}/ca.crt\n\
             --etcd-certfile={tls}/tls.crt\n--etcd-keyfile={tls}/tls.key",
            Address::MemberPorts.endpoints(db).await?.join(","),
            tls = application.directory().display(),
        );
        let server = start_api_server(cluster, &application, &storage)?;
        let api = api_server::connect(cluster, &application).await?;
        let mut leaders = Vec::new();
        for (program, flag) in [
            (
                "kube-controller-manager",
                Some("--controllers=namespace,garbagecollector"),
            ),
            ("kube-scheduler", None),
        ] {
            let mut command = Command::new(cluster.programs.path(program));
            command
                .arg("--kubeconfig")
                .arg(kubeconfig(cluster, &application, "admin")?);
            command.arg("--secure-port=0").args(flag).kill_on_drop(true);
            leaders.push(spawn_logged(
                &mut command,
                &application.directory().join(program),
            )?);
            let lease = format!("kubectl wait --for=create lease/{program} --timeout=1m");
            api.shell("kube-system", &lease).await?;
        }
        Ok(Self {
            api,
            server,
            leaders,
            _application: application,
        })
    }

    async fn create(&self, namespace: &str, metadata: Value, bytes: usize) -> Result<ConfigMap> {
        let object = serde_json::from_value(
            json!({"metadata": metadata, "data": {"text": "x".repeat(bytes)}}),
        )?;
        Ok(self
            .api
            .objects(namespace)
            .create(&PostParams::default(), &object)
            .await?)
    }

    async fn create_report(&self, namespace: &str) -> std::result::Result<(), String> {
        let created = self
            .create(namespace, json!({"generateName": "report-"}), 200_000)
            .await;
        created.map(drop).map_err(|error| format!("{error:?}"))
    }

    async fn count(&self, namespace: &str) -> Result<usize> {
        Ok(self
            .api
            .objects::<ConfigMap>(namespace)
            .list(&ListParams::default())
            .await?
            .items
            .len())
    }

    /// A component exits when it loses its lease.
    fn expect_leaders(&mut self) -> Result<()> {
        self.leaders.iter_mut().try_for_each(|leader| {
            ensure(leader.try_wait()?.is_none(), || {
                "a leader has exited".to_owned()
            })
        })
    }

    async fn stop(mut self) -> Result<()> {
        Ok(self.server.kill().await?)
    }
}

pub async fn run(env: &TestEnv) -> Result<()> {
    let store = Store::start(env).await?;
    let ca = Ca::new("tenants");
    store_secret(env, "tenant-ca", json!({"ca.crt": ca.own.0})).await?;
    store_secret(env, "db-root-password", json!({"password": "of root"})).await?;
    let quota = example(GUIDE, "The quota")?
        .replace("400Mi", "16Mi")
        .replace("5m", "1m");
    let manifest =
        store.sample() + MEMBER_RELAY + &quota + "  tls: {clientCASecret: {name: tenant-ca}}\n";
    let db = Database::submit(&env.cluster, &env.namespace, &manifest).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_relays().await?;
    let mut admin = connect(&certify(&ca, &db.target().await?, "root")?, None).await?;
    add_tenant(&mut admin, "red", None).await?;
    add_tenant(&mut admin, "blue", None).await?;
    let mut blue = Box::pin(Tenant::start(&db, &ca, "blue")).await?;
    let mut red = Box::pin(Tenant::start(&db, &ca, "red")).await?;

    let history = &History::default();
    let incidents = async {
        Box::pin(fill_and_recover(env, &db, &mut red, history)).await?;
        let red = Box::pin(restore(env, &db, &ca, red)).await?;
        history.verify("blue").await.map(|()| red)
    };
    let red = tokio::select! {
        result = Box::pin(incidents) => result,
        () = Box::pin(history.record::<Secret>(blue.api.objects("default"))) => Err(unexpected("the load has stopped")),
    }?;
    // Only the write that was in flight at the killed primary may fail.
    let errors = history.requests.errors();
    ensure(
        errors.len() <= 1 && !errors.concat().contains("space"),
        || format!("blue saw {errors:?}"),
    )?;
    blue.expect_leaders()?;
    blue.stop().await?;
    Box::pin(move_away(env, &db, &ca, red)).await
}

/// Runs the commands of a section of the guide, and returns their output.
async fn follow(env: &TestEnv, heading: &str, time: &str) -> Result<String> {
    let directory = tempfile::tempdir()?;
    let target = format!(
        "{}/db --file {}/rewind",
        env.namespace,
        directory.path().display()
    );
    let commands = example(GUIDE, heading)?
        .replace("2026-12-01T09:30:00Z", time)
        .replace("platform/db", &target);
    let mut output = String::new();
    for line in commands.lines() {
        output += &backups::plugin(env, line.trim_start_matches("kubectl standby ")).await?;
    }
    Ok(output)
}

async fn fill_and_recover(
    env: &TestEnv,
    db: &Database<'_>,
    red: &mut Tenant,
    blue: &History,
) -> Result<()> {
    let is_refusal = |error: &String| {
        error.contains("database space exceeded") && error.contains("quota of 16777216")
    };
    let expect_full = async || {
        for _ in 0..100 {
            if let Err(error) = red.create_report("runaway").await {
                return ensure(is_refusal(&error), || error);
            }
        }
        Err(Error::Unexpected("red was not refused".to_owned()))
    };
    red.api.kubectl(&["create", "namespace", "runaway"]).await?;
    expect_full().await?;
    let stored = red.count("runaway").await?;
    wait_for_writes([blue; 2]).await?;

    let (epoch, primary) = (db.status().await?.epoch.unwrap_or(0), db.primary().await?);
    faults::kill_container(db.cluster, &primary, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    db.wait_until_healthy(&primary.name_any()).await?;
    let tables = follow(env, "Find a heavy tenant", "").await?;
    ensure(
        tables
            .lines()
            .filter(|line| line.starts_with("red "))
            .count()
            == 2,
        || "a table lacks red".to_owned(),
    )?;
    // The API server sends these to every node in turn. A compaction may have made room for one.
    for _ in 0..9 {
        expect_full().await?;
    }
    ensure(red.count("runaway").await? <= stored + 1, || {
        "the failover lifted the quota".to_owned()
    })?;

    red.api
        .kubectl(&["delete", "namespace", "runaway", "--timeout=2m"])
        .await?;
    poll_until("red to recover", RECOVERY, async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        red.create_report("default").await?;
        red.create_report("default").await
    })
    .await?;
    red.expect_leaders()
}

async fn restore(env: &TestEnv, db: &Database<'_>, ca: &Ca, red: Tenant) -> Result<Tenant> {
    red.api.kubectl(&["create", "namespace", "shop"]).await?;
    // The owner's key comes after those of its dependents.
    let uid = red.create("shop", json!({"name": "owner"}), 0).await?.uid();
    let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]);
    for _ in 0..DEPENDENTS {
        red.create(
            "shop",
            json!({"generateName": "dependent-", "ownerReferences": owners}),
            0,
        )
        .await?;
    }
    let time = jiff::Timestamp::now() + Duration::from_secs(2);
    tokio::time::sleep(Duration::from_secs(4)).await;
    red.api
        .kubectl(&["delete", "namespace", "shop", "--timeout=2m"])
        .await?;
    let revision = red
        .create("default", json!({"name": "later"}), 0)
        .await?
        .resource_version()
        .unwrap_or_default();
    let preview = backups::plugin(
        env,
        &format!("rewind db --prefix /red/ --revision {revision}"),
    )
    .await?;
    ensure(preview.contains("other clients use these keys"), || {
        "rewind did not warn".to_owned()
    })?;

    red.stop().await?;
    backups::wait_until_restorable(db).await?;
    let output = follow(
        env,
        "Restore one tenant",
        &time.strftime("%FT%TZ").to_string(),
    )
    .await?;
    ensure(!output.contains("other clients use"), || {
        "rewind warned of a stopped tenant".to_owned()
    })?;
    let red = Box::pin(Tenant::start(db, ca, "red")).await?;
    // An orphan's deletion shows that the garbage collector has run.
    red.create("default", json!({"name": "orphan", "ownerReferences": [{"apiVersion": "v1", "kind": "ConfigMap", "name": "none", "uid": "none"}]}), 0).await?;
    red.api
        .shell(
            "default",
            "kubectl wait --for=delete configmap/orphan --timeout=2m",
        )
        .await?;
    let count = red.count("shop").await?;
    ensure(count == DEPENDENTS + 1, || {
        format!("{count} objects were restored")
    })?;
    Ok(red)
}

async fn move_away(env: &TestEnv, db: &Database<'_>, ca: &Ca, red: Tenant) -> Result<()> {
    let last = red
        .create("shop", json!({"name": "last"}), 0)
        .await?
        .resource_version()
        .unwrap_or_default();
    red.stop().await?;
    backups::wait_until_restorable(db).await?;
    follow(env, "Move one tenant", "").await?;
    let red = Box::pin(Tenant::start(&backups::existing(env, "db2"), ca, "red")).await?;
    red.create("shop", json!({"name": "moved"}), 0).await?;
    let resume = format!(
        "/api/v1/namespaces/shop/configmaps?watch=1&timeoutSeconds=5&resourceVersion={last}"
    );
    let events = red.api.kubectl(&["get", "--raw", &resume]).await?;
    ensure(events.contains("Expired"), || {
        format!("an informer would not list again: {events:?}")
    })?;
    let count = red.count("shop").await?;
    ensure(count == DEPENDENTS + 3, || {
        format!("{count} objects have moved")
    })
}
