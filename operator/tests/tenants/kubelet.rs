//! Binds PVCs, and runs each node's pod as a simulated node on a loopback address of its own.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::{Value, json};
use standby_control::CONTROL_PORT;
use standby_fleet::command::{Answer, Command, Member, Name};
use standby_fleet::serve::Fleet;

use crate::api_server::ApiServer;
use crate::wrong_reports::WrongReports;
use crate::{HEALTHY, LYING};

pub struct Kubelet {
    api: ApiServer,
    fleet: Fleet,
    /// The nodes, by the UID of their pod.
    running: BTreeMap<String, Name>,
    /// Addresses differ between processes and seeds, because the control port is fixed.
    subnet: [u8; 2],
}

impl Kubelet {
    pub fn new(api: ApiServer, seed: u64) -> Self {
        api.add_hosts();
        Self {
            api,
            fleet: Fleet::default(),
            running: BTreeMap::new(),
            subnet: [
                std::process::id().to_le_bytes()[0] | 0x80,
                seed.to_le_bytes()[0],
            ],
        }
    }

    pub fn falsify(&mut self, namespace: &'static str, reports: Arc<WrongReports>) {
        let falsifier = Arc::new(move |report: &mut _| reports.falsify(namespace, report));
        self.fleet.falsify(namespace.to_owned(), falsifier);
    }

    pub async fn start_pods(&mut self) {
        for stored in self.api.all("pods") {
            let namespace = stored["metadata"]["namespace"].as_str().unwrap();
            if stored["status"].is_null() && (namespace == HEALTHY || LYING.contains(&namespace)) {
                self.start(Value::clone(&stored)).await;
            }
        }
    }

    async fn start(&mut self, mut stored: Value) {
        let pod: Pod = serde_json::from_value(stored.clone()).unwrap();
        let namespace = pod.metadata.namespace.unwrap();
        let name = pod.metadata.name.unwrap();
        let mut pvc = self.api.get("persistentvolumeclaims", &namespace, &name);
        let secret = self.api.get("secrets", &namespace, &format!("{name}-tls"));
        let (Some(volume), Ok(secret)) = (
            pvc["metadata"]["uid"].as_str(),
            serde_json::from_value::<Secret>(secret),
        ) else {
            return;
        };
        let serial = u8::try_from(self.running.len() % 250 + 1).unwrap();
        let ip = Ipv4Addr::new(127, self.subnet[0], self.subnet[1], serial);
        let pem =
            |key: &str| String::from_utf8(secret.data.as_ref().unwrap()[key].0.clone()).unwrap();
        // Pod names end in 1, 2 and 3, so the nodes of a cluster get different hosts.
        let host = format!("host-{}", name.bytes().next_back().unwrap() % 3);
        let node = Name {
            cluster: namespace,
            pod: name,
        };
        let member = Member {
            name: node.clone(),
            cluster_id: pvc["metadata"]["annotations"]["standby.dev/cluster-id"]
                .as_str()
                .unwrap()
                .to_owned(),
            volume: volume.to_owned(),
            address: (ip, CONTROL_PORT).into(),
            certificate: pem("tls.crt"),
            key: pem("tls.key"),
            authority: pem("ca.crt"),
        };
        assert_eq!(
            self.fleet.execute(Command::Add(Box::new(member))).await,
            Answer::Done
        );
        self.running.insert(pod.metadata.uid.unwrap(), node);

        pvc["spec"]["volumeName"] = pvc["metadata"]["uid"].clone();
        pvc["status"] = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
        self.api.store("persistentvolumeclaims", pvc);
        stored["spec"]["nodeName"] = json!(host);
        stored["status"] = json!({
            "phase": "Running",
            "podIP": ip,
            "conditions": [{"type": "Ready", "status": "True"}],
            "containerStatuses": [{"name": "node", "containerID": ip, "ready": true, "state": {"running": {}}}],
        });
        self.api.store("pods", stored);
    }

    pub async fn kill(&mut self, namespace: &str, pod: &str) {
        let node = Name {
            cluster: namespace.to_owned(),
            pod: pod.to_owned(),
        };
        assert_eq!(
            self.fleet.execute(Command::Kill(vec![node])).await,
            Answer::Done
        );
    }

    pub async fn stop(mut self) {
        let nodes = self.running.into_values().collect();
        assert_eq!(self.fleet.execute(Command::Kill(nodes)).await, Answer::Done);
    }
}
