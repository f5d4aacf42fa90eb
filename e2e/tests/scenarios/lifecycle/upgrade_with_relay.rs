//! An upgrade from the latest release fails no request of a client with a relay, or of one for whose
//! relay a follower stands in.

use serde_json::json;
use standby_e2e::cluster::layout::HOSTS;
use standby_e2e::error::Result;
use standby_e2e::{images, operator, paths};

use super::upgrade_from_release::{install, wait_until_all_run};
use crate::runner::{OPERATORS, TestEnv};
use crate::support::relay_client::RelayClient;
use crate::support::relays::wait_for_message;

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    install(env).await?;
    let db = env.database("db").await?;
    let [relayed, at_primary, at_follower] = HOSTS.map(|name| env.cluster.host(name));
    let template = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": relayed.node()}}});
    db.patch_spec(&json!({"relay": {"fallback": "Direct", "podTemplate": template}}))
        .await?;
    wait_for_message(
        &db,
        &[&format!(
            "clients on {}, {} bypass",
            at_primary.node(),
            at_follower.node()
        )],
    )
    .await?;
    let clients = [
        RelayClient::on_host(&db, at_follower).await?,
        RelayClient::on_host(&db, relayed).await?,
    ];

    operator::deploy(&env.cluster, &paths::chart(), images::TAG, OPERATORS).await?;
    wait_until_all_run(&db, images::TAG).await?;
    api.shell(&env.namespace, "kubectl rollout status daemonset/db-relay")
        .await?;
    for client in clients {
        client.pause_since("upgrade", 0).await?;
        client.expect_failures(0)?;
        client.finish(&db).await?;
    }
    Ok(())
}
