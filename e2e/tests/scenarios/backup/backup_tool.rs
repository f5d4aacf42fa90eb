//! A cluster is restored the way Velero does it: Secrets, pods, the cluster and its view are created
//! in that order and without owners, while an init container holds the nodes back. The operator
//! adopts everything, deletes no pod that has not started, and continues with all data.

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use rustix::process::Signal;
use serde_json::{Value, json};
use standby_api::names;
use standby_e2e::cluster::cgroup;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, NAMESPACE_GONE_TIMEOUT};
use standby_e2e::load::records::Records;

use crate::runner::TestEnv;

const KINDS: &str = "secrets,pods,standbyviews";

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    // The retained volumes stand in for the files that the tool would copy.
    let text = manifest("db") + "    deletionPolicy: Retain\n";
    let db = env.database_with(&text).await?;
    let (mut records, before) = (Records::new(1_000), db.target().await?);
    records.write(&before, 20).await?;
    let outdated = db.replica().await?.name_any();
    let backup = list(env, KINDS).await?;

    api.shell(&env.namespace, "kubectl delete sbc db").await?;
    poll_until(
        "the objects to be gone",
        NAMESPACE_GONE_TIMEOUT,
        async || {
            let left = list(env, KINDS).await.map_err(|error| error.to_string())?;
            left.is_empty()
                .then_some(())
                .ok_or_else(|| format!("{} are left", left.len()))
        },
    )
    .await?;

    let (views, others): (Vec<Value>, Vec<Value>) = backup
        .into_iter()
        .map(|object| as_restored(object, &outdated))
        .partition(|object| object["kind"] == "StandbyView");
    create(env, &others).await?;
    let restored = list(env, "pods").await?;
    let text = env.interface.select_in(&text);
    let db = Database::submit(&env.cluster, &env.namespace, &text).await?;
    create(env, &views).await?;
    wait_for_adoption(env, &db).await?;

    let mut held = Vec::new();
    for pod in &restored {
        held.push(wait_for_init_container(env, pod).await?);
    }
    for (pod, container) in held {
        let host = faults::host_of(&env.cluster, &pod)?.node();
        for process in cgroup::container_processes(&host, &container) {
            cgroup::signal(process, Signal::TERM);
        }
    }
    let old = restored
        .iter()
        .find(|pod| pod["metadata"]["name"] == outdated);
    db.wait_for_replacement(&serde_json::from_value(json!(old))?)
        .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    let after = db.target().await?;
    ensure(after.tls == before.tls, || {
        "the client certificate changed".to_owned()
    })?;
    records.write(&after, 1).await?;
    records.expect_copy("the restored cluster", &after).await
}

async fn list(env: &TestEnv, kinds: &str) -> Result<Vec<Value>> {
    let get = format!("kubectl get {kinds} -l {}=db -o json", names::LABEL_CLUSTER);
    let text = env.cluster.api.shell(&env.namespace, &get).await?;
    let mut list: Value = serde_json::from_str(&text)?;
    Ok(serde_json::from_value(list["items"].take())?)
}

async fn create(env: &TestEnv, objects: &[Value]) -> Result<()> {
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    let create = format!("kubectl create -f - <<'END'\n{list}\nEND");
    env.cluster
        .api
        .shell(&env.namespace, &create)
        .await
        .map(drop)
}

/// An object as the tool recreates it. The pod `outdated` seems to be from an older spec.
fn as_restored(mut object: Value, outdated: &str) -> Value {
    let kept = ["name", "namespace", "labels", "annotations", "finalizers"];
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.retain(|key, _| kept.contains(&key.as_str()));
    }
    if object["kind"] != "Pod" {
        return object;
    }
    object["status"] = Value::Null;
    object["spec"]["nodeName"] = Value::Null;
    // It runs until it is signaled, and then succeeds.
    object["spec"]["initContainers"] = json!([{
        "name": "restore-wait", "image": "docker.io/local/pause:1", "imagePullPolicy": "Never",
    }]);
    if object["metadata"]["name"] == outdated {
        object["metadata"]["annotations"][names::ANNOTATION_BUILT_FROM] = json!("1-older");
    }
    object
}

async fn wait_for_adoption(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let uid = db.resource().get(&db.name).await?.uid().unwrap_or_default();
    poll_until("every object to be adopted", FAILOVER_TIMEOUT, async || {
        let all = list(env, KINDS).await.map_err(|error| error.to_string())?;
        let is_orphan = |object: &&Value| object["metadata"]["ownerReferences"][0]["uid"] != uid;
        match all.iter().find(is_orphan) {
            Some(object) => Err(format!("{} {}", object["kind"], object["metadata"])),
            None => Ok(()),
        }
    })
    .await?;
    db.wait_for_status("the restored view", FAILOVER_TIMEOUT, |status| {
        status
            .primary
            .as_ref()
            .map(drop)
            .ok_or_else(|| format!("{:?}", status.phase))
    })
    .await
}

/// Waits until the init container of this very pod runs, and returns the pod and the container's ID.
async fn wait_for_init_container(env: &TestEnv, restored: &Value) -> Result<(Pod, String)> {
    let metadata = &restored["metadata"];
    let key = (
        &*env.namespace,
        metadata["name"].as_str().unwrap_or_default(),
    );
    let running = |pod: &Pod| {
        if metadata["uid"] != json!(pod.uid()) || pod.metadata.deletion_timestamp.is_some() {
            return Err("the restored pod was deleted".to_owned());
        }
        let status = pod.status.clone().unwrap_or_default();
        let first = status.init_container_statuses.into_iter().flatten().next();
        let id = first.and_then(|it| it.state?.running.and(it.container_id));
        let id = id.as_deref().and_then(|id| id.rsplit('/').next());
        id.map(|id| (pod.clone(), id.to_owned()))
            .ok_or_else(|| "it does not run".to_owned())
    };
    let api = &env.cluster.api;
    api.wait_for("the init container", key, FAILOVER_TIMEOUT, running)
        .await
}
