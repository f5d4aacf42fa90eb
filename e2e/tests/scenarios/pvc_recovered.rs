//! The only node's PVC is deleted, and then its pod terminates. The status refers to the
//! troubleshooting guide, whose commands, run verbatim, recover the node with all its data.

use standby_e2e::audit::Audit;
use standby_e2e::error::Result;
use standby_e2e::limits::CLUSTER_READY_TIMEOUT;
use standby_e2e::product::{Product, sample};
use standby_e2e::workload::{Load, now_us};

use crate::Stage;

const WRITES: usize = 200;
const GUIDE: &str = include_str!("../../../docs/not-ready.md");
const SECTION: &str = "A deleted claim is still needed";
const HARM: &str = r#"
kubectl delete pvc db-1 --wait=false
kubectl patch pod db-1 -p '{"spec":{"activeDeadlineSeconds":1}}'
kubectl wait --for=jsonpath='{.status.phase}'=Failed pod/db-1 --timeout=60s
"#;
const SET_BACK: &str =
    r#"kubectl patch pv "$volume" -p '{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}'"#;

pub async fn run(stage: &Stage) -> Result<()> {
    let (api, namespace) = (&stage.cluster.api, &stage.namespace);
    let text = sample("db").replace("instances: 3", "instances: 1\n  durability: Available");
    let product = Product::apply(&stage.cluster, namespace, &text).await?;
    let load = Audit::start(&product).await?;
    load.more(WRITES).await?;
    let struck_us = now_us();
    api.shell(namespace, HARM).await?;
    product
        .until("the status to refer to the guide", CLUSTER_READY_TIMEOUT, |now| {
            let told = now.options.iter().find(|one| one.cost.contains(SECTION));
            told.map(drop).ok_or_else(|| format!("{:?}", now.options))
        })
        .await?;
    let commands = commands_of_the_guide().expect("the section has a shell code block");
    api.shell(namespace, &format!("{} && {SET_BACK}", commands.trim()))
        .await?;
    load.more(WRITES).await?;
    load.tell_gap("PVC recovered", struck_us)?;
    product.ready(CLUSTER_READY_TIMEOUT).await?;
    load.finish_clean(namespace).await.map(drop)
}

fn commands_of_the_guide() -> Option<&'static str> {
    let (_, section) = GUIDE.split_once(&format!("## {SECTION}"))?;
    section.split("```").nth(1)?.strip_prefix("sh")
}
