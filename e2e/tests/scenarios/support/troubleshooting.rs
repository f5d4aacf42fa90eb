//! Runs the commands of the troubleshooting page, and those that it finds in the status.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use standby_e2e::database::Database;
use standby_e2e::error::Result;
use standby_e2e::faults::host_of;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::manual;
use standby_e2e::plugin::Plugin;

use super::forced_promotion::DATA_LOSS_OPTION_TIMEOUT;
use crate::runner::TestEnv;

pub const PAGE: &str = "troubleshooting.md";
pub const HOST_LOST: &str = "A host is permanently lost";
/// For a test that waits for forced promotions.
pub const TIMEOUT: Duration = Duration::from_mins(12);

/// Runs shell commands in the test's namespace, with `kubectl standby`.
pub async fn shell(env: &TestEnv, commands: &str) -> Result<String> {
    let plugin = Plugin::of(&env.cluster)?;
    let plugin = format!("'{}' -n {} ", plugin.binary().display(), env.namespace);
    let commands = commands.replace("kubectl standby ", &plugin);
    env.cluster.api.shell(&env.namespace, &commands).await
}

/// Deletes the Node of a pod's host, with the command below `heading`.
pub async fn delete_node(env: &TestEnv, heading: &str, pod: &Pod) -> Result<()> {
    let command = manual::command(PAGE, heading, "kubectl delete node")?;
    let host = host_of(&env.cluster, pod)?.node();
    shell(env, &command.replace("NAME", &host)).await.map(drop)
}

/// Waits until the status offers the forced promotion of `name`, and runs its command.
pub async fn approve_promotion(env: &TestEnv, db: &Database<'_>, name: &str) -> Result<()> {
    let offered = db.wait_for_status(
        "a forced promotion to be offered",
        DATA_LOSS_OPTION_TIMEOUT,
        |now| {
            let mut options = now.options.iter();
            let option = options
                .find(|one| one.action == "acceptDataLoss" && one.node.as_deref() == Some(name));
            let command = option.and_then(|one| one.command.clone());
            command.ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
        },
    );
    shell(env, &offered.await?).await?;
    db.wait_for_status("the forced promotion", FAILOVER_TIMEOUT, |now| {
        let is_promoted = now.primary.as_deref() == Some(name) && !now.data_loss.is_empty();
        is_promoted
            .then_some(())
            .ok_or_else(|| format!("{:?}", now.why))
    })
    .await
}
