//! `NAME-ha` leads to the live followers, and each node's DNS name to its current pod. A foreign
//! Service with that name is left alone, and the cluster is Ready without it.

use std::net::Ipv4Addr;
use std::time::Instant;

use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::ResourceExt;
use standby_api::reasons::ConditionReason;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, CONNECT_TIMEOUT, FAILOVER_TIMEOUT};
use standby_e2e::load::records::Records;
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    let foreign = "kubectl create service clusterip db-ha --tcp=80";
    api.shell(namespace, foreign).await?;
    let db = env.database("db").await?;
    db.wait_for_condition("ServiceRefused", ConditionReason::ObjectRefused)
        .await?;
    let ports = "kubectl get service db-ha -o 'jsonpath={.spec.ports[*].port}'";
    let ports = api.shell(namespace, ports).await?;
    ensure(ports == "80", || format!("the foreign ports are {ports}"))?;
    api.shell(namespace, "kubectl delete service db-ha").await?;

    let primary = db.primary().await?;
    let standby = db.standby().await?;
    let replica = db.replica().await?;
    wait_for_endpoints(&db, vec![standby.name_any(), replica.name_any()]).await?;
    let mut records = Records::new(100);
    let service = db.target_of("ha").await?;
    records.write(&service, 3).await?;

    let stopped = faults::stop_container(&env.cluster, &replica, NODE_CONTAINER)?;
    let began = Instant::now();
    wait_for_endpoints(&db, vec![standby.name_any()]).await?;
    eprintln!(
        "       a silent node left after {} ms",
        began.elapsed().as_millis()
    );
    drop(stopped);
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let delete = format!("kubectl delete pod {}", primary.name_any());
    api.shell(namespace, &delete).await?;
    db.wait_for_replacement(&primary).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let followers = [db.standby().await?, db.replica().await?];
    wait_for_endpoints(&db, followers.map(|pod| pod.name_any()).into()).await?;

    for (pod, mut target) in db.targets_of_pods().await? {
        let address = pod_address(&db.pod(&pod).await?)?.to_owned();
        let name = format!("{pod}.db-nodes.{namespace}.svc.cluster.local");
        poll_until(
            &format!("{name} to be {address}"),
            FAILOVER_TIMEOUT,
            async || {
                let found = resolve(&env.cluster.layout.dns_address(), &name).await;
                match found.map_err(|error| error.to_string())? {
                    Some(found) if found.to_string() == address => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            },
        )
        .await?;
        target.endpoints = vec![format!("https://{address}:2384")];
        if let Some(tls) = &mut target.tls {
            tls.server_name = name;
        }
        records.write(&target, 1).await?;
    }
    records.expect_copy("db-ha", &service).await
}

async fn wait_for_endpoints(db: &Database<'_>, mut expected: Vec<String>) -> Result<()> {
    expected.sort();
    let check = |slice: &EndpointSlice| {
        let endpoints = slice.endpoints.iter().flatten();
        let mut pods: Vec<String> = endpoints
            .filter(|endpoint| {
                endpoint
                    .conditions
                    .as_ref()
                    .and_then(|conditions| conditions.ready)
                    == Some(true)
            })
            .filter_map(|endpoint| endpoint.target_ref.as_ref()?.name.clone())
            .collect();
        pods.sort();
        (pods == expected).then_some(()).ok_or(format!("{pods:?}"))
    };
    let what = format!("db-ha to lead to {expected:?}");
    let key = (&*db.namespace, "db-ha");
    let api = &db.cluster.api;
    api.wait_for(&what, key, CLUSTER_READY_TIMEOUT, check).await
}

/// Asks the cluster's DNS for the address of `name`. `None` unless there is exactly one.
async fn resolve(server: &str, name: &str) -> std::io::Result<Option<Ipv4Addr>> {
    // A header with one question, the name, and type A in class IN (RFC 1035, section 4.1).
    let mut query = vec![0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len()).expect("a label has at most 63 bytes"));
        query.extend(label.bytes());
    }
    query.extend([0, 0, 1, 0, 1]);
    let socket = UdpSocket::bind("0.0.0.0:0").await?;
    socket.connect((server, 53)).await?;
    socket.send(&query).await?;
    let mut buffer = [0; 512];
    let length = timeout(CONNECT_TIMEOUT, socket.recv(&mut buffer)).await??;
    // One answer and no other record, so the response ends with the address.
    let is_single = buffer[6..12] == [0, 1, 0, 0, 0, 0];
    let address = buffer[..length].last_chunk::<4>().filter(|_| is_single);
    Ok(address.map(|bytes| Ipv4Addr::from(*bytes)))
}
