//! One cluster with its operator, API server and nodes, and what can happen to them.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::time::sleep;

use super::client::Client;
use super::nodes::Nodes;
use crate::api_server::ApiServer;
use crate::{Operator, TIMEOUT, cluster, has_condition};

pub const NAMESPACE: &str = "shop";
pub const NODES: [&str; 2] = ["db-1", "db-2"];
const POLL: Duration = Duration::from_millis(100);

/// A binary that `cargo xtask test` has built.
pub fn program(name: &str) -> PathBuf {
    let built = Path::new(env!("CARGO_BIN_EXE_standby-operator")).with_file_name(name);
    let directory = std::env::var_os("STANDBY_TEST_BINARIES").map(PathBuf::from);
    let program = directory.map_or(built, |directory| directory.join(name));
    assert!(program.exists(), "run `cargo build --bin {name}` first");
    program
}

pub fn resource() -> Value {
    let mut resource = cluster(NAMESPACE, "db");
    resource["spec"]["instances"] = json!(NODES.len());
    resource
}

pub struct World {
    pub api: ApiServer,
    operator: Operator,
    nodes: Nodes,
    saved_secrets: Vec<Arc<Value>>,
    /// The epoch that the cluster has to leave.
    old_epoch: Option<Value>,
    directory: TempDir,
}

impl World {
    /// `number` must differ between the tests that run at once.
    pub async fn start(number: u8) -> Self {
        let api = ApiServer::start().await;
        api.add_hosts();
        let directory = tempfile::tempdir().unwrap();
        Self {
            operator: Operator::start(&program("standby-operator"), &api, directory.path()),
            nodes: Nodes::new(api.clone(), directory.path().to_owned(), number),
            api,
            saved_secrets: Vec::new(),
            old_epoch: None,
            directory,
        }
    }

    pub fn get(&self, plural: &str, name: &str) -> Value {
        self.api.get(plural, NAMESPACE, name)
    }

    pub fn status(&self) -> Value {
        self.get("standbyclusters", "db")["status"].take()
    }

    pub fn address(&self, node: &str) -> Ipv4Addr {
        self.nodes.address(node)
    }

    pub fn client(&self, secret: &str) -> Option<Client> {
        Client::new(self.get("secrets", secret))
    }

    /// Creates the resource, or gives it the spec and the annotations of `resource`.
    pub fn edit(&self, resource: &Value) {
        if self.get("standbyclusters", "db").is_null() {
            let mut new = resource.clone();
            new["status"] = json!({"observedGeneration": -1});
            return self.api.store("standbyclusters", new);
        }
        self.api.edit("standbyclusters", NAMESPACE, "db", |stored| {
            let metadata = &mut stored["metadata"];
            metadata["generation"] = json!(metadata["generation"].as_i64().unwrap() + 1);
            metadata["annotations"] = resource["metadata"]["annotations"].clone();
            stored["spec"] = resource["spec"].clone();
        });
    }

    /// Lets the kubelets act, and a moment pass.
    pub async fn advance(&mut self) {
        self.nodes.sync().await;
        sleep(POLL).await;
    }

    pub async fn wait_for(&mut self, what: &str, is_done: impl AsyncFn(&Self) -> bool) {
        let started = Instant::now();
        while !is_done(self).await {
            assert!(
                started.elapsed() < TIMEOUT,
                "waiting for {what}\n{}",
                self.describe()
            );
            self.advance().await;
        }
    }

    /// Fails unless the status is of the current spec, and the cluster could fail over.
    pub fn check_settled(&self) -> Result<(), String> {
        let resource = self.get("standbyclusters", "db");
        let status = &resource["status"];
        let is_settled = status["observedGeneration"] == resource["metadata"]["generation"]
            && self.old_epoch.as_ref() != Some(&status["epoch"])
            && has_condition(status, "Available", "AcceptsWrites")
            && has_condition(status, "Safe", "CanFailOver");
        is_settled.ok_or("the cluster has not settled".to_owned())
    }

