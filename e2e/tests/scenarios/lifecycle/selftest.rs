//! The self-test passes for a user who may only edit one namespace, which enforces the restricted
//! standard and has a quota of limits. On member ports, it takes its settings from another cluster.

use standby_e2e::error::Result;
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;
use crate::support::selftest::{Report, expect_nothing_left};

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let namespace = &env.namespace;
    let prepare = format!(
        "kubectl label namespace {namespace} pod-security.kubernetes.io/enforce=restricted
        kubectl create rolebinding tenant --clusterrole=edit --user=tenant"
    );
    api.shell(namespace, &prepare).await?;
    let settings = if env.member_ports {
        env.relayed_database().await?;
        "--like=db"
    } else {
        api.shell(
            namespace,
            "kubectl create quota limits --hard=limits.cpu=8,limits.memory=4Gi",
        )
        .await?;
        match env.interface {
            Interface::Etcd => "--interface=etcd",
            Interface::Zeo => "--interface=zeo",
        }
    };
    let expected = [
        ("webhooks", "skipped", "not allowed to list"),
        ("data", "passed", "acknowledged writes were read back"),
    ];
    Report::of_run(env, &["--as=tenant", settings])
        .await?
        .expect(0, &expected, "passed")?;
    expect_nothing_left(env).await
}
