//! Binds PVCs to directories, and runs each node's pod as a real process on a loopback address of its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use k8s_openapi::api::core::v1::Secret;
use serde_json::{Value, json};
use standby_operator_core::resources::limits::{DATA_DIR, TLS_DIR};
use tokio::process::{Child, Command};

use super::world::{NAMESPACE, program};
use crate::api_server::ApiServer;

pub struct Nodes {
    api: ApiServer,
    directory: PathBuf,
    /// Addresses differ between processes and tests, because the ports are fixed.
    subnet: [u8; 2],
    /// The processes, by the name of their pod.
    running: BTreeMap<String, Child>,
    starts: u32,
}

impl Nodes {
    pub fn new(api: ApiServer, directory: PathBuf, number: u8) -> Self {
        Self {
            api,
            directory,
            subnet: [std::process::id().to_le_bytes()[0] & 0x3f | 0x40, number],
            running: BTreeMap::new(),
            starts: 0,
        }
    }

    pub fn address(&self, node: &str) -> Ipv4Addr {
        let serial = node.rsplit('-').next().unwrap().parse().unwrap();
        Ipv4Addr::new(127, self.subnet[0], self.subnet[1], serial)
    }

    pub fn volumes(&self) -> PathBuf {
        self.directory.join("volumes")
    }

    pub fn log(&self, node: &str) -> PathBuf {
        self.directory.join(format!("{node}.log"))
    }

    /// Starts the containers that do not run, and stops those of deleted pods.
    pub async fn sync(&mut self) {
        for name in Vec::from_iter(self.running.keys().cloned()) {
            if self.api.get("pods", NAMESPACE, &name).is_null() {
                self.kill(&name).await;
            }
        }
        for pod in self.api.all("pods") {
            let name = pod["metadata"]["name"].as_str().unwrap();
            if !self.running.contains_key(name) {
                self.start(name, Value::clone(&pod));
            }
        }
    }

    pub async fn kill(&mut self, node: &str) {
        self.running.remove(node).unwrap().kill().await.unwrap();
    }

    fn start(&mut self, name: &str, mut pod: Value) {
        let mut pvc = self.api.get("persistentvolumeclaims", NAMESPACE, name);
        let secret = self.api.get("secrets", NAMESPACE, &format!("{name}-tls"));
        let secret: Secret = serde_json::from_value(secret).unwrap();
        let (tls, data) = (self.directory.join(name), self.volumes().join(name));
        for directory in [&tls, &data] {
            fs::create_dir_all(directory).unwrap();
        }
        for (key, value) in secret.data.unwrap() {
            fs::write(tls.join(key), value.0).unwrap();
        }
        let ip = self.address(name);
        let arguments = pod["spec"]["containers"][0]["args"].as_array().unwrap();
        let arguments = arguments.iter().map(|argument| {
            (argument.as_str().unwrap())
                .replace("0.0.0.0", &ip.to_string())
                .replace(DATA_DIR, data.to_str().unwrap())
                .replace(TLS_DIR, tls.to_str().unwrap())
        });
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(self.log(name));
        let process = Command::new(program("standby-node"))
            .args(arguments)
            .env_clear()
            .stderr(log.unwrap())
            .kill_on_drop(true)
            .spawn();
        self.running.insert(name.to_owned(), process.unwrap());
        self.starts += 1;

        pvc["spec"]["volumeName"] = pvc["metadata"]["uid"].clone();
        pvc["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        self.api.store("persistentvolumeclaims", pvc);
        pod["spec"]["nodeName"] = json!(format!("host-{}", ip.octets()[3]));
        let id = self.starts.to_string();
        pod["status"] = json!({
            "phase": "Running",
            "podIP": ip,
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "node", "containerID": id, "ready": true, "state": {"running": {}}}],
        });
        self.api.store("pods", pod);
    }
}
