//! Two members of Patroni, each with Debian's `PostgreSQL`, in the network namespace of one host.
//!
//! Patroni demotes a primary by restarting it. A server with an unchanged role and start time has
//! therefore never been demoted, however briefly.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use etcd_client::{Client, KeyValue};
use rustix::process::Signal;
use serde_json::{Value, json};
use standby_e2e::cluster::cgroup::signal;
use standby_e2e::cluster::host::Host;
use standby_e2e::command::{output, poll_until, run};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, COMMAND_TIMEOUT};
use standby_e2e::load::application::Application;
use standby_e2e::load::zeo::python::spawn_logged;
use standby_e2e::manual::python_clients;
use standby_e2e::programs::prebuilt;
use standby_venv::Venv;
use standby_workload::now_us;
use tempfile::TempDir;
use tokio::process::Child;
use tokio::time::timeout;

/// The timeout of a test. Includes the installation of Patroni on first use.
pub const TIMEOUT: Duration = Duration::from_mins(15);
/// Patroni's shortest `ttl`. It is more than twice the `retry_timeout`.
pub const TTL: Duration = Duration::from_secs(20);
/// With the default of 10 s, most failovers would fall between two calls.
const LOOP_WAIT_S: u64 = 1;
const RETRY_TIMEOUT_S: u64 = 9;
/// The first member is the leader.
pub const MEMBERS: [&str; 2] = ["first", "second"];
/// `PostgreSQL` refuses to run as root. In a user namespace it has another ID, and can still read
/// root's cache.
const UNPRIVILEGED: [&str; 3] = ["--user", "--map-user=65534", "--map-group=65534"];

/// Dropping it kills both members and their servers.
pub struct Patroni {
    processes: [Option<Child>; 2],
    address: String,
    venv: Venv,
    postgresql: PathBuf,
    directory: TempDir,
    /// Each server's role and start time, once both had started.
    started: Vec<String>,
}

impl Patroni {
    /// Starts both members for an `application` on `host`, with `store` as their section `etcd3`.
    pub async fn start(host: Host, application: &Application, store: &str) -> Result<Self> {
        let mut patroni = Self {
            processes: [None, None],
            address: host.layout.host_address(host.name),
            venv: python_clients()?,
            postgresql: prebuilt::postgresql()?,
            directory: TempDir::new()?,
            started: Vec::new(),
        };
        let result = patroni.bootstrap(application, store).await;
        patroni.with_logs(result)?;
        Ok(patroni)
    }

    async fn bootstrap(&mut self, application: &Application, store: &str) -> Result<()> {
        self.spawn(0, application, store)?;
        self.wait_for_members(application, &["Leader running"])
            .await?;
        self.query(0, "CREATE TABLE orders (id bigint)").await?;
        self.spawn(1, application, store)?;
        self.wait_for_both(application).await?;
        self.started = self.servers().await?;
        Ok(())
    }

    fn file(&self, member: usize, extension: &str) -> PathBuf {
        let name = format!("{}.{extension}", MEMBERS[member]);
        self.directory.path().join(name)
    }

    fn settings(&self, member: usize) -> Value {
        let api = format!("{}:{}", self.address, 8008 + member);
        let server = format!("{}:{}", self.address, port(member));
        let timing = json!({"ttl": TTL.as_secs(), "loop_wait": LOOP_WAIT_S, "retry_timeout": RETRY_TIMEOUT_S});
        json!({
            "scope": "shop",
            "name": MEMBERS[member],
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {"dcs": timing, "initdb": ["no-locale", "no-sync"]},
            // By default Patroni would arm the test machine's watchdog.
            "watchdog": {"mode": "off"},
            "postgresql": {
                "listen": server,
                "connect_address": server,
                "bin_dir": self.postgresql,
                "data_dir": self.file(member, "data"),
                "pgpass": self.file(member, "pgpass"),
                "authentication": {
                    "superuser": {"username": "postgres"},
                    "replication": {"username": "replicator"},
                },
                "pg_hba": ["host all all samenet trust", "host replication all samenet trust"],
                "basebackup": {"checkpoint": "fast"},
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
            },
        })
    }

