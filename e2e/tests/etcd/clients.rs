//! Runs each example of `docs/clients.md` against a new node with mutual TLS. Only the address and
//! the certificates' directory are replaced. Every example must write `hello`.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use etcd_client::{Client, ConnectOptions};
use standby_e2e::command::{output, poll_until};
use standby_e2e::limits::COMMAND_TIMEOUT;
use standby_e2e::manual::{client_example, python_clients};
use standby_e2e::paths::repository;
use standby_e2e::programs;
use standby_e2e::progress::Progress;
use standby_testkit::Certificates;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::sync::MutexGuard;

use crate::{CPUS, node_binary};

/// Timeout of a step that may download or compile packages.
const STEP_TIMEOUT: Duration = Duration::from_mins(15);

/// A node, and a working directory that holds one example.
struct Example {
    _node: Child,
    client: Client,
    file: PathBuf,
    directory: TempDir,
    _certificates: Certificates,
    _cpus: MutexGuard<'static, ()>,
}

impl Example {
    async fn prepare(heading: &str, file: &str) -> Result<Self> {
        let cpus = CPUS.lock().await;
        let directory = TempDir::new()?;
        let certificates = Certificates::make()?;
        let server = certificates.for_node("localhost")?;
        let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
        let url = format!("https://127.0.0.1:{port}");
        let node = Command::new(node_binary())
            .args(["--standalone", "--log-level=warn", "--client-cert-auth"])
            .args(["--cert-file=tls.crt", "--key-file=tls.key"])
            .args(["--trusted-ca-file=ca.crt", "--listen-client-urls", &url])
            .arg("--data-dir")
            .arg(directory.path().join("data"))
            .current_dir(server)
            .kill_on_drop(true)
            .spawn()?;
        let tls = certificates.mutual_client_config("localhost");
        let client = Client::connect([url], Some(ConnectOptions::new().with_tls(tls))).await?;
        poll_until("the node to serve", COMMAND_TIMEOUT, async || {
            let response = client.kv_client().get("hello", None).await;
            response.map_err(|error| error.to_string())
        })
        .await?;

        let code = client_example(heading, &certificates.for_node("application")?)?
            .replace("db-relay", "localhost")
            .replace(":2379", &format!(":{port}"))
            .replace("port=2379", &format!("port={port}"));
        let file = directory.path().join(file);
        std::fs::write(&file, code)?;
        Ok(Self {
            _node: node,
            client,
            file,
            directory,
            _certificates: certificates,
            _cpus: cpus,
        })
    }

    fn command(&self, program: impl AsRef<Path>, arguments: &[&str]) -> Command {
        let mut command = Command::new(program.as_ref());
        command.args(arguments).current_dir(self.directory.path());
        command
    }

    /// Copies files from `e2e/etcd/clients` and runs the package manager that reads them.
    async fn install(&self, files: &[&str], program: &str, arguments: &[&str]) -> Result<()> {
        for file in files {
            let source = repository().join("e2e/etcd/clients").join(file);
            std::fs::copy(source, self.directory.path().join(file))?;
        }
        output(self.command(program, arguments), STEP_TIMEOUT).await?;
        Ok(())
    }

    /// Runs `command` with the example's file as the last argument.
    async fn run(mut self, mut command: Command) -> Result<()> {
        command.arg(&self.file);
        // The clients must not reach the node through the user's proxy.
        command.envs([("NO_PROXY", "localhost"), ("no_proxy", "localhost")]);
        output(command, STEP_TIMEOUT).await?;
        let response = self.client.get("hello", None).await?;
        let value = response.kvs().first().map(etcd_client::KeyValue::value);
        ensure!(value == Some(b"world"), "`hello` is {value:?}");
        Ok(())
    }
}

#[tokio::test]
#[ignore = "compiles the client; runs with --full"]
async fn go_example_writes() -> Result<()> {
    let example = Example::prepare("Go", "main.go").await?;
    let mut go = example.command("go", &["run", "-trimpath"]);
    go.current_dir(repository().join("e2e/go/etcd"))
        .envs([("CGO_ENABLED", "0"), ("GOWORK", "off")]);
    Box::pin(example.run(go)).await
}

#[tokio::test]
#[ignore = "downloads the client; runs with --full"]
async fn jetcd_example_locks_and_writes() -> Result<()> {
    let example = Example::prepare("Java: jetcd", "Main.java").await?;
    let goal = ["--batch-mode", "--quiet", "dependency:copy-dependencies"];
    example.install(&["pom.xml"], "mvn", &goal).await?;
    let java = example.command("java", &["--class-path", "target/dependency/*"]);
    example.run(java).await
}

#[tokio::test]
#[ignore = "downloads the client; runs with --full"]
async fn node_js_example_writes() -> Result<()> {
    let example = Example::prepare("Node.js: `etcd3`", "main.js").await?;
    let files = ["package.json", "package-lock.json"];
    let arguments = ["ci", "--ignore-scripts", "--no-audit", "--no-fund"];
    example.install(&files, "npm", &arguments).await?;
    let node = example.command("node", &[]);
    example.run(node).await
}

async fn run_python(heading: &str) -> Result<()> {
    let example = Example::prepare(heading, "main.py").await?;
    let mut python = python_clients()?.python();
    python.env_remove("REQUESTS_CA_BUNDLE");
    python.env_remove("CURL_CA_BUNDLE");
    example.run(python.into()).await
}

#[tokio::test]
#[ignore = "downloads the client; runs with --full"]
async fn python_grpc_example_writes() -> Result<()> {
    run_python("Python: `etcd3`").await
}

#[tokio::test]
#[ignore = "downloads the client; runs with --full"]
async fn tooz_example_locks_and_writes() -> Result<()> {
    run_python("Python: `etcd3gw` and tooz").await
}

#[tokio::test]
#[ignore = "compiles the client; runs with --full"]
async fn etcdctl_example_writes() -> Result<()> {
    let example = Example::prepare("etcdctl", "main.sh").await?;
    let programs = programs::build_etcd(&Progress::new())?;
    let mut shell = example.command("/bin/sh", &["-e"]);
    shell.env("PATH", programs.directory_of("etcdctl"));
    example.run(shell).await
}
