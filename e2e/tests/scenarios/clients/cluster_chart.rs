//! One `helm install` of the chart `standby-cluster` with the preset `kamaji`, and real cert-manager.
//! Two kube-apiservers then run as tenants, set up from the `DataStore` as Kamaji does it. Neither
//! can read the other's prefix, `helm test` passes, and an upgrade changes no Secret.

use std::time::Duration;

use etcd_client::{Client, ConnectOptions, GetOptions, Permission, UserAddOptions};
use serde_json::Value;
use standby_e2e::command::{output, poll_until};
use standby_e2e::database::Database;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::load::api_server::{LOG, connect, start_api_server};
use standby_e2e::load::application::Application;
use standby_e2e::{faults, images, paths};
use standby_workload::{Target, Tls};
use tokio::process::{Child, Command};

use crate::runner::TestEnv;
use crate::support::cert_manager::{self, credentials, using};
use crate::support::{backups, busybox};

/// Allows for compiling cert-manager.
pub const TIMEOUT: Duration = Duration::from_mins(30);

/// Stands in for Kamaji's CRD.
const DATA_STORES: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: datastores.kamaji.clastix.io}
spec:
  group: kamaji.clastix.io
  scope: Cluster
  names: {kind: DataStore, plural: datastores}
  versions:
  - name: v1alpha1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";
const SECRETS: &str = "kubectl get secrets --field-selector type!=helm.sh/release.v1 \
    -o 'jsonpath={range .items[*]}{.metadata.name} {.data}{end}'";
/// Kamaji's tenant certificates: RSA, no alternative name, and three extended usages.
const SIGN: &str = r#"openssl req -newkey rsa:2048 -nodes -keyout tls.key -subj "/CN=$0" |
    openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial "$RANDOM" -out tls.crt \
        -extfile <(echo extendedKeyUsage=clientAuth,serverAuth,codeSigning)"#;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    cert_manager::install(env).await?;
    busybox::load(&env.cluster, images::TAG).await?;
    api.apply_text(DATA_STORES).await?;
    let crd = "crd/datastores.kamaji.clastix.io";
    api.kubectl(&["wait", "--for=condition=Established", crd])
        .await?;
    let result = Box::pin(check(env)).await;
    api.kubectl(&["delete", crd]).await?;
    result
}

async fn helm(env: &TestEnv, verb: &str, values: &str) -> Result<String> {
    // The hosts are too small for the default requests.
    let values = format!(
        "--set=preset=kamaji,spec.storage.size=1Gi,spec.resources.requests.cpu=10m,\
         test.image=busybox:{},{values}",
        images::TAG
    );
    let chart = paths::cluster_chart();
    let arguments = [
        verb,
        "db",
        &chart.to_string_lossy(),
        "-n",
        &env.namespace,
        &values,
    ];
    env.cluster.api.helm(&arguments).await
}

async fn check(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    let notes = helm(env, "install", "name=db").await?;
    ensure(notes.contains("defaultDatastoreName: db"), || notes.clone())?;
    let db = backups::existing(env, "db");
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    db.wait_for_relays().await?;
    api.helm(&["test", "db", "-n", namespace]).await?;

    let store = api
        .kubectl(&["get", "datastore", "db", "-o", "jsonpath={.spec}"])
        .await?;
    let store: Value = serde_json::from_str(&store)?;
    let tenants = [
        Tenant::start(env, &db, &store, "red", 1).await?,
        Tenant::start(env, &db, &store, "blue", 2).await?,
    ];
    for (tenant, other) in [(&tenants[0], &tenants[1]), (&tenants[1], &tenants[0])] {
        tenant.expect_served_and_confined(&db, other.name).await?;
    }

    let before = api.shell(namespace, SECRETS).await?;
    helm(
        env,
        "upgrade",
        "spec.deletionProtection=false,spec.storage.deletionPolicy=Delete",
    )
    .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    ensure(api.shell(namespace, SECRETS).await? == before, || {
        "the upgrade changed a Secret".to_owned()
    })?;
    drop(tenants);
    api.helm(&["uninstall", "db", "-n", namespace]).await?;
    api.shell(
        namespace,
        "kubectl get certificate/db-kamaji-ca secret/db-kamaji-ca",
    )
    .await
    .map(drop)
}

