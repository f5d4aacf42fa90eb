//! A reconciliation by Flux lifts no request of the plugin or of the manual's commands.

use kube::ResourceExt;
use serde_json::{Value, json};
use standby_api::names::{ANNOTATION_FENCE, ANNOTATION_PAUSED};
use standby_e2e::command::poll_until;
use standby_e2e::database::manifest;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::GONE_TIMEOUT;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;

const FLUX: &str = "kustomize-controller";
const GET: &str = "kubectl get sbc db --show-managed-fields -o json";

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env.database("db").await?;
    let replica = db.replica().await?.name_any();
    let plugin = Plugin::of(&env.cluster)?;
    let request = async |words: &[&str]| {
        let arguments = [words, &["-n", env.namespace.as_str()]].concat();
        plugin.text(&arguments).await
    };
    let shell = async |command: &str| env.cluster.api.shell(&env.namespace, command).await;

    // Flux must remove the first annotation. The second is as the plugin of 0.10.0 left it.
    shell("kubectl annotate sbc db plain=true").await?;
    shell("kubectl annotate sbc db --field-manager=kubectl-standby standby.dev/paused=true")
        .await?;
    request(&["resume", "db"]).await?;
    request(&["fence", "db", &replica]).await?;
    request(&["pause", "db"]).await?;
    let both = json!({ANNOTATION_FENCE: replica, ANNOTATION_PAUSED: "true"});
    expect_after_flux(env, &both).await?;

    request(&["resume", "db"]).await?;
    let page = include_str!("../../../../docs/failover.md");
    let pause = page.lines().find(|line| line.ends_with("/paused=true"));
    let pause = pause.ok_or_else(|| Error::Unexpected("the manual has no pause".to_owned()))?;
    shell(&pause.replace(" -A ", " ")).await?;
    expect_after_flux(env, &both).await?;
    request(&["resume", "db"]).await.map(drop)
}

async fn expect_after_flux(env: &TestEnv, annotations: &Value) -> Result<()> {
    // The patch conflicts with a write of the status.
    let reconciled = poll_until("Flux's requests", GONE_TIMEOUT, async || {
        reconcile(env).await.map_err(|error| error.to_string())
    });
    let found = reconciled.await?["metadata"]["annotations"].take();
    ensure(found == *annotations, || {
        format!("Flux made {annotations} into {found}")
    })
}

/// Sends the two requests of kustomize-controller, and returns the cluster. The first takes over the
/// fields of every manager whose name begins with `kubectl`, and the second applies the manifest.
async fn reconcile(env: &TestEnv) -> Result<Value> {
    let shell = async |command: &str| env.cluster.api.shell(&env.namespace, command).await;
    let cluster: Value = serde_json::from_str(&shell(GET).await?)?;
    let mut taken = json!({"manager": FLUX, "operation": "Apply", "fieldsType": "FieldsV1",
        "apiVersion": cluster["apiVersion"], "fieldsV1": {}});
    let mut entries = Vec::new();
    for entry in cluster["metadata"]["managedFields"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let manager = entry["manager"].as_str().unwrap_or_default();
        if (manager == FLUX || manager.starts_with("kubectl")) && entry["subresource"].is_null() {
            unite(&mut taken["fieldsV1"], &entry["fieldsV1"]);
        } else {
            entries.push(entry);
        }
    }
    entries.push(&taken);
    let version = &cluster["metadata"]["resourceVersion"];
    let patch = json!({"metadata": {"managedFields": entries, "resourceVersion": version}});
    let requests = format!(
        "kubectl patch sbc db --field-manager={FLUX} --type=merge -p '{patch}' >/dev/null\n\
         kubectl apply --server-side --force-conflicts --field-manager={FLUX} -o json -f - <<END\n{}END",
        manifest("db")
    );
    Ok(serde_json::from_str(&shell(&requests).await?)?)
}

fn unite(fields: &mut Value, more: &Value) {
    for (name, inner) in more.as_object().into_iter().flatten() {
        if fields[name].is_null() {
            fields[name] = json!({});
        }
        unite(&mut fields[name], inner);
    }
}
