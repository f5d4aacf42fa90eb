//! Velero backs up a protected cluster's namespace to S3 and restores it onto new volumes, with the
//! manual's commands. The operator adopts everything, replaces no pod before Velero has filled its
//! volume, and continues with all data, the same certificates and the protection.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::names;
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, NODE_CONTAINER, manifest};
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::{
    CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, NAMESPACE_GONE_TIMEOUT, POD_REPLACED_TIMEOUT,
};
use standby_e2e::load::records::Records;
use standby_e2e::{faults, manual};

use crate::runner::TestEnv;
use crate::support::velero::Velero;

/// Allows for compiling Velero.
pub const TIMEOUT: Duration = Duration::from_mins(45);

const PAGE: &str = "backup.md";
const WAIT_CONTAINER: &str = "restore-wait";

pub async fn run(env: &TestEnv) -> Result<()> {
    let velero = Velero::prepare(&env.cluster).await?;
    let outcome = Box::pin(back_up_and_restore(env, &velero)).await;
    if outcome.is_err() {
        eprintln!("{}", velero.diagnostics().await);
    }
    outcome.and(velero.uninstall().await)
}

async fn back_up_and_restore(env: &TestEnv, velero: &Velero<'_>) -> Result<()> {
    let text = manifest("db") + "  deletionProtection: true\n";
    let (db, ()) = tokio::try_join!(env.database_with(&text), velero.install())?;
    let mut records = Records::new(10_000);
    let before = db.target().await?;
    records.write(&before, 100).await?;
    // A replaced pod is pinned to its volume's host.
    let pinned = db.primary().await?;
    let outdated = db.replica().await?.name_any();
    let delete = format!("kubectl delete pod {}", pinned.name_any());
    env.cluster.api.shell(&env.namespace, &delete).await?;
    db.wait_for_replacement(&pinned).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let pinned = pinned.name_any();
    ensure(is_pinned(&db.pod(&pinned).await?), || {
        format!("{pinned} has no node affinity")
    })?;
    records.write(&before, 100).await?;

    run_example(env, velero, &manual::example(PAGE, "Back up with Velero")?).await?;
    expect_completed(velero, "backups").await?;
    delete_namespace(env).await?;

    let [rules, restore] = <[String; 2]>::try_from(manual::examples(PAGE, "Restore with Velero")?)
        .map_err(|found| Error::Unexpected(format!("{PAGE} restores with {found:?}")))?;
    velero.save("unpin.yaml", &(rules + &outdating_rule(&outdated)))?;
    run_example(env, velero, &restore).await?;
    expect_completed(velero, "restores").await?;
    wait_for_rebuild(env, &outdated).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let pod = db.pod(&pinned).await?;
    ensure(is_restored(&pod) && !is_pinned(&pod), || {
        format!("{pinned} was replaced or is still pinned: {:?}", pod.spec)
    })?;
    wait_for_adoption(env, &db).await?;
    expect_protection(env).await?;

    let after = db.target().await?;
    ensure(after.tls == before.tls, || {
        "the client certificate changed".to_owned()
    })?;
    for (pod, target) in db.targets_of_pods().await? {
        records.expect_copy(&pod, &target).await?;
    }
    let epoch = db.status().await?.epoch.unwrap_or(0);
    faults::kill_container(&env.cluster, &db.primary().await?, NODE_CONTAINER)?;
    db.wait_for_failover_after(epoch).await?;
    records.write(&after, 1).await?;
    records.expect_copy("the new primary", &after).await
}

async fn run_example(env: &TestEnv, velero: &Velero<'_>, commands: &str) -> Result<()> {
    let commands = commands.replace("shop", &env.namespace);
    eprintln!("{commands}{}", velero.shell(&commands).await?);
    Ok(())
}

/// The only one of the `backups` or `restores` has completed, and so have its three volumes.
async fn expect_completed(velero: &Velero<'_>, kind: &str) -> Result<()> {
    let get = format!(
        "kubectl get {kind}.velero.io,podvolume{kind} -o 'jsonpath={{.items[*].status.phase}}'"
    );
    let phases = velero.shell(&get).await?;
    ensure(phases == ["Completed"; 4].join(" "), || {
        format!("the phases of the {kind} and their volumes are: {phases}")
    })
}