struct Tenant {
    name: &'static str,
    application: Application,
    /// The primary, with the tenant's certificate.
    target: Target,
    _api_server: Child,
}

impl Tenant {
    async fn start(
        env: &TestEnv,
        db: &Database<'_>,
        store: &Value,
        name: &'static str,
        number: u16,
    ) -> Result<Self> {
        let text = |pointer: &str| {
            store
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let secret = |kind: &str| {
            text(&format!(
                "/tlsConfig/{kind}/privateKey/secretReference/name"
            ))
        };
        let root = credentials(env, secret("clientCertificate")).await?;
        let ca = credentials(env, secret("certificateAuthority")).await?;
        let primary = db.target().await?;
        add_user(&mut client(&using(&primary, &root)).await?, name).await?;

        let endpoints = [0, 1, 2].map(|at| text(&format!("/endpoints/{at}")));
        let servers = endpoints
            .map(|endpoint| format!("https://{endpoint}"))
            .join(",");
        let names = [(
            endpoints[0].replace(":2385", ""),
            db.service_address("relay").await?,
        )];
        let host = faults::host_of(db.cluster, &db.replica().await?)?.node();
        let mut application = Application::with_names(&root, &names)?.on_host(&host);
        application.api_port += number;
        let tls = sign(&application, &ca, name).await?;
        let storage = format!(
            "--etcd-servers={servers}\n--etcd-prefix=/{name}\n--etcd-compaction-interval=0\n\
             --etcd-cafile={files}/ca.crt\n--etcd-certfile={files}/tls.crt\n--etcd-keyfile={files}/tls.key",
            files = application.directory().display()
        );
        Ok(Self {
            name,
            _api_server: start_api_server(db.cluster, &application, &storage)?,
            target: using(&primary, &tls),
            application,
        })
    }

    async fn expect_served_and_confined(&self, db: &Database<'_>, other: &str) -> Result<()> {
        let name = self.name;
        let log = self.application.directory().join(LOG);
        let api = connect(db.cluster, &self.application).await;
        let api = api.map_err(|error| Error::Unexpected(format!("{error}\n{}", tail(&log))))?;
        api.kubectl(&["create", "namespace", name]).await?;
        let namespaces = api.kubectl(&["get", "namespaces", "-o", "name"]).await?;
        ensure(
            namespaces.contains(name) && !namespaces.contains(other),
            || format!("{name} has {namespaces}"),
        )?;

        let mut client = client(&self.target).await?;
        let own = client
            .get(format!("/{name}/namespaces/{name}"), None)
            .await?;
        ensure(own.count() == 1, || format!("{name} stores elsewhere"))?;
        let foreign = client
            .get(format!("/{other}/"), Some(GetOptions::new().with_prefix()))
            .await;
        let foreign = format!("{:?}", foreign.map(|response| response.count()));
        ensure(foreign.contains("permission denied"), || {
            format!("{name} read {other}: {foreign}")
        })
    }
}

async fn client(target: &Target) -> Result<Client> {
    poll_until("a connection", CLUSTER_READY_TIMEOUT, async || {
        let connected = target.client(ConnectOptions::new()).await;
        connected.map_err(|error| error.to_string())
    })
    .await
}

async fn add_user(root: &mut Client, name: &str) -> Result<()> {
    root.user_add(name, "", Some(UserAddOptions::new().with_no_pwd()))
        .await?;
    root.role_add(name).await?;
    let prefix = Permission::read_write(format!("/{name}/")).with_prefix();
    root.role_grant_permission(name, prefix).await?;
    root.user_grant_role(name, name).await?;
    Ok(())
}

/// Replaces the application's certificate with one that `ca` has signed for the user `name`.
async fn sign(application: &Application, ca: &Tls, name: &str) -> Result<Tls> {
    let directory = application.directory();
    std::fs::write(directory.join("ca.crt"), &ca.certificate)?;
    std::fs::write(directory.join("ca.key"), &ca.key)?;
    let mut command = Command::new("bash");
    command.args(["-c", SIGN, name]).current_dir(directory);
    output(command, COMMAND_TIMEOUT).await?;
    Ok(Tls {
        certificate: std::fs::read_to_string(directory.join("tls.crt"))?,
        key: std::fs::read_to_string(directory.join("tls.key"))?,
        ..ca.clone()
    })
}
