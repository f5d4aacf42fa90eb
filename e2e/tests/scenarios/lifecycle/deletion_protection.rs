//! Without an operator, the API server refuses to delete a protected cluster, its namespace, its CA or
//! its complete copies. Deleting the CRDs cannot be refused, but afterwards the old client certificate reads every write.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::{DeleteParams, Preconditions};
use standby_e2e::command::poll_until;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, NAMESPACE_GONE_TIMEOUT};
use standby_e2e::load::records::Records;
use standby_e2e::operator::{self, OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::{images, paths};

use crate::runner::{OPERATORS, TestEnv};

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    // Protection is turned on later, so the PVCs and the CA must lose their owner.
    let db = env.database("db").await?;
    db.patch_spec(&serde_json::json!({"deletionProtection": true}))
        .await?;
    let owners = "kubectl get secret/db-ca pvc/db-1 pvc/db-2 pvc/db-3 \
                  -o 'jsonpath={.items[*].metadata.ownerReferences[*].name}'";
    wait_for_no_output(env, "the owners to be removed", owners).await?;
    let mut records = Records::new(100);
    let old = db.target().await?;
    records.write(&old, 20).await?;

    api.helm(&["uninstall", RELEASE, "-n", OPERATOR_NAMESPACE])
        .await?;
    let refused = async {
        operator::wait_for_operators(&env.cluster, 0).await?;
        records.write_during(&old, expect_refusals(env, &db)).await
    };
    let refused = Box::pin(refused).await;
    reinstall(env).await?;
    refused?;

    let crds =
        "kubectl delete crd standbyclusters.standby.dev standbyviews.standby.dev --timeout=2m";
    let deleted = api.shell(&env.namespace, crds).await;
    reinstall(env).await?;
    deleted?;
    let left =
        "kubectl get pods,services,secrets -l standby.dev/cluster=db -o name | sed '/db-ca$/d'";
    wait_for_no_output(env, "the cluster's objects to be deleted", left).await?;

    let text = manifest("db") + "  deletionProtection: true\n";
    let db = env.database_with(&text).await?;
    let mut target = db.target().await?;
    target.tls = old.tls;
    records.expect_copy("db-rw", &target).await
}

async fn expect_refusals(env: &TestEnv, db: &Database<'_>) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let is_refused = async |arguments: &str| {
        let answer = api
            .shell(namespace, &format!("kubectl delete {arguments}"))
            .await;
        answer.is_err_and(|error| error.to_string().contains("patch sbc db --type merge"))
    };
    // A new CRD takes the API server up to half a minute to use as a policy's parameter.
    poll_until(
        "the policy for namespaces",
        CLUSTER_READY_TIMEOUT,
        async || {
            let is_active = is_refused(&format!("namespace {namespace} --dry-run=server")).await;
            is_active
                .then_some(())
                .ok_or_else(|| "a dry run is not refused".to_owned())
        },
    )
    .await?;
    for arguments in [
        "secret db-ca".to_owned(),
        "sbc db --wait=false".to_owned(),
        "sbc db --wait=false --cascade=foreground".to_owned(),
        format!("--raw /apis/standby.dev/v1alpha1/namespaces/{namespace}/standbyclusters"),
        format!("namespace {namespace} --wait=false"),
        format!("pvc {} --wait=false", db.primary().await?.name_any()),
        format!("pvc {} --wait=false", db.standby().await?.name_any()),
        format!("--raw /api/v1/namespaces/{namespace}/persistentvolumeclaims?dryRun=All"),
    ] {
        ensure(is_refused(&arguments).await, || {
            format!("kubectl delete {arguments} was not refused")
        })?;
    }
    let replica = db.replica().await?.name_any();
    let replace = format!("kubectl delete pvc {replica} --dry-run=server");
    api.shell(namespace, &replace).await?;
    // The operator names the UID, and decides by the recorded view instead of the status.
    let primary = db.pvc(&db.primary().await?).await?;
    let by_uid = DeleteParams::default()
        .dry_run()
        .preconditions(Preconditions {
            uid: primary.uid(),
            resource_version: None,
        });
    let pvcs = api.objects::<PersistentVolumeClaim>(namespace);
    pvcs.delete(&primary.name_any(), &by_uid).await?;
    Ok(())
}

async fn reinstall(env: &TestEnv) -> Result<()> {
    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await
}

async fn wait_for_no_output(env: &TestEnv, what: &str, command: &str) -> Result<()> {
    poll_until(what, NAMESPACE_GONE_TIMEOUT, async || {
        match env.cluster.api.shell(&env.namespace, command).await {
            Ok(text) if text.trim().is_empty() => Ok(()),
            Ok(text) => Err(text),
            Err(error) => Err(error.to_string()),
        }
    })
    .await
}