/// Lifts the protection, and waits until the namespace and its volumes are gone.
async fn delete_namespace(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    expect_protection(env).await?;
    api.unprotect(namespace).await?;
    // The admission policy reads the clusters from a cache.
    let delete = ["delete", "namespace", namespace, "--ignore-not-found"];
    poll_until(
        "the volumes to be gone",
        NAMESPACE_GONE_TIMEOUT,
        async || {
            let deleted = api.kubectl(&delete).await;
            deleted.map_err(|error| error.to_string())?;
            let left = api.volumes_of(namespace).await;
            match left.map_err(|error| error.to_string())?.len() {
                0 => Ok(()),
                count => Err(format!("{count} are left")),
            }
        },
    )
    .await
}

async fn expect_protection(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    for object in ["sbc db".to_owned(), format!("namespace {namespace}")] {
        let delete = format!("kubectl delete {object} --dry-run=server");
        let what = format!("the deletion of {object} to be refused");
        poll_until(&what, CLUSTER_READY_TIMEOUT, async || {
            match api.shell(namespace, &delete).await {
                Err(error) if error.to_string().contains("deletionProtection") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await?;
    }
    Ok(())
}

/// A further rule, by which `pod` seems to be from an older spec.
fn outdating_rule(pod: &str) -> String {
    let patch = json!({"metadata": {"annotations": {names::ANNOTATION_BUILT_FROM: "1-older"}}});
    let rule = json!({
        "conditions": {"groupResource": "pods", "resourceNameRegex": format!("^{pod}$")},
        "mergePatches": [{"patchData": patch.to_string()}],
    });
    format!("- {rule}\n")
}

/// Waits until the operator has replaced the restored pod `name`.
async fn wait_for_rebuild(env: &TestEnv, name: &str) -> Result<()> {
    let is_new = |pod: &Pod| {
        let is_new = !is_restored(pod) && standby_e2e::kubernetes::is_ready(pod);
        is_new.then_some(()).ok_or(format!("{:?}", pod.status))
    };
    let api = &env.cluster.api;
    let key = (&*env.namespace, name);
    api.wait_for(
        "the outdated pod's successor",
        key,
        POD_REPLACED_TIMEOUT,
        is_new,
    )
    .await
}

/// Waits until the cluster owns its objects, except those that must outlive a protected cluster.
async fn wait_for_adoption(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let uid = db.resource().get(&db.name).await?.uid().unwrap_or_default();
    let get = format!(
        "kubectl get secrets,services,pods,pvc,pdb,networkpolicies,standbyviews -l {}=db -o json",
        names::LABEL_CLUSTER
    );
    let is_wrong = |object: &&Value| {
        let metadata = &object["metadata"];
        let is_kept = object["kind"] == "PersistentVolumeClaim" || metadata["name"] == "db-ca";
        is_kept == (metadata["ownerReferences"][0]["uid"] == uid)
    };
    poll_until("the objects' owners", FAILOVER_TIMEOUT, async || {
        let text = env.cluster.api.shell(&env.namespace, &get).await;
        let text = text.map_err(|error| error.to_string())?;
        let list: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        let all = list["items"].as_array().filter(|all| !all.is_empty());
        let wrong = all.ok_or("there are no objects")?.iter().filter(is_wrong);
        let wrong: Vec<_> = wrong
            .map(|object| format!("{} {}", object["kind"], object["metadata"]["name"]))
            .collect();
        wrong.is_empty().then_some(()).ok_or(wrong.join(", "))
    })
    .await
}

fn is_restored(pod: &Pod) -> bool {
    json!(pod.spec)["initContainers"][0]["name"] == WAIT_CONTAINER
}

fn is_pinned(pod: &Pod) -> bool {
    let affinity = &json!(pod.spec)["affinity"]["nodeAffinity"];
    affinity["requiredDuringSchedulingIgnoredDuringExecution"].is_object()
}
