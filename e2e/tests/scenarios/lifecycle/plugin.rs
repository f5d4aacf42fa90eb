//! Exercises `kubectl standby` under load: status, switchover, fence, restart and report, and the
//! documented exit codes of rejected commands.

use serde_json::Value;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::plugin::{Output, Plugin};

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let mut fixture = env.fixture().await?;
    let plugin = Plugin::of(&env.cluster)?;
    let namespace_args = ["-n", env.namespace.as_str()];
    let in_namespace = |args: &[&'static str]| [args, &namespace_args].concat();
    let primary = fixture.primary_name();

    // The name may be omitted if the namespace has only one cluster.
    let status: Value = plugin.json(&in_namespace(&["status"])).await?;
    ensure(status["status"]["primary"] == primary, || {
        format!("status names the primary {}", status["status"]["primary"])
    })?;
    ensure(status["operators"][0]["leads"] == true, || {
        format!("status names no operator leader: {}", status["operators"])
    })?;
    let why: Value = plugin.json(&in_namespace(&["why"])).await?;
    ensure(why["failover"]["verdict"] == "NotNeeded", || {
        format!("unexpected output of why: {}", why["failover"])
    })?;
    plugin.text(&in_namespace(&["plan"])).await?;

    let absent = ["switchover", "--to", "db-99"];
    expect_rejection(&plugin.run(&in_namespace(&absent)).await?, 3, "db-99")?;
    let promote_primary = [&["promote", "db", primary.as_str()][..], &namespace_args].concat();
    let output = plugin.run(&promote_primary).await?;
    ensure(
        output.code == 0 && output.stdout.contains("already"),
        || format!("promoting the current primary is not a no-op: {output:?}"),
    )?;

    fixture.mark_fault();
    let switchover = ["switchover", "--wait"];
    let change: Value = plugin.json(&in_namespace(&switchover)).await?;
    ensure(change["outcome"]["outcome"] == "Done", || {
        format!("the switchover did not complete: {change}")
    })?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let now = fixture.db.status().await?.primary;
    ensure(now.as_ref() != Some(&primary), || {
        format!("{primary} is still primary")
    })?;
    fixture.wait_for_writes("switchover by the plugin").await?;

    let standby = fixture.db.status().await?.synchronous;
    let standby = standby
        .first()
        .ok_or_else(|| Error::Unexpected("there is no synchronous standby".to_owned()))?;
    for args in [
        &["fence", "db", standby.as_str(), "--wait"][..],
        &["unfence", "db", "--all"],
    ] {
        plugin.text(&[args, &namespace_args].concat()).await?;
    }
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let restart = ["restart", standby.as_str(), "--wait", "--timeout", "3m"];
    plugin
        .text(&[&restart[..], &namespace_args].concat())
        .await?;
    fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;

    expect_complete_report(env, &plugin).await?;

    fixture.mark_fault();
    for verb in ["hibernate", "wake"] {
        let args = in_namespace(&[verb, "db", "--wait", "--timeout", "3m"]);
        plugin.text(&args).await?;
    }
    let api = &env.cluster.api;
    api.shell(&env.namespace, APPLY_AFTER_WAKE).await?;
    fixture.wait_for_writes("woken by the plugin").await?;
    fixture.finish().await.map(drop)
}

/// Fails if the plugin still manages `spec.hibernated`.
const APPLY_AFTER_WAKE: &str = r#"echo '{"apiVersion": "standby.dev/v1alpha1", "kind": "StandbyCluster",
  "metadata": {"name": "db"}, "spec": {"hibernated": true}}' |
  kubectl apply --server-side --field-manager=git --dry-run=server -f -"#;

async fn expect_complete_report(env: &TestEnv, plugin: &Plugin) -> Result<()> {
    let file = env.cluster.layout.kubeconfig();
    let file = file.with_file_name(format!("report-{}.zip", std::process::id()));
    let path = file.to_string_lossy();
    let report = ["report", "--file", &path, "-n", &env.namespace];
    let report: Value = plugin.json(&report).await?;
    std::fs::remove_file(&file).map_err(Error::file("remove", &file))?;
    let files = report["files"].to_string();
    for part in ["cluster.yaml", "view.yaml", "logs/nodes/", "logs/operator/"] {
        ensure(files.contains(part), || {
            format!(
                "the report is missing {part}: {files}; {}",
                report["leftOut"]
            )
        })?;
    }
    Ok(())
}

fn expect_rejection(output: &Output, code: i32, about: &str) -> Result<()> {
    ensure(output.code == code && output.stderr.contains(about), || {
        format!("expected exit code {code} and a message about {about}: {output:?}")
    })
}
