//! The API server rejects mistakes in `spec.replicaGroups`. A name that another cluster uses makes
//! the later one `Invalid`, and the other keeps its pods and volumes.

use serde_json::{Value, json};
use standby_api::reasons::ConditionReason;
use standby_e2e::database::{Database, manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::lifecycle::bad_resources::rejection;
use crate::runner::TestEnv;
use crate::support::groups;

pub async fn run(env: &TestEnv) -> Result<()> {
    let db = env
        .database_with(&(manifest("db") + "  replicaGroups: [{name: far}]\n"))
        .await?;
    for (groups, cause) in mistakes() {
        let spec = json!({"storage": {"size": "1Gi"}, "replicaGroups": groups});
        let message = rejection(env, "db", &spec).await?;
        ensure(message.contains(cause), || {
            format!("the rejection of {groups} does not say {cause:?}: {message}")
        })?;
    }
    let single = |name| manifest(name).replace("instances: 3", "instances: 1");
    let single = |name| single(name) + "  durability: Available\n";
    env.database_with(&single("db-near")).await?;
    groups::wait_in_sync(&db, "far", 1).await?;
    let before = groups::identities(&db).await?;

    let late = Database::submit(&env.cluster, &env.namespace, &single("db-far")).await?;
    expect_name_taken(&late, "db").await?;
    let taken = json!({"replicaGroups": [{"name": "far"}, {"name": "near"}]});
    db.patch_spec(&taken).await?;
    expect_name_taken(&db, "db-near").await?;

    // Neither mistake takes the other cluster's objects along when it is undone.
    let delete = ["-n", &env.namespace, "delete", "sbc", "db-far"];
    env.cluster.api.kubectl(&delete).await?;
    db.patch_spec(&json!({"replicaGroups": [{"name": "far"}]}))
        .await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    groups::wait_in_sync(&db, "far", 1).await?;
    db.target_of("far-ro").await?;
    db.target_of("near-ro").await?;
    let after = groups::identities(&db).await?;
    ensure(after == before, || {
        format!("pods or volumes changed: {before:?}, then {after:?}")
    })
}

/// Lists of groups, each with a part of the API server's message.
fn mistakes() -> Vec<(Value, &'static str)> {
    let several = |count: usize, instances: usize| -> Value {
        let group = |number| json!({"name": format!("g{number}"), "instances": instances});
        (0..count).map(group).collect()
    };
    vec![
        (json!([{"name": "far"}, {"name": "far"}]), "duplicate"),
        (json!([{"name": "sixteen-letters1"}]), "more than 15"),
        (json!([{"name": "Far"}]), "must start with a letter"),
        (several(1, 10), "less than or equal to 9"),
        (several(7, 1), "at most 6 items"),
        (several(4, 7), "at most 30 nodes"),
        (
            json!([{"name": "near", "instances": 7, "promotion": "Candidate"}]),
            "at most 9 nodes may take over",
        ),
        (
            json!([{"name": "far", "promotion": "Candidate"}]),
            "promotion is immutable",
        ),
        (
            json!([{"name": "far", "recovery": "Fast"}]),
            "recovery needs interface: Zeo",
        ),
    ]
}

async fn expect_name_taken(db: &Database<'_>, owner: &str) -> Result<()> {
    db.wait_for_condition("Stalled", ConditionReason::Invalid)
        .await?;
    let conditions = db.status().await?.conditions;
    let cause = format!("belong to cluster {owner};");
    let named = conditions
        .iter()
        .any(|condition| condition.message.contains(&cause));
    ensure(named, || format!("{owner} is not named in {conditions:?}"))
}
