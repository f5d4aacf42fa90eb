//! The manual's commands move the operator to another namespace. No node restarts, and the new
//! operator fails over.

use standby_api::names::SWITCHOVER_ANY;
use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Error, Result, ensure};
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::manual::examples;
use standby_e2e::operator::{OPERATOR_NAMESPACE, RELEASE};
use standby_e2e::{faults, paths};

use crate::runner::TestEnv;

const CONTAINERS: &str = "kubectl get pods -l standby.dev/cluster=db \
    -o 'jsonpath={.items[*].status.containerStatuses[*].containerID}'";
const OTHER_NAMESPACE: &str = "standby-moved";
/// The admission policies that outlive a release.
const KEPT_POLICIES: [&str; 5] = [
    "protect-cas",
    "protect-clusters",
    "protect-namespaces",
    "protect-volumes",
    "retained-volumes",
];

pub async fn run(env: &TestEnv) -> Result<()> {
    let api = &env.cluster.api;
    let values = ["get", "values", RELEASE, "-n", OPERATOR_NAMESPACE];
    let values = api.helm(&[&values[..], &["-o", "yaml"]].concat()).await?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, values)?;
    let values = file.path().to_string_lossy();

    let mut fixture = env.fixture().await?;
    let containers = api.shell(&env.namespace, CONTAINERS).await?;
    move_operator(env, OPERATOR_NAMESPACE, OTHER_NAMESPACE, &values).await?;
    let checked = async {
        // The nodes admit only the operator of the namespace that their policy names.
        let admitted = format!(
            "kubectl wait networkpolicy/db --timeout=60s --for='jsonpath={{.spec.ingress[2].from[0]\
             .namespaceSelector.matchLabels.kubernetes\\.io/metadata\\.name}}={OTHER_NAMESPACE}'"
        );
        api.shell(&env.namespace, &admitted).await?;
        let epoch = fixture.db.status().await?.epoch.unwrap_or_default();
        fixture.db.request_switchover(SWITCHOVER_ANY, epoch).await?;
        let switchover = fixture.db.wait_for_failover_after(epoch).await?;
        fixture.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        let now = api.shell(&env.namespace, CONTAINERS).await?;
        ensure(now == containers, || format!("{containers} became {now}"))?;

        fixture.mark_fault();
        faults::kill_container(&env.cluster, &fixture.db.primary().await?, NODE_CONTAINER)?;
        fixture.db.wait_for_failover_after(switchover.epoch).await?;
        fixture.recover().await
    };
    let checked: Result<()> = checked.await;
    move_operator(env, OTHER_NAMESPACE, OPERATOR_NAMESPACE, &values).await?;
    let policies = "validatingadmissionpolicybindings,validatingadmissionpolicies";
    for kept in KEPT_POLICIES {
        let name = format!("{RELEASE}-{OTHER_NAMESPACE}-{kept}");
        api.kubectl(&["delete", policies, &name]).await?;
    }
    checked?;
    fixture.finish().await.map(drop)
}

async fn move_operator(env: &TestEnv, from: &str, to: &str, values: &str) -> Result<()> {
    let blocks = examples("installation.md", "Install the chart")?;
    let commands = blocks
        .iter()
        .find(|block| block.contains("--take-ownership"));
    let commands =
        commands.ok_or_else(|| Error::Unexpected("the manual has no move".to_owned()))?;
    let commands = commands
        .replace(OPERATOR_NAMESPACE, from)
        .replace("NAMESPACE", to)
        .replace(
            "charts/standby",
            &format!("{} -f {values}", paths::chart().display()),
        );
    for command in commands.lines() {
        let arguments: Vec<&str> = command.split(' ').skip(1).collect();
        env.cluster.api.helm(&arguments).await?;
    }
    Ok(())
}
