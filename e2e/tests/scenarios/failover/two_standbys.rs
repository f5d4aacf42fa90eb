//! With two synchronous standbys, any two of four nodes can be destroyed at once. No write is lost,
//! and no data loss has to be approved.

use serde_json::json;
use standby_e2e::database::{NODE_CONTAINER, unthrottled_manifest};
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;

use crate::lifecycle::bad_resources::rejection;
use crate::runner::TestEnv;

/// Indexes into the primary, the two standbys and the replica.
const PAIRS: [[usize; 2]; 6] = [[0, 1], [0, 2], [0, 3], [1, 2], [1, 3], [2, 3]];

pub async fn run(env: &TestEnv) -> Result<()> {
    let too_few = json!({"instances": 2, "synchronousStandbys": 2, "storage": {"size": "1Gi"}});
    let refusal = rejection(env, "db", &too_few).await?;
    ensure(refusal.contains("synchronousStandbys"), || refusal.clone())?;

    let manifest = unthrottled_manifest("db")
        .replace("instances: 3", "instances: 4\n  synchronousStandbys: 2");
    let mut fixture = env.fixture_with(&manifest).await?;
    let db = fixture.db.clone();
    for pair in PAIRS {
        let by_role = db.wait_for_status("two standbys", CLUSTER_READY_TIMEOUT, |status| {
            let mut names: Vec<_> = status
                .primary
                .iter()
                .chain(&status.synchronous)
                .cloned()
                .collect();
            let replica = status.nodes.iter().find(|node| !names.contains(&node.name));
            names.extend(replica.map(|node| node.name.clone()));
            let is_whole = names.len() == 4 && status.nodes.iter().all(|node| node.healthy);
            is_whole.then_some(names).ok_or(format!("{status:?}"))
        });
        let by_role = by_role.await?;
        let mut victims = Vec::new();
        for index in pair {
            let pod = db.pod(&by_role[index]).await?;
            victims.push((db.pvc(&pod).await?, pod));
        }
        fixture.mark_fault();
        let stop = victims
            .iter()
            .map(|(_, pod)| faults::stop_container(db.cluster, pod, NODE_CONTAINER));
        let stopped = stop.collect::<Result<Vec<_>>>()?;
        for (pvc, pod) in &victims {
            faults::remove_files(db.cluster, pod, pvc).await?;
        }
        // They stay stopped, so the other two must manage alone.
        fixture.load.tolerate_stopped_server().await?;
        db.wait_for_demotion(&pair.map(|index| by_role[index].clone()))
            .await?;
        fixture
            .wait_for_writes(&format!("{pair:?} of {by_role:?} destroyed"))
            .await?;
        for (_, pod) in &victims {
            faults::kill_container(db.cluster, pod, NODE_CONTAINER)?;
        }
        drop(stopped);
        fixture.recover().await?;
    }
    fixture.finish().await.map(drop)
}
