//! Two Vault servers with the manual's HA storage stay unsealed and keep their active node when the
//! primary is killed or loses its host. When the active node dies, the other one takes over with
//! every acknowledged secret.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use standby_e2e::cluster::host::Host;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, RELAY, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::tail;
use standby_e2e::limits::{API_CALL_TIMEOUT, API_READY_TIMEOUT, FAILOVER_TIMEOUT, PINNED_PAUSE};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::manual::client_example;
use standby_e2e::programs::prebuilt;
use standby_e2e::progress::Progress;
use tokio::process::Child;
use tokio::time::sleep;

use crate::runner::TestEnv;
use crate::support::outages::lose_primaries;

/// Includes the download of Vault on first use.
pub const TIMEOUT: Duration = Duration::from_mins(15);
/// Vault's default `lock_timeout`.
const TTL: Duration = Duration::from_secs(15);
/// The number of acknowledged writes that shows that Vault serves.
const WRITES: usize = 20;

pub async fn run(env: &TestEnv) -> Result<()> {
    let program = prebuilt::vault(&Progress::new()).await?;
    let db = env.database_with(&(manifest("db") + RELAY)).await?;
    db.wait_for_relays().await?;
    let host = faults::host_of(db.cluster, &db.replica().await?)?;
    let application = Application::new(&db).await?.on_host(&host.node());
    let start = |port| Server::start(&program, &application, host, port);
    let mut servers = [start(8200)?, start(8210)?];
    let result = Box::pin(check(&db, host, &mut servers)).await;
    if result.is_err() {
        for server in &servers {
            eprintln!("--- {}\n{}", server.url, tail(&server.log));
        }
    }
    result
}

async fn check(db: &Database<'_>, host: Host, servers: &mut [Server; 2]) -> Result<()> {
    initialize(servers).await?;
    let [active, other] = servers;
    let before = [active.role().await?, other.role().await?];
    let writer = Writer::default();
    let faults = lose_primaries(db, host, TTL, async || {
        let now = [active.role().await?, other.role().await?];
        ensure(now == before, || {
            format!("the servers were {before:?}, and are {now:?}")
        })?;
        writer.wait_for_writes().await
    });
    tokio::select! {
        result = Box::pin(faults) => result?,
        () = Box::pin(writer.write(active)) => {}
    }

    active.process.kill().await?;
    other.wait_for("sys/health", "standby", false).await?;
    let acknowledged = writer.acknowledged.take();
    for number in &acknowledged {
        let secret = other.get(&format!("secret/{number}")).await?;
        ensure(secret["data"]["number"] == *number, || {
            format!("secret {number} is {secret}")
        })?;
    }
    let written = acknowledged.len();
    let failed = writer.errors.take().len();
    eprintln!("       {written} secrets were written and read back, and {failed} writes failed");
    Ok(())
}

/// Unseals both servers, of which the first becomes active, and mounts a secrets engine.
async fn initialize(servers: &mut [Server; 2]) -> Result<()> {
    servers[0]
        .wait_for("sys/init", "initialized", false)
        .await?;
    let shares = json!({"secret_shares": 1, "secret_threshold": 1});
    let keys = servers[0].post("sys/init", &shares).await?;
    let unseal = json!({"key": keys["keys"][0]});
    for (server, is_standby) in servers.iter_mut().zip([false, true]) {
        server.token = serde_json::from_value(keys["root_token"].clone())?;
        server.wait_for("sys/init", "initialized", true).await?;
        server.post("sys/unseal", &unseal).await?;
        let health = if is_standby {
            "sys/health?standbyok=true"
        } else {
            "sys/health"
        };
        server.wait_for(health, "standby", is_standby).await?;
    }
    let engine = json!({"type": "kv"});
    servers[0]
        .post("sys/mounts/secret", &engine)
        .await
        .map(drop)
}

