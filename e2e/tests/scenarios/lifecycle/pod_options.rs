//! A cluster with a pod template, a load balancer, an extra name, etcd limits and exclusive hosts
//! gets all of them. A template that sets one of the operator's fields changes no pod.

use etcd_client::{Txn, TxnOp};
use k8s_openapi::api::core::v1::{Pod, Service};
use kube::ResourceExt;
use serde_json::json;
use standby_api::reasons::ConditionReason;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use standby_workload::local_revision;

use crate::runner::TestEnv;

const OPTIONS: &str = "  placement:
    spread: {hosts: Exclusive}
    affinity:
      nodeAffinity:
        requiredDuringSchedulingIgnoredDuringExecution:
          nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]
    topologySpreadConstraints:
    - {topologyKey: topology.kubernetes.io/zone, maxSkew: 2, whenUnsatisfiable: DoNotSchedule}
  podTemplate:
    spec:
      serviceAccountName: db
      volumes: [{name: scratch, emptyDir: {}}]
      containers:
      - {name: sidecar, image: 'docker.io/local/pause:1', imagePullPolicy: Never}
      - name: node
        env: [{name: STANDBY_LOG_LEVEL, value: info}]
        volumeMounts: [{name: scratch, mountPath: /scratch}]
  services:
    readWrite: {type: LoadBalancer, labels: {team: shop}}
  networkPolicy: {egress: true}
  tls: {extraNames: [db.example.org]}
  etcd: {quota: 200Mi, autoCompactionRevisions: 1000, maxRequestSize: 4Ki, maxTxnOps: 2}
";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = env.namespace.as_str();
    let text = manifest("db") + OPTIONS;
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/samples/full.yaml");
    api.kubectl(&["apply", "--dry-run=server", "-f", sample])
        .await?;
    // The response to a create precedes the operator's first status.
    let create = format!(
        "kubectl create serviceaccount db >/dev/null\n\
         kubectl create -o 'jsonpath={{.status.observedGeneration}}' -f - <<'END'\n{text}END"
    );
    let observed = api.shell(namespace, &create).await?;
    ensure(observed.trim() == "-1", || {
        format!("observedGeneration is {observed:?}")
    })?;
    let db = env.database_with(&text).await?;

    let pod = db.primary().await?;
    let seen = json!(pod);
    let is_built = seen["spec"]["serviceAccountName"] == "db"
        && seen["spec"]["containers"][1]["name"] == "sidecar"
        && seen["status"]["qosClass"] == "Burstable";
    ensure(is_built, || format!("unexpected pod: {seen}"))?;
    check_limits_under_extra_name(&db).await?;
    check_service_type(&db).await?;

    let refused = json!({"podTemplate": {"spec": {"hostNetwork": true}}});
    db.patch_spec(&refused).await?;
    db.wait_for_condition("Stalled", ConditionReason::Invalid)
        .await?;
    let status = json!(db.status().await?).to_string();
    ensure(
        status.contains("spec.podTemplate.spec.hostNetwork is set by"),
        || status.clone(),
    )?;
    db.patch_spec(&json!({"podTemplate": {"spec": {"hostNetwork": null}}}))
        .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let uid = db.pod(&pod.name_any()).await?.uid();
    ensure(uid == pod.uid(), || {
        "the primary's pod was replaced".to_owned()
    })?;

    db.patch_spec(&json!({"instances": 4})).await?;
    let is_pending = |pod: &Pod| {
        let status = json!(pod.status).to_string();
        status.contains("anti-affinity").then_some(()).ok_or(status)
    };
    let what = "the fourth pod to find no free host";
    api.wait_for(what, (namespace, "db-4"), FAILOVER_TIMEOUT, is_pending)
        .await
}

async fn check_limits_under_extra_name(db: &Database<'_>) -> Result<()> {
    let mut target = db.target().await?;
    if let Some(tls) = &mut target.tls {
        "db.example.org".clone_into(&mut tls.server_name);
    }
    poll_until("a read through the Service", FAILOVER_TIMEOUT, async || {
        local_revision(&target)
            .await
            .map_err(|error| format!("{error:?}"))
    })
    .await?;
    let mut client = target.long_timeout_client().await?;
    let puts = |count: u8| {
        let all = (0..count).map(|key| TxnOp::put(vec![b'k', key], "v", None));
        Txn::new().and_then(all.collect::<Vec<_>>())
    };
    client.txn(puts(2)).await?;
    let long = format!("{:?}", client.txn(puts(3)).await);
    ensure(long.contains("too many operations"), || long.clone())?;
    let large = format!("{:?}", client.put("k", vec![0_u8; 5_000], None).await);
    ensure(large.contains("too large"), || large.clone())
}

/// The Service becomes a load balancer, and a plain one again.
async fn check_service_type(db: &Database<'_>) -> Result<()> {
    let wait_for = async |kind: &str| {
        let check = |service: &Service| {
            let seen = json!(service);
            let has_node_port = !seen["spec"]["ports"][0]["nodePort"].is_null();
            let is_external = kind == "LoadBalancer";
            let matches = seen["spec"]["type"] == kind
                && has_node_port == is_external
                && service.labels().contains_key("team") == is_external;
            matches.then_some(()).ok_or_else(|| seen.to_string())
        };
        let key = (db.namespace.as_str(), "db-rw");
        db.cluster
            .api
            .wait_for(kind, key, FAILOVER_TIMEOUT, check)
            .await
    };
    wait_for("LoadBalancer").await?;
    db.patch_spec(&json!({"services": {"readWrite": null}}))
        .await?;
    wait_for("ClusterIP").await
}
