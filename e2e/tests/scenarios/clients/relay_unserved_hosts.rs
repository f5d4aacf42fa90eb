//! One host has no free pod slot, one is a Fargate node, and one has another architecture. The status
//! names each. With either fallback, the clients of the two real ones are served.

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use serde_json::json;
use standby_api::reasons::RelayReason;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, FaultGuard};

use crate::runner::TestEnv;
use crate::support::relay_client::RelayClient;
use crate::support::relays::wait_for_message;

const FARGATE: &str = "eks.amazonaws.com/compute-type";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = env.database("db").await?;
    let [full, fargate, _] = HOSTS.map(|name| cluster.host(name));
    let [full_name, fargate_name] = [full.node(), fargate.node()];

    let on_full_host = ListParams::default().fields(&format!("spec.nodeName={full_name}"));
    let pods = Api::<Pod>::all(cluster.api.client.clone());
    let count = pods.list(&on_full_host).await?.items.len();
    let _kubelet = faults::configure_kubelet(full, "maxPods", count.into()).await?;
    let labels = json!({"kubernetes.io/os": "linux", "kubernetes.io/arch": "s390x"});
    let other = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "other", "labels": labels}});
    let _undo = [
        undo_with(&db, "delete node other"),
        undo_with(&db, &format!("label node {fargate_name} {FARGATE}-")),
    ];
    let prepare = format!(
        "kubectl wait node/{full_name} --for=jsonpath={{.status.allocatable.pods}}={count}
        kubectl label node {fargate_name} {FARGATE}=fargate
        echo '{other}' | kubectl create -f -"
    );
    cluster.api.shell(&env.namespace, &prepare).await?;

    let architecture = if cfg!(target_arch = "aarch64") {
        "arm64"
    } else {
        "amd64"
    };
    let template = json!({"spec": {"nodeSelector": {"kubernetes.io/arch": architecture}}});
    let relay =
        json!({"fallback": "Disabled", "podTemplate": template, "memberPorts": env.member_ports});
    db.patch_spec(&json!({"relay": relay})).await?;
    let unserved = format!("clients on {full_name}, {fargate_name}, other cannot connect");
    wait_for_message(&db, &["1 of 2 selected hosts", &unserved]).await?;
    db.wait_for_reason("RelayReady", RelayReason::HostsNotReady.as_str())
        .await?;
    let listed = db.status().await?.hosts_without_relay;
    ensure(listed == [full_name.as_str()], || {
        format!("hostsWithoutRelay is {listed:?}")
    })?;

    for fallback in ["Direct", "PreferSameNode"] {
        db.patch_spec(&json!({"relay": {"fallback": fallback}}))
            .await?;
        let served = format!("clients on {full_name}, {fargate_name}, other bypass");
        wait_for_message(&db, &[&served]).await?;
        if fallback == "PreferSameNode" {
            let wait = "kubectl wait service/db-relay \
                --for=jsonpath={.spec.trafficDistribution}=PreferSameNode";
            cluster.api.shell(&env.namespace, wait).await?;
        }
        for name in HOSTS {
            let client = RelayClient::on_host(&db, cluster.host(name)).await?;
            client.finish(&db).await?;
        }
    }
    Ok(())
}

/// Runs kubectl when the test ends, because hosts outlive its namespace.
fn undo_with(db: &Database<'_>, arguments: &str) -> FaultGuard {
    let layout = db.cluster.layout;
    let kubectl = layout.bin().join("kubectl").display().to_string();
    let kubeconfig = format!("--kubeconfig={}", layout.kubeconfig().display());
    let arguments = arguments.split(' ').map(String::from);
    FaultGuard::by_command([kubectl, kubeconfig].into_iter().chain(arguments).collect())
}
