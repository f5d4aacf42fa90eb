//! One cluster has the names of another application's objects, and another has a pod template that the
//! operator cannot parse. The objects stay untouched, and a third cluster fails over after every operator
//! has restarted.

use serde_json::json;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::operator::scale_operator;

use crate::runner::{OPERATORS, TestEnv};
use crate::support::tenants::{contents, create_with_template, wait_until_stalled};

const FOREIGN_OBJECTS: &str = "service/shop-rw service/shop-ro networkpolicy/shop pdb/shop";
const APPLICATION: &str = "
apiVersion: v1
kind: List
items:
  - {apiVersion: v1, kind: Service, metadata: {name: shop-rw, namespace: NAMESPACE},
     spec: {selector: {app: postgres}, ports: [{port: 5432}]}}
  - {apiVersion: v1, kind: Service, metadata: {name: shop-ro, namespace: NAMESPACE},
     spec: {selector: {app: postgres}, ports: [{port: 5432}]}}
  - {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: shop, namespace: NAMESPACE},
     spec: {podSelector: {matchLabels: {app: postgres}}}}
  - {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: shop, namespace: NAMESPACE},
     spec: {minAvailable: 1, selector: {matchLabels: {app: postgres}}}}
";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let namespace = &env.namespace;
    cluster
        .api
        .apply_text(&APPLICATION.replace("NAMESPACE", namespace))
        .await?;
    let before = contents(env, FOREIGN_OBJECTS).await?;
    Database::submit(cluster, namespace, &manifest("shop")).await?;
    let nested = (0..140).fold(json!({}), |inner, _| json!({"spec": inner}));
    create_with_template(env, "nested", &nested).await?;
    let mut fixture = env.fixture().await?;

    let clashes = [
        "Service shop-rw",
        "Service shop-ro",
        "NetworkPolicy shop",
        "PodDisruptionBudget shop",
    ];
    wait_until_stalled(env, "shop", "ObjectRefused", &clashes).await?;
    let slices = "kubectl get endpointslices --output name --selector \
        'standby.dev/cluster,kubernetes.io/service-name in (shop-rw,shop-ro)'";
    let slices = cluster.api.shell(namespace, slices).await?;
    ensure(slices.trim().is_empty(), || {
        format!("the application's Services got {slices}")
    })?;
    cluster
        .api
        .shell(
            namespace,
            "kubectl delete standbycluster shop --cascade=foreground",
        )
        .await?;
    let after = contents(env, FOREIGN_OBJECTS).await?;
    ensure(after == before, || {
        format!("the application's objects went from {before} to {after}")
    })?;

    scale_operator(cluster, 0).await?;
    scale_operator(cluster, OPERATORS).await?;
    wait_until_stalled(env, "nested", "Invalid", &["spec.podTemplate is nested"]).await?;
    fixture.mark_fault();
    faults::kill_container(cluster, &fixture.primary, NODE_CONTAINER)?;
    fixture.wait_for_failover().await?;
    fixture
        .wait_for_writes("primary killed beside an unparsable cluster")
        .await?;
    cluster
        .api
        .shell(namespace, "kubectl delete standbycluster nested")
        .await?;
    fixture.finish().await.map(drop)
}