    fn spawn(&mut self, member: usize, application: &Application, store: &str) -> Result<()> {
        let file = self.file(member, "yml");
        let text = serde_yaml::to_string(&self.settings(member))? + store;
        std::fs::write(&file, text).map_err(Error::file("write", &file))?;
        let mut command = application.command(Path::new("unshare"));
        command
            .args(UNPRIVILEGED)
            .args([self.venv.bin("patroni"), file])
            .current_dir(&self.directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        self.processes[member] = Some(spawn_logged(&mut command, &self.file(member, "log"))?);
        Ok(())
    }

    /// Restarts each member with new settings, the leader first.
    pub async fn restart(&mut self, application: &Application, store: &str) -> Result<()> {
        for (member, name) in MEMBERS.iter().enumerate() {
            let mut process = self.processes[member].take().expect("the member runs");
            let pid = process.id().expect("it has not been waited for");
            signal(pid.try_into()?, Signal::TERM);
            timeout(COMMAND_TIMEOUT, process.wait())
                .await
                .map_err(|_| Error::Unexpected(format!("{name} ignored SIGTERM")))??;
            self.spawn(member, application, store)?;
        }
        Ok(())
    }

    /// Kills a member and its server, which Patroni has detached from itself.
    fn kill(&mut self, member: usize) {
        self.processes[member] = None;
        let file = self.file(member, "data").join("postmaster.pid");
        let text = std::fs::read_to_string(&file).unwrap_or_default();
        if let Some(Ok(pid @ 1..)) = text.lines().next().map(str::parse) {
            // Unlike SIGKILL, this stops the server's children too.
            signal(pid, Signal::QUIT);
        }
    }

    /// Runs a `patronictl` command line with the leader's configuration file.
    pub async fn control(&self, application: &Application, line: &str) -> Result<String> {
        let mut command = application.command(&self.venv.bin("patronictl"));
        command
            .args(line.split(' ').skip(1))
            .env("PATRONICTL_CONFIG_FILE", self.file(0, "yml"));
        output(command, COMMAND_TIMEOUT).await
    }

    /// Waits until `patronictl list` shows the leader, and a replica that streams from it.
    pub async fn wait_for_both(&self, application: &Application) -> Result<()> {
        self.wait_for_members(application, &["Leader running", "Replica streaming"])
            .await
    }

    async fn wait_for_members(&self, application: &Application, wanted: &[&str]) -> Result<()> {
        let what = format!("Patroni's members to be {wanted:?}");
        poll_until(&what, CLUSTER_READY_TIMEOUT, async || {
            let list = self.control(application, "patronictl list --format=json");
            let list = list.await.map_err(|error| error.to_string())?;
            let rows: Vec<Value> = serde_json::from_str(&list).map_err(|_| list.clone())?;
            let found = rows.iter().map(|row| {
                let fields =
                    ["Role", "State"].map(|column| row[column].as_str().unwrap_or_default());
                fields.join(" ")
            });
            found.eq(wanted.iter().copied()).then_some(()).ok_or(list)
        })
        .await
    }

    async fn query(&self, member: usize, sql: &str) -> Result<String> {
        let server = format!("postgresql://postgres@{}:{}", self.address, port(member));
        let psql = self.postgresql.join("psql");
        let rows = run(&psql.to_string_lossy(), &["-XAt", "-c", sql, &server]).await?;
        Ok(rows.trim().to_owned())
    }

    async fn wait_for_answer(&self, member: usize, sql: &str, wanted: &str) -> Result<()> {
        let what = format!("`{sql}` to return {wanted} on {}", MEMBERS[member]);
        poll_until(&what, CLUSTER_READY_TIMEOUT, async || {
            match self.query(member, sql).await {
                Ok(found) if found == wanted => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
    }

    async fn servers(&self) -> Result<Vec<String>> {
        let sql = "SELECT pg_is_in_recovery(), pg_postmaster_start_time()";
        Ok(vec![self.query(0, sql).await?, self.query(1, sql).await?])
    }

    /// Checks that no server has restarted or changed its role, and that a commit is replicated.
    pub async fn expect_undisturbed(&self) -> Result<()> {
        let started = &self.started;
        let now = self.servers().await?;
        ensure(now == *started, || {
            format!(
                "the servers' recovery states and start times were {started:?}, and are {now:?}"
            )
        })?;
        let id = now_us().to_string();
        self.query(0, &format!("INSERT INTO orders VALUES ({id})"))
            .await?;
        let sql = format!("SELECT id FROM orders WHERE id = {id}");
        self.wait_for_answer(1, &sql, &id).await
    }

    /// Kills the leader. Its key must expire, and the other member must notice and take over.
    pub async fn expect_takeover(&mut self) -> Result<()> {
        self.kill(0);
        self.wait_for_answer(1, "SELECT pg_is_in_recovery()", "f")
            .await
    }

    /// Prints the members' logs if `result` is an error.
    pub fn with_logs(&self, result: Result<()>) -> Result<()> {
        result.inspect_err(|_| {
            for (member, name) in MEMBERS.iter().enumerate() {
                let log = std::fs::read_to_string(self.file(member, "log")).unwrap_or_default();
                // Every pass of the loop logs a line, so the cause may be far from the end.
                let lines = log.lines().filter(|line| !line.contains("no action."));
                eprintln!("--- {name}\n{}", lines.collect::<Vec<_>>().join("\n"));
            }
        })
    }
}

impl Drop for Patroni {
    fn drop(&mut self) {
        for member in 0..MEMBERS.len() {
            self.kill(member);
        }
    }
}

const fn port(member: usize) -> usize {
    5432 + member
}

/// One of Patroni's keys, such as `leader`.
pub async fn key(store: &mut Client, name: &str) -> Result<Option<KeyValue>> {
    let found = store.get(format!("/service/shop/{name}"), None).await?;
    Ok(found.kvs().first().cloned())
}

/// The leader's name, with the revision and the lease of its key. They change if it ever expires.
pub async fn leadership(store: &mut Client) -> Result<(String, i64, i64)> {
    let key = key(store, "leader").await?;
    let key = key.ok_or_else(|| Error::Unexpected("Patroni has no leader".to_owned()))?;
    Ok((key.value_str()?.to_owned(), key.mod_revision(), key.lease()))
}
