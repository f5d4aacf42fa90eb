//! The host that runs both the primary and the operator leader loses power. The other operator,
//! which monitors that primary, takes the Lease before it expires and performs the failover.

use kube::ResourceExt;
use standby_e2e::cluster::Cluster;
use standby_e2e::command::poll_until;
use standby_e2e::error::{Result, ensure};
use standby_e2e::failover::{self, Fault};
use standby_e2e::fixture::start_workload;
use standby_e2e::limits::FAILOVER_TIMEOUT;
use standby_e2e::operator::{OPERATOR_NAMESPACE, operator_leader, operator_pods};

use crate::runner::TestEnv;

/// A lower bound of the silence before the primary counts as lost.
const DETECTION_MIN_MS: i64 = 900;
/// How much later than the writers the operator may learn that writes have resumed.
const ERROR_MAX_MS: f64 = 1_000.0;

pub async fn run(env: &TestEnv) -> Result<()> {
    let cluster = &env.cluster;
    let db = env.database("db").await?;
    let workload = start_workload(&db).await?;
    let fault = Fault::LeaderAndPrimaryGone;
    failover::arrange(&db, fault).await?;

    let follower = poll_until("a monitoring operator", FAILOVER_TIMEOUT, async || {
        let found = monitoring_operator(cluster).await;
        let found = found.map_err(|error| error.to_string())?;
        found.ok_or_else(|| "no operator monitors a cluster".to_owned())
    })
    .await?;
    let before = early_takeovers(cluster, &follower).await?;
    let (measurement, record) = failover::measure(&db, &*workload, fault).await?;
    eprintln!("{}", failover::timeline(&measurement));
    let leader = operator_leader(cluster).await?.name_any();
    let after = early_takeovers(cluster, &follower).await?;
    ensure(leader == follower && after > before, || {
        format!("{follower} did not take over early; {leader} leads")
    })?;

    // Writers pause longer than the primary is missing, until their hosts route to the new one.
    let record = record.and_then(|record| record.total_ms.zip(record.unavailable_ms));
    eprintln!("       totalMs and unavailableMs: {record:?}");
    let is_plausible = |(total, unavailable): (i64, i64)| {
        let unavailable_ms = f64::from(i32::try_from(unavailable).unwrap_or(i32::MAX));
        unavailable >= total + DETECTION_MIN_MS
            && unavailable_ms <= measurement.gap_ms + ERROR_MAX_MS
    };
    ensure(record.is_some_and(is_plausible), || {
        format!(
            "{record:?} does not match a pause of {} ms",
            measurement.gap_ms
        )
    })?;

    failover::heal(&db, &measurement).await?;
    workload.finish_clean(&env.namespace).await.map(drop)
}

/// The operator pod that is connected to a primary on the leader's host, if there is one.
async fn monitoring_operator(cluster: &Cluster) -> Result<Option<String>> {
    for pod in operator_pods(cluster).await? {
        let pod = pod.name_any();
        let path = format!("/api/v1/namespaces/{OPERATOR_NAMESPACE}/pods/{pod}:8080/proxy/metrics");
        let text = cluster.api.kubectl(&["get", "--raw", &path]).await?;
        let mut lines = text.lines();
        let value =
            lines.find_map(|line| line.strip_prefix("standby_operator_monitored_clusters "));
        if value.is_some_and(|value| value != "0") {
            return Ok(Some(pod));
        }
    }
    Ok(None)
}

/// How often the operator `pod` has logged an early takeover.
async fn early_takeovers(cluster: &Cluster, pod: &str) -> Result<usize> {
    let arguments = ["-n", OPERATOR_NAMESPACE, "logs", pod];
    let log = cluster.api.kubectl(&arguments).await?;
    Ok(log.matches("taking over early").count())
}
