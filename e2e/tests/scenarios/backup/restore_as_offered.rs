//! A cluster with a fixed node port loses all its volumes. The command that the status offers first
//! restores its data into a copy, whose Service gets a port of its own.

use standby_e2e::database::NODE_CONTAINER;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults;
use standby_e2e::load::records::Records;
use standby_e2e::plugin::Plugin;

use crate::runner::TestEnv;
use crate::support::backups::{self, Store, existing};
use crate::support::forced_promotion::DATA_LOSS_OPTION_TIMEOUT;

/// Kubernetes allocates the lowest ports of its range last.
const NODE_PORT: &str = "30079";

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let store = Store::start(env).await?;
    let services =
        format!("  services:\n    readWrite: {{type: NodePort, nodePort: {NODE_PORT}}}\n");
    let db = env.database_with(&(store.sample() + &services)).await?;
    backups::wait_until_archiving(&db).await?;
    let mut records = Records::new(200);
    records.write(&db.target().await?, 50).await?;
    backups::wait_until_restorable(&db).await?;

    // All nodes stop first, so that none is resynced from another.
    let pods = [
        db.replica().await?,
        db.standby().await?,
        db.primary().await?,
    ];
    let stopped = pods
        .iter()
        .map(|pod| faults::stop_container(cluster, pod, NODE_CONTAINER))
        .collect::<Result<Vec<_>>>()?;
    for pod in &pods {
        faults::remove_files(cluster, pod, &db.pvc(pod).await?).await?;
        faults::kill_container(cluster, pod, NODE_CONTAINER)?;
    }
    drop(stopped);

    let command = db.wait_for_status("the offer to restore", DATA_LOSS_OPTION_TIMEOUT, |now| {
        let offer = now.options.first().filter(|one| one.action == "restore");
        offer
            .and_then(|offer| offer.command.clone())
            .ok_or_else(|| format!("{:?}: {:?}", now.phase, now.options))
    });
    let command = command.await?.replace("NEW-NAME", "copy");
    let after_kubectl_standby: Vec<&str> = command.split(' ').skip(2).collect();
    let printed = Plugin::of(cluster)?.text(&after_kubectl_standby).await?;
    eprintln!("$ {command}\n{printed}");

    records
        .expect_copy("copy", &existing(env, "copy").target().await?)
        .await?;
    let query = "kubectl get service copy-rw -o jsonpath='{.spec.ports[0].nodePort}'";
    let port = cluster.api.shell(&env.namespace, query).await?;
    ensure(!["", NODE_PORT].contains(&port.trim()), || {
        format!("the copy's Service has the node port {port:?}")
    })
}
