//! What the chart's admission policies refuse, on an API server without an operator.

use standby_e2e::cluster::standalone::ControlPlane;
use standby_e2e::error::Result;
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::paths;
use standby_e2e::progress::Progress;

use crate::runner::TestEnv;

pub async fn run(env: &TestEnv) -> Result<()> {
    let number = env.cluster.layout.second().number();
    let control = ControlPlane::up(number, &Progress::new()).await?;
    let outcome = Box::pin(check(&control)).await;
    outcome.and(control.down().await)
}

async fn check(control: &ControlPlane) -> Result<()> {
    let api = &control.api;
    let account = control.install_chart().await?;
    api.kubectl(&["create", "namespace", "watched"]).await?;
    let chart = paths::chart().to_string_lossy().into_owned();
    let upgrade = ["upgrade", RELEASE, &chart, "-n", OPERATOR_NAMESPACE];
    let values = ["--reuse-values", "--set=watchNamespaces={watched}"];
    api.helm(&[&upgrade[..], &values].concat()).await?;
    let script = format!(
        "account={OPERATOR_NAMESPACE}:{account}\n{}",
        include_str!("chart_policies.sh")
    );
    api.shell("default", &script).await.map(drop)
}
