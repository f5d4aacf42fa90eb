//! Replica groups are added, scaled and removed while writes continue. The pods at home are not
//! restarted, and nothing of a removed group remains.

use serde_json::{Value, json};
use standby_api::names::{CONDITION_GROUPS_IN_SYNC, LABEL_GROUP};
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::runner::TestEnv;
use crate::support::groups::{self, GROUP, HOME_HOST, REMOTE_HOST};

const GAP_MAX_MS: f64 = 2_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let (_, _delay) = groups::separate_zones(env, HOME_HOST).await?;
    let fixture = env.fixture_with(&groups::home_manifest()).await?;
    let db = &fixture.db;
    let before = groups::identities(db).await?;

    let candidate = json!({
        "name": "near", "promotion": "Candidate", "placement": groups::placement("home"),
    });
    set_groups(db, json!([groups::remote_group(1), candidate])).await?;
    groups::wait_in_sync(db, GROUP, 1).await?;
    groups::wait_in_sync(db, "near", 1).await?;
    let nodes = db.status().await?.nodes;
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    ensure(names == ["db-1", "db-2", "db-3", "db-near-1"], || {
        format!("the nodes that may take over are {names:?}")
    })?;

    // The reader's new connections spread over the new members, which must have caught up.
    let reader = groups::reader(db, &env.cluster.layout.node_name(REMOTE_HOST)).await?;
    set_groups(db, json!([groups::remote_group(3)])).await?;
    groups::wait_in_sync(db, GROUP, 3).await?;
    groups::wait_for_members(db).await?;
    reader.finish().await?;

    set_groups(db, json!([groups::remote_group(2)])).await?;
    groups::wait_in_sync(db, GROUP, 2).await?;
    set_groups(db, Value::Null).await?;
    wait_for_removal(db).await?;

    fixture
        .expect_steady_writes("groups added, scaled and removed", 0, GAP_MAX_MS)
        .await?;
    fixture.expect_same_primary().await?;
    let after = groups::identities(db).await?;
    ensure(after == before, || {
        format!("pods or volumes at home were replaced: {before:?}, then {after:?}")
    })?;
    fixture.finish().await.map(drop)
}

async fn set_groups(db: &Database<'_>, groups: Value) -> Result<()> {
    db.patch_spec(&json!({"replicaGroups": groups})).await
}

/// Waits until no object and no part of the status belongs to a group.
async fn wait_for_removal(db: &Database<'_>) -> Result<()> {
    let kinds = "pods,pvc,services,endpointslices,poddisruptionbudgets,networkpolicies";
    let list = [
        "-n",
        &db.namespace,
        "get",
        kinds,
        "-l",
        LABEL_GROUP,
        "-o=name",
    ];
    let gone = async || match db.cluster.api.kubectl(&list).await {
        Ok(left) if left.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    poll_until("the groups to be removed", CLUSTER_READY_TIMEOUT, gone).await?;
    db.wait_for_status("no groups in the status", CLUSTER_READY_TIMEOUT, |now| {
        let mut conditions = now.conditions.iter();
        let condition = conditions.find(|condition| condition.type_ == CONDITION_GROUPS_IN_SYNC);
        (now.replica_groups.is_empty() && condition.is_none())
            .then_some(())
            .ok_or_else(|| format!("{:?}, {condition:?}", now.replica_groups))
    })
    .await
}
