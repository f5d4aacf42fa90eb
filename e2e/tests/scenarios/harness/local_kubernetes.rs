//! Tests the local Kubernetes itself: every host can run a pod with a volume, and a host keeps its
//! volumes across a power cycle.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{Delay, delay_packets};
use standby_e2e::kubernetes::is_ready;
use standby_e2e::limits::NODE_READY_TIMEOUT;

use crate::runner::TestEnv;

const DELAY: Delay = Delay {
    min: Duration::ZERO,
    max: Duration::from_millis(1),
};

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let host = env.cluster.host(HOSTS[1]);
    // A reused local Kubernetes may have volumes from other runs.
    let others = host.loop_devices().await?.len();
    for host in HOSTS {
        let node = env.cluster.layout.node_name(host);
        api.apply_text(&pod(&env.namespace, &node)).await?;
    }
    for host in HOSTS {
        ready(env, &format!("on-{}", env.cluster.layout.node_name(host))).await?;
    }

    let devices = host.loop_devices().await?;
    ensure(devices.len() == others + 1, || {
        format!("expected one new loop device: {devices:?}")
    })?;
    host.power_off().await?;
    ensure(host.init().is_none(), || {
        "the host is still running".to_owned()
    })?;
    let devices = host.loop_devices().await?;
    ensure(devices.is_empty(), || {
        format!("a powered-off host has loop devices: {devices:?}")
    })?;

    // A host that starts during a delay must not keep the next delay from starting.
    let delay = || delay_packets(&env.cluster, HOSTS[0], DELAY);
    let fault = delay().await?;
    host.power_on().await?;
    fault.undo();
    delay().await?.undo();
    poll_until(
        "the host's container to restart",
        NODE_READY_TIMEOUT,
        async || {
            let pod: Pod = api
                .objects::<Pod>(&env.namespace)
                .get(&format!("on-{}", host.node()))
                .await
                .map_err(|error| error.to_string())?;
            let statuses = pod
                .status
                .as_ref()
                .and_then(|status| status.container_statuses.clone());
            let restarts = statuses
                .iter()
                .flatten()
                .map(|one| one.restart_count)
                .sum::<i32>();
            if restarts > 0 && is_ready(&pod) {
                Ok(())
            } else {
                Err(format!("{restarts} restarts"))
            }
        },
    )
    .await?;
    let devices = host.loop_devices().await?;
    ensure(devices.len() == others + 1, || {
        format!("the volume was not remounted: {devices:?}")
    })
}

async fn ready(env: &TestEnv, name: &str) -> Result<()> {
    let key = (env.namespace.as_str(), name);
    let what = format!("pod {name} to be Ready");
    env.cluster
        .api
        .wait_for::<Pod, ()>(&what, key, NODE_READY_TIMEOUT, |pod| {
            let phase = pod.status.as_ref().and_then(|status| status.phase.clone());
            if is_ready(pod) {
                Ok(())
            } else {
                Err(phase.unwrap_or_default())
            }
        })
        .await
}

fn pod(namespace: &str, node: &str) -> String {
    format!(
        r"apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: on-{node}, namespace: {namespace}}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 64Mi}}}}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: on-{node}, namespace: {namespace}}}
spec:
  nodeSelector: {{kubernetes.io/hostname: {node}}}
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    fsGroup: 65532
    seccompProfile: {{type: RuntimeDefault}}
  containers:
  - name: main
    image: local/pause:1
    imagePullPolicy: Never
    volumeMounts: [{{name: data, mountPath: /data}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: on-{node}}}}}]
"
    )
}
