//! The client's host and the primary's cannot reach each other, but both reach the third. No failover
//! follows. The relay reports the partition, and leads an etcd client through the standby.

use std::time::Duration;

use kube::ResourceExt;
use serde_json::json;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::{self, host_of};
use standby_e2e::interface::Interface;

use crate::runner::TestEnv;
use crate::support::relays::{Relayed, metric};

const PAUSE_MAX: Duration = Duration::from_secs(3);
const ACCEPTED: &str = "standby_relay_accepted_connections_total";
const UNREACHABLE: &str = "standby_relay_primary_unreachable";

pub async fn run(env: &TestEnv) -> Result<()> {
    let relayed = Relayed::start(env).await?;
    let Relayed { db, host, client } = &relayed;
    // The detour must pass the strictest policies.
    let sources = json!([{"podLabels": {"app": "none"}}]);
    let policy = json!({"networkPolicy": {"clientsFrom": sources, "egress": true}});
    db.patch_spec(&policy).await?;
    // `kubectl wait` fails at once on an index that does not exist yet, so this takes the last item.
    let wait = "kubectl wait networkpolicy/db.relay networkpolicy/db \
        --for='jsonpath={.spec.policyTypes[-1]}=Egress'";
    env.cluster.api.shell(&env.namespace, wait).await?;

    let primary = db.primary().await?;
    let primary_host = host_of(db.cluster, &primary)?;
    let partition = async || faults::partition_hosts(db.cluster, *host, primary_host).await;
    let partition = match db.interface {
        Interface::Etcd => {
            client
                .expect_pause_below(PAUSE_MAX, "partition", partition)
                .await?
        }
        Interface::Zeo => partition().await?,
    };
    relayed
        .wait_for_metric(UNREACHABLE, |value| value == 1)
        .await?;
    let logs = format!("kubectl logs {}", relayed.relay().await?.name_any());
    let log = env.cluster.api.shell(&env.namespace, &logs).await?;
    ensure(
        log.contains("the primary is unreachable from this host"),
        || log.clone(),
    )?;

    let failures = client.failures().len();
    let accepted = metric(db, &relayed.relay().await?, ACCEPTED).await?;
    drop(partition);
    relayed
        .wait_for_metric(UNREACHABLE, |value| value == 0)
        .await?;
    if db.interface == Interface::Etcd {
        let (series, wanted) = if env.member_ports {
            ("standby_relay_held_connections", 0)
        } else {
            // The client opens a connection to the primary, and takes its watch along.
            relayed
                .wait_for_metric(ACCEPTED, |count| count > accepted)
                .await?;
            ("standby_relay_connections", 1)
        };
        relayed
            .wait_for_metric(series, |count| count == wanted)
            .await?;
        client.wait_for_writes().await?;
        client.expect_failures(failures)?;
    }
    client.wait_for_writes().await?;
    let now = db.primary().await?.name_any();
    ensure(now == primary.name_any(), || {
        format!("{now} became primary")
    })?;
    db.patch_spec(&json!({"networkPolicy": {"clientsFrom": null}}))
        .await?;
    let wait = "kubectl wait networkpolicy/db --for='jsonpath={.metadata.generation}=3'";
    env.cluster.api.shell(&env.namespace, wait).await?;
    let Relayed { db, client, .. } = relayed;
    client.finish(&db).await
}