/// A Vault server. Dropping it kills its process.
struct Server {
    process: Child,
    log: PathBuf,
    url: String,
    client: reqwest::Client,
    token: String,
}

impl Server {
    /// The server also listens on `port + 1`, for the other one.
    fn start(program: &Path, application: &Application, host: Host, port: u16) -> Result<Self> {
        let address = format!("{}:{port}", host.layout.host_address(host.name));
        let url = format!("http://{address}");
        let directory = application.directory();
        let settings = format!(
            "{}api_addr = {url:?}\ndisable_mlock = true\n\
             listener \"tcp\" {{\n  address = {address:?}\n  tls_disable = true\n}}\n",
            client_example("Vault", directory)?
        );
        let file = directory.join(format!("vault-{port}.hcl"));
        std::fs::write(&file, settings).map_err(Error::file("write", &file))?;
        let mut command = application.command(program);
        command
            .args(["server", "-config"])
            .arg(&file)
            .env("HOME", directory)
            // Otherwise one of Vault's database drivers starts a D-Bus daemon.
            .env("DBUS_SESSION_BUS_ADDRESS", "/dev/null")
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        let log = file.with_extension("log");
        let client = reqwest::Client::builder().no_proxy();
        Ok(Self {
            process: spawn_logged(&mut command, &log)?,
            log,
            url,
            client: client.timeout(API_CALL_TIMEOUT).build()?,
            token: String::new(),
        })
    }

    async fn call(&self, method: Method, path: &str, body: String) -> Result<Value> {
        let request = self
            .client
            .request(method, format!("{}/v1/{path}", self.url));
        let request = request.header("X-Vault-Token", &self.token).body(body);
        let response = request.send().await?;
        let status = response.status();
        let text = response.text().await?;
        ensure(status.is_success(), || format!("{path}: {status}: {text}"))?;
        Ok(if text.is_empty() {
            Value::Null
        } else {
            serde_json::from_str(&text)?
        })
    }

    async fn get(&self, path: &str) -> Result<Value> {
        self.call(Method::GET, path, String::new()).await
    }

    async fn post(&self, path: &str, body: &Value) -> Result<Value> {
        self.call(Method::POST, path, body.to_string()).await
    }

    async fn wait_for(&self, path: &str, field: &str, wanted: bool) -> Result<()> {
        let what = format!("{} to have {field}: {wanted}", self.url);
        poll_until(&what, API_READY_TIMEOUT, async || {
            match self.get(path).await {
                Ok(found) if found[field] == wanted => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    /// The active node's address and, on that node, the time at which it last became active. Fails
    /// if the server is sealed, which only an administrator can undo.
    async fn role(&self) -> Result<(String, String)> {
        let leader = self.get("sys/leader").await?;
        let text = |field: &str| serde_json::from_value(leader[field].clone());
        Ok((text("leader_address")?, text("active_time")?))
    }
}

/// Writes numbered secrets, one at a time.
#[derive(Default)]
struct Writer {
    acknowledged: RefCell<Vec<usize>>,
    errors: RefCell<Vec<Error>>,
}

impl Writer {
    /// Runs until it is dropped.
    async fn write(&self, server: &Server) {
        for number in 0_usize..=usize::MAX {
            let path = format!("secret/{number}");
            let secret = json!({"number": number});
            match server.post(&path, &secret).await {
                Ok(_) => self.acknowledged.borrow_mut().push(number),
                Err(error) => self.errors.borrow_mut().push(error),
            }
            sleep(PINNED_PAUSE).await;
        }
    }

    async fn wait_for_writes(&self) -> Result<()> {
        let count = || self.acknowledged.borrow().len();
        let wanted = count() + WRITES;
        poll_until("writes to Vault", FAILOVER_TIMEOUT, async || {
            let observed = format!("the last error is {:?}", self.errors.borrow().last());
            (count() >= wanted).then_some(()).ok_or(observed)
        })
        .await
    }
}
