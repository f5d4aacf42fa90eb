//! The API server rejects manual edits of the view that could promote a node that is not in sync,
//! and explains why.

use kube::api::Api;
use serde_json::{Value, json};
use standby_api::{NodeStatus, StandbyView};
use standby_e2e::error::{Error, Result, ensure};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let fixture = env.fixture().await?;
    let db = &fixture.db;
    let views: Api<StandbyView> = env.cluster.api.objects(&env.namespace);
    let view = views.get("db").await?.spec;
    let replica = db.replica().await?.metadata.name.unwrap_or_default();
    let status = db.status().await?;
    let row = status.nodes.iter().find(|node| node.name == replica);
    let lagging = row
        .and_then(id)
        .ok_or_else(|| Error::Unexpected(format!("{replica} has no volume")))?;

    let promote = json!({
        "epoch": view.epoch + 1, "primary": lagging, "synchronous": [], "alone": false,
        "complete": [lagging],
    });
    refused(env, &promote, "could lose acknowledged writes (V3)").await?;
    let extend_complete = json!({
        "epoch": view.epoch + 1, "primary": view.primary, "synchronous": [],
        "complete": [view.primary, lagging],
    });
    refused(env, &extend_complete, "no node may be added to complete").await?;
    let jump = json!({"epoch": view.epoch + 2});
    refused(env, &jump, "one more than recorded").await?;
    let back = json!({"epoch": view.epoch - 1});
    refused(env, &back, "one more than recorded").await?;
    let other = json!({"epoch": view.epoch + 1, "clusterId": "another"});
    refused(env, &other, "clusterId must not change").await?;

    let after = views.get("db").await?.spec;
    ensure(after == view, || format!("the view changed to {after:?}"))?;
    fixture.wait_for_writes("rejected view edits").await?;
    fixture.finish().await.map(drop)
}

fn id(node: &NodeStatus) -> Option<String> {
    node.volume
        .as_ref()
        .map(|volume| format!("{}/{volume}", node.name))
}

async fn refused(env: &TestEnv, change: &Value, why: &str) -> Result<()> {
    let patch = json!({"spec": change}).to_string();
    let edit = [
        "patch",
        "standbyview",
        "db",
        "--type=merge",
        "-n",
        &env.namespace,
        "-p",
        &patch,
    ];
    match env.cluster.api.kubectl(&edit).await {
        Ok(_) => Err(Error::Unexpected(format!(
            "the API server accepted {change}"
        ))),
        Err(error) => {
            let text = error.to_string();
            ensure(text.contains(why), || {
                format!("{change} was rejected, but the message does not contain {why:?}: {text}")
            })
        }
    }
}
