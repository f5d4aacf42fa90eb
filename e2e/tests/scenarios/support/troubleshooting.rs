//! Runs the commands of the troubleshooting page, and those that it finds in the status.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::host_of;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::plugin::Plugin;
use standby_e2e::{manual, paths};

use super::forced_promotion::DATA_LOSS_OPTION_TIMEOUT;
use crate::runner::TestEnv;

pub const PAGE: &str = "troubleshooting.md";
pub const HOST_LOST: &str = "A host is permanently lost";
pub const ONLY_COPY: &str = "The only copy is damaged";
/// For a test that waits for forced promotions.
pub const TIMEOUT: Duration = Duration::from_mins(12);

/// Runs shell commands in the test's namespace, with `kubectl standby` and `salvage.sh`.
pub async fn shell(env: &TestEnv, commands: &str) -> Result<String> {
    let namespace = &env.namespace;
    let plugin = Plugin::of(&env.cluster)?;
    let plugin = format!("'{}' -n {namespace} ", plugin.binary().display());
    let script = format!(
        "PATH='{}':\"$PATH\" sh '{}' -n {namespace} ",
        env.cluster.layout.bin().display(),
        paths::repository()
            .join("docs/scripts/salvage.sh")
            .display()
    );
    let commands = commands
        .replace("kubectl standby ", &plugin)
        .replace("sh salvage.sh ", &script);
    env.cluster.api.shell(namespace, &commands).await
}

/// The page's command that salvages the volume of `db-1` if that loses nothing.
pub fn salvage_command() -> Result<String> {
    manual::command(PAGE, ONLY_COPY, "sh salvage.sh")
}

/// Checks that `command` exits with 1, and prints `expected`.
pub async fn expect_refusal(env: &TestEnv, command: &str, expected: &str) -> Result<()> {
    let output = shell(env, &format!("{command} 2>&1 || echo \"exit code $?\"")).await?;
    ensure(
        output.contains(expected) && output.contains("exit code 1\n"),
        || format!("expected `{command}` to fail with {expected:?}, but it printed: {output}"),
    )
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
            let option = options.find(|option| {
                option.action == "acceptDataLoss" && option.node.as_deref() == Some(name)
            });
            let command = option.and_then(|option| option.command.clone());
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
