//! Runs the plugin's binary while its kubeconfig changes and its credentials expire.

mod proxies;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::fixtures::healthy;

/// Logs port forwards, which last as long as the plugin. Any other call refreshes the kubeconfig.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in *port-forward*) ;; *) exec mv refreshed config ;; esac
echo "$*" >> forwards
echo 'Forwarding from 127.0.0.1:1 -> 1'
while kill -0 $PPID; do sleep 0.1; done
"#;

/// An API server with one cluster, which accepts one token.
struct Api {
    url: String,
    /// The token, and the primary.
    state: Arc<Mutex<(&'static str, &'static str)>>,
}

impl Api {
    async fn start(token: &'static str, primary: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("http://{}", listener.local_addr().expect("an address"));
        let state = Arc::new(Mutex::new((token, primary)));
        let shared = state.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while stream.read_line(&mut head).await.is_ok_and(|n| n > 2) {}
                let (token, primary) = *shared.lock().expect("not poisoned");
                let mut cluster = healthy();
                cluster["spec"]["tls"] = json!({"client": "Disabled"});
                cluster["status"]["primary"] = json!(primary);
                let (code, body) = if head.contains(&format!("Bearer {token}\r")) {
                    (200, cluster)
                } else {
                    (401, json!({"code": 401, "message": "expired"}))
                };
                let response = format!("HTTP/1.1 {code} X\r\nconnection: close\r\n\r\n{body}");
                let _ = stream.write_all(response.as_bytes()).await;
            }
        });
        Self { url, state }
    }

    fn change(&self, token: &'static str, primary: &'static str) {
        *self.state.lock().expect("not poisoned") = (token, primary);
    }
}

struct Workstation(TempDir);

impl Workstation {
    fn new() -> Self {
        let this = Self(tempfile::tempdir().expect("a directory"));
        this.write("kubectl", &KUBECTL);
        let executable = fs::Permissions::from_mode(0o755);
        fs::set_permissions(this.path("kubectl"), executable).expect("our file");
        this
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: &impl ToString) {
        fs::write(self.path("new"), content.to_string()).expect("writable");
        fs::rename(self.path("new"), self.path(name)).expect("writable");
    }

    fn connect(&self) -> Child {
        let path = std::env::var("PATH").expect("a PATH");
        Command::new(env!("CARGO_BIN_EXE_kubectl-standby"))
            .args(["connect", "shop/db", "--port=0", "--dir=files"])
            .current_dir(self.0.path())
            .env_clear()
            .env("PATH", format!("{}:{path}", self.0.path().display()))
            .env("KUBECONFIG", self.path("config"))
            .stdout(Stdio::null())
            .stderr(fs::File::create(self.path("errors")).expect("writable"))
            .kill_on_drop(true)
            .spawn()
            .expect("the plugin starts")
    }

    /// Waits for a line of `file` that contains `text`.
    async fn line(&self, file: &str, text: &str) -> String {
        let read = |file| fs::read_to_string(self.path(file)).unwrap_or_default();
        let found = timeout(Duration::from_mins(1), async {
            loop {
                if let Some(line) = read(file).lines().find(|line| line.contains(text)) {
                    return line.to_owned();
                }
                sleep(Duration::from_millis(20)).await;
            }
        });
        let found = found.await;
        found.unwrap_or_else(|_| panic!("no {text} in {file}: {}", read("errors")))
    }
}

/// A kubeconfig with the contexts `dev` and `production`.
fn kubeconfig(current: &str, [dev, production]: [&Api; 2], user: &Value) -> Value {
    let contexts = ["dev", "production"]
        .map(|name| json!({"name": name, "context": {"cluster": name, "user": "ada"}}));
    json!({
        "current-context": current,
        "contexts": contexts,
        "clusters": [
            {"name": "dev", "cluster": {"server": dev.url}},
            {"name": "production", "cluster": {"server": production.url}},
        ],
        "users": [{"name": "ada", "user": user}],
    })
}

/// The primary changes after the user has switched contexts and the token has expired. `user` gives
/// the credentials for a token, and `file` is where the new ones appear.
async fn assert_follows_failover(user: impl Fn(&Workstation, &str) -> Value, file: &str) {
    let dev = Api::start("old", "db-2").await;
    let production = Api::start("new", "db-3").await;
    let servers = [&dev, &production];
    let workstation = Workstation::new();
    let old = user(&workstation, "old");
    workstation.write("config", &kubeconfig("dev", servers, &old));
    let _plugin = workstation.connect();
    workstation.line("forwards", "pod/db-2").await;
    workstation.write("config", &kubeconfig("production", servers, &old));
    let new = user(&workstation, "new");
    workstation.write(file, &kubeconfig("production", servers, &new));
    dev.change("new", "db-1");
    let forward = workstation.line("forwards", "pod/db-1").await;
    assert!(forward.starts_with("--context dev "), "{forward}");
}

#[tokio::test]
async fn connect_keeps_its_context_and_renews_an_exec_token_without_an_expiry() {
    let user = |workstation: &Workstation, token: &str| {
        workstation.write("credential", &json!({"status": {"token": token}}));
        let version = "client.authentication.k8s.io/v1";
        json!({"exec": {"apiVersion": version, "command": "cat", "args": ["credential"]}})
    };
    assert_follows_failover(user, "config").await;
}

#[tokio::test]
async fn connect_lets_kubectl_refresh_an_oidc_token() {
    let user = |_: &Workstation, token: &str| {
        let config = json!({"id-token": token});
        json!({"auth-provider": {"name": "oidc", "config": config}})
    };
    assert_follows_failover(user, "refreshed").await;
}

#[tokio::test]
async fn a_renewal_does_not_follow_the_context_to_another_server() {
    let dev = Api::start("old", "db-2").await;
    let other = Api::start("new", "db-3").await;
    let workstation = Workstation::new();
    let config = |api, token| kubeconfig("dev", [api, &other], &json!({"token": token}));
    workstation.write("config", &config(&dev, "old"));
    let _plugin = workstation.connect();
    workstation.line("forwards", "pod/db-2").await;
    workstation.write("config", &config(&other, "new"));
    dev.change("new", "db-2");
    workstation.line("errors", "expired").await;
}

/// The umask that restricts an export shows in the file of the kubectl that inherits it.
#[tokio::test]
async fn new_files_give_nothing_to_others() {
    let api = Api::start("token", "db-1").await;
    let workstation = Workstation::new();
    let user = json!({"token": "token"});
    workstation.write("config", &kubeconfig("dev", [&api, &api], &user));
    let _plugin = workstation.connect();
    workstation.line("forwards", "pod/db-1").await;
    let saved = workstation.path("forwards").metadata().expect("a file");
    assert_eq!(saved.permissions().mode() & 0o007, 0);
}