    pub fn describe(&self) -> String {
        let logs = NODES.map(|node| self.nodes.log(node));
        let tails = logs.iter().chain([&self.operator.log]).map(|log| {
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let lines = Vec::from_iter(text.lines());
            lines[lines.len().saturating_sub(12)..].join("\n")
        });
        format!("{}\n{}", self.status(), Vec::from_iter(tails).join("\n\n"))
    }

    fn primary(&self) -> String {
        self.status()["primary"].as_str().unwrap().to_owned()
    }

    /// Writes `key` as the administrator.
    pub async fn write(&mut self, key: &str) {
        self.wait_for("a write", async |world| {
            let primary = world.address(&world.primary());
            let client = world.client("db-client-tls").unwrap();
            client.put(primary, key).await == Some(true)
        })
        .await;
    }

    pub async fn kill_primary(&mut self) {
        self.old_epoch = Some(self.status()["epoch"].take());
        self.nodes.kill(&self.primary()).await;
    }

    async fn stop_operator(&mut self) {
        if self.operator.process.id().is_some() {
            self.operator.process.kill().await.unwrap();
        }
    }

    pub async fn restart_operator(&mut self) {
        self.stop_operator().await;
        // The status settles only once the new operator has seen the resource.
        self.api.edit("standbyclusters", NAMESPACE, "db", |stored| {
            stored["status"]["observedGeneration"] = json!(-1);
        });
        self.start_operator();
    }

    fn start_operator(&mut self) {
        let program = program("standby-operator");
        self.operator = Operator::start(&program, &self.api, self.directory.path());
    }

    /// Stops the operator, restarts the follower, and returns its address once it answers.
    pub async fn restart_follower_alone(&mut self) -> Ipv4Addr {
        self.stop_operator().await;
        let follower = NODES.into_iter().find(|node| *node != self.primary());
        let address = self.address(follower.unwrap());
        self.nodes.kill(follower.unwrap()).await;
        self.wait_for("the follower", async |world| {
            let client = world.client("db-client-tls").unwrap();
            client.access(address).await.is_some()
        })
        .await;
        address
    }

    /// Deletes the cluster with all that it owns, while no operator runs.
    pub async fn delete_cluster(&mut self) {
        self.stop_operator().await;
        let owner = self.get("standbyclusters", "db")["metadata"]["uid"].take();
        self.api.remove_where(|object| {
            let metadata = &object["metadata"];
            metadata["uid"] == owner || metadata["ownerReferences"][0]["uid"] == owner
        });
        self.nodes.sync().await;
    }

    pub fn create_cluster(&mut self, resource: &Value) {
        self.old_epoch = None;
        self.edit(resource);
        self.start_operator();
    }

    /// Replaces the cluster by `resource`. With `restores`, that gets the volumes as they were at the last such
    /// call without it.
    pub async fn recreate(&mut self, resource: &Value, restores: bool) {
        self.delete_cluster().await;
        let (live, saved) = (self.nodes.volumes(), self.directory.path().join("saved"));
        let (from, to) = if restores {
            (saved, live)
        } else {
            (live, saved)
        };
        if to.exists() {
            std::fs::remove_dir_all(&to).unwrap();
        }
        let mut copy = Command::new("cp");
        copy.args(["--archive", "--sparse=always"]).args([from, to]);
        assert!(copy.status().unwrap().success());
        self.create_cluster(resource);
    }

    pub fn save_secrets(&mut self) {
        self.saved_secrets = self.api.all("secrets");
    }

    pub async fn restore_secrets(&mut self) {
        self.stop_operator().await;
        self.api.remove_where(|object| object["kind"] == "Secret");
        for secret in &self.saved_secrets {
            self.api.store("secrets", Value::clone(secret));
        }
        self.restart_operator().await;
    }
}
