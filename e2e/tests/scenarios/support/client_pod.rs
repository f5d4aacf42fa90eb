//! An application's pod. The test's clients run in its network namespace, so that Services and
//! `NetworkPolicies` treat them as that pod.

use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::is_ready;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::load::netns::spawn_in;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::runner::TestEnv;

/// A policy drops packets, so a refusal is a timeout. This allows for two retransmissions.
const DROPPED_AFTER: Duration = Duration::from_millis(3_500);

pub struct ClientPod {
    netns: String,
}

impl ClientPod {
    /// Starts a pod whose label `app` is its name.
    pub async fn start(env: &TestEnv, name: &str) -> Result<Self> {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "namespace": env.namespace, "labels": {"app": name}},
            "spec": {"containers": [{"name": "app", "image": "local/pause:1", "imagePullPolicy": "Never"}]},
        });
        let api = &env.cluster.api;
        api.apply_text(&pod.to_string()).await?;
        let running = |pod: &Pod| {
            is_ready(pod)
                .then(|| pod.clone())
                .ok_or(format!("{:?}", pod.status))
        };
        let pod = api
            .wait_for(name, (&env.namespace, name), CLUSTER_READY_TIMEOUT, running)
            .await?;
        let process = faults::container_processes(&env.cluster, &pod, "app")?[0];
        Ok(Self {
            netns: format!("/proc/{process}/ns/net"),
        })
    }

    /// Starts `work` as this pod.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce() -> Result<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T>> {
        spawn_in(self.netns.clone(), work)
    }

    /// Checks that this pod can connect to each of `open`, and gets no response from `blocked`.
    pub async fn expect_access(&self, open: &[String], blocked: &[String]) -> Result<()> {
        let check = |address: &String, is_open: bool| {
            let address = address.clone();
            self.spawn(async move || {
                let limit = if is_open {
                    CLUSTER_READY_TIMEOUT
                } else {
                    DROPPED_AFTER
                };
                let connected = timeout(limit, TcpStream::connect(&address))
                    .await
                    .ok()
                    .transpose()?
                    .is_some();
                ensure(connected == is_open, || {
                    format!("connected to {address}: {connected}")
                })
            })
        };
        let checks = open
            .iter()
            .map(|address| check(address, true))
            .chain(blocked.iter().map(|address| check(address, false)));
        join_all(checks).await.into_iter().collect()
    }
}
