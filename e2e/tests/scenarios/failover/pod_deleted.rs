//! Deleting the primary's pod causes a switchover. The cluster also survives the deletion of all
//! pods at once.

use kube::ResourceExt;
use standby_e2e::error::Result;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let mut fixture = env.fixture().await?;
    let name = fixture.primary.name_any();
    fixture.mark_fault();
    let delete = ["delete", "pod", &name, "-n", &env.namespace, "--wait=false"];
    api.kubectl(&delete).await?;
    fixture.wait_for_writes("primary's pod deleted").await?;
    fixture.wait_for_switchover().await?;
    fixture.db.wait_until_healthy(&name).await?;
    fixture.reset_baseline().await?;

    let of = "standby.dev/cluster=db";
    let delete = [
        "delete",
        "pods",
        "-l",
        of,
        "-n",
        &env.namespace,
        "--wait=false",
    ];
    api.kubectl(&delete).await?;
    fixture.wait_for_writes("all pods deleted").await?;
    fixture.finish().await.map(drop)
}
