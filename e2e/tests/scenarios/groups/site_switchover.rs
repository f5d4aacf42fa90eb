//! A replica cluster in a second Kubernetes, behind a slow link: it replicates, serves through a
//! partition, takes over and hands back without loss, and is finally promoted by force.

use std::time::{Duration, Instant};

use serde_json::Value;
use standby_api::reasons::SiteReason;
use standby_api::site::SiteRole;
use standby_e2e::command::poll_until;
use standby_e2e::database::Database;
use standby_e2e::error::{Result, ensure};
use standby_e2e::faults::WanLink;
use standby_e2e::kubernetes::pod_address;
use standby_e2e::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, WAN_DELAY};
use standby_e2e::load::records::{Reader, RecordClient, Records, position};

use crate::runner::TestEnv;
use crate::support::groups::identities;
use crate::support::sites::{
    self, HOME_SITE, REMOTE_SITE, plugin, wait_for_site, wait_until_streaming,
};

/// Each of the three changes of role restarts the pods of both sites.
pub const TIMEOUT: Duration = Duration::from_mins(10);
const INITIAL_RECORDS: usize = 64;
const INITIAL_RECORD_BYTES: usize = 128 << 10;
const RECORDS: usize = 20;
const RECORD_BYTES: usize = 100;
/// A resync would take all of the initial data across the link.
const SWITCHOVER_BYTES_MAX: u64 = (INITIAL_RECORDS * INITIAL_RECORD_BYTES / 2) as u64;
const REPORTED_LAG_MIN_MS: i64 = 10_000;

/// The link between the sites, and the writes that both must have.
struct Pair {
    link: WanLink,
    records: Records,
}

pub async fn run(env: &TestEnv) -> Result<()> {
    let second = env.remote.as_ref().expect("the test has two clusters");
    let link = WanLink::to_site(env.cluster.layout, second.layout);
    let _delay = link.delay(WAN_DELAY).await?;
    let home = env.database_with(&sites::home_manifest()).await?;
    let remote = Database {
        cluster: second,
        ..home.clone()
    };
    let records = Records::new(INITIAL_RECORD_BYTES);
    let mut pair = Pair { link, records };
    Box::pin(pair.connect(&home, &remote)).await?;
    Box::pin(pair.partition(&home, &remote)).await?;
    Box::pin(pair.switch(&home, &remote, REMOTE_SITE)).await?;
    Box::pin(pair.switch(&remote, &home, HOME_SITE)).await?;
    Box::pin(pair.force(&home, &remote)).await
}

impl Pair {
    /// Creates the replica cluster, and prepares the way back.
    async fn connect(&mut self, home: &Database<'_>, remote: &Database<'_>) -> Result<()> {
        let primary = home.target().await?;
        self.records.write(&primary, INITIAL_RECORDS).await?;
        self.records.record_bytes = RECORD_BYTES;
        let manifest = sites::site_manifest(home, REMOTE_SITE, &[]).await?;
        sites::apply(remote, &manifest).await?;
        self.expect_replication(home, remote).await?;
        let secret = plugin(remote, "site-manifest", &[HOME_SITE, "--secret-only"]).await?;
        sites::apply(home, &secret).await?;
        let patch = sites::site_manifest(remote, HOME_SITE, &["--existing"]).await?;
        let pods = [home.standby().await?, home.primary().await?];
        home.patch_spec(&serde_json::from_str::<Value>(&patch)?["spec"])
            .await?;
        for pod in &pods {
            home.wait_for_replacement(pod).await?;
        }
        wait_until_home(home).await?;
        self.expect_replication(home, remote).await
    }

    /// The replica serves reads, reports its lag and replaces a pod while it is cut off.
    async fn partition(&mut self, home: &Database<'_>, remote: &Database<'_>) -> Result<()> {
        let service = remote.target_of("ro").await?;
        let reached = position(&home.target().await?).await?;
        let clients = remote.cluster.layout.clients();
        let reader = Reader::start(&clients, service, reached).await?;
        let partition = self.link.partition().await?;
        self.records.write(&home.target().await?, RECORDS).await?;
        sites::wait_for_replication(remote, SiteReason::SourceUnreachable).await?;
        wait_for_site(remote, "the lag", |site| {
            site.lag_ms >= Some(REPORTED_LAG_MIN_MS)
        })
        .await?;
        reader.finish().await?;

        let pod = remote.pod("db-1").await?;
        let delete = ["-n", &remote.namespace, "delete", "pod", "db-1"];
        remote.cluster.api.kubectl(&delete).await?;
        remote.wait_for_replacement(&pod).await?;
        remote.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        for (name, node) in remote.targets_of_pods().await? {
            let now = position(&node).await?;
            ensure(now == reached, || {
                format!("{name} was at {reached} before the partition, and is at {now}")
            })?;
        }
        drop(partition);
        self.expect_replication(home, remote).await
    }

    /// Moves the home role under load. Nothing is lost, and nothing is copied again.
    async fn switch(&mut self, from: &Database<'_>, to: &Database<'_>, site: &str) -> Result<()> {
        let meter = self.link.meter().await?;
        let before = volumes(from).await?;
        let commands = async {
            plugin(from, "demote", &["--to", site, "--wait"]).await?;
            let demoted_at = Instant::now();
            let demoted = wait_for_site(from, "a token", |site| site.token.is_some()).await?;
            let token = demoted.token.unwrap_or_default();
            plugin(to, "promote-site", &["--token", &token, "--wait"]).await?;
            Ok(demoted_at)
        };
        let old_primary = from.target().await?;
        let new_primary = to.target().await?;
        self.records.write(&old_primary, 1).await?;
        let demoted_at = self.records.write_during(&old_primary, commands).await?;
        let stopped_at = self.records.acknowledged_at;
        let promotion = demoted_at.elapsed();
        self.records.write(&new_primary, 1).await?;
        eprintln!(
            "       switched to {site}: writes paused for {:.1?}, of which the demotion took {:.1?} \
             and the promotion {promotion:.1?}",
            stopped_at.elapsed(),
            demoted_at.duration_since(stopped_at),
        );
        wait_until_home(to).await?;
        self.expect_replication(to, from).await?;

        let bytes = meter.bytes().await?;
        let after = volumes(from).await?;
        ensure(bytes < SWITCHOVER_BYTES_MAX && after == before, || {
            format!("the old home was resynced: {bytes} bytes; PVCs {before:?}, then {after:?}")
        })?;
        let losses = to.status().await?.data_loss;
        ensure(losses.is_empty(), || {
            format!("a loss is recorded: {losses:?}")
        })
    }

    /// Promotes the replica during a partition. The old home keeps the lost writes until the
    /// administrator gives them up.
    async fn force(&mut self, home: &Database<'_>, remote: &Database<'_>) -> Result<()> {
        let partition = self.link.partition().await?;
        let old_primary = home.target().await?;
        let before = volumes(home).await?;
        let lost = self.records.write(&old_primary, RECORDS).await?;
        let seen = position(&old_primary).await?;
        let name = format!("--cluster={}/{}", remote.namespace, remote.name);
        let approval = ["--accept-data-loss", &name, "--wait", "--reason=a test"];
        plugin(remote, "promote-site", &approval).await?;
        wait_until_home(remote).await?;
        // A client that saw the lost writes can tell that the history has changed.
        let now = position(&remote.target().await?).await?;
        let status = remote.status().await?;
        ensure(now > seen && status.data_loss.len() == 1, || {
            format!("position {seen}, then {now}; {:?}", status.data_loss)
        })?;

        drop(partition);
        wait_for_site(home, "every volume to be reported as diverged", |site| {
            site.role == SiteRole::Superseded && site.diverged.len() == before.len()
        })
        .await?;
        self.expect_no_writes(home).await?;
        let after = volumes(home).await?;
        ensure(after == before, || {
            format!("PVCs {before:?}, then {after:?}")
        })?;
        for (name, node) in home.targets_of_pods().await? {
            self.records.expect_copy(&name, &node).await?;
        }

        plugin(home, "rejoin", &approval[..3]).await?;
        self.records.forget(&lost);
        self.expect_replication(remote, home).await?;
        for db in [home, remote] {
            for (name, node) in db.targets_of_pods().await? {
                let found = RecordClient::reader(&node).await?.get(lost[0]).await?;
                ensure(found.is_none(), || format!("{name} has a lost write"))?;
            }
        }
        Ok(())
    }

    /// Writes at `home`, and checks that every node of both sites has every acknowledged write.
    async fn expect_replication(
        &mut self,
        home: &Database<'_>,
        replica: &Database<'_>,
    ) -> Result<()> {
        wait_until_streaming(replica).await?;
        self.records.write(&home.target().await?, RECORDS).await?;
        for db in [home, replica] {
            for (name, node) in db.targets_of_pods().await? {
                let name = format!("{name} in Kubernetes {}", db.cluster.layout.number());
                self.records.expect_copy(&name, &node).await?;
            }
        }
        self.expect_no_writes(replica).await
    }

    /// Checks that no node accepts a write, even if a client reaches it directly.
    async fn expect_no_writes(&mut self, db: &Database<'_>) -> Result<()> {
        for (name, mut node) in db.targets_of_pods().await? {
            let pod = db.pod(&name).await?;
            let port = db.interface.read_write_port();
            node.endpoints = vec![db.interface.url(pod_address(&pod)?, port)];
            let written = self.records.try_write(&node).await;
            ensure(written.is_err(), || format!("{name} accepted a write"))?;
        }
        Ok(())
    }
}

async fn wait_until_home(db: &Database<'_>) -> Result<()> {
    wait_for_site(db, "the home role", |site| site.role == SiteRole::Home).await?;
    db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
    let primary = db.target().await?;
    poll_until("the read-write Service", FAILOVER_TIMEOUT, async || {
        position(&primary).await.map_err(|error| error.to_string())
    })
    .await
    .map(drop)
}

/// The names and UIDs of a cluster's PVCs.
async fn volumes(db: &Database<'_>) -> Result<Vec<(String, Option<String>)>> {
    let all = identities(db).await?.into_iter();
    Ok(all.filter(|(name, _)| name.starts_with("pvc/")).collect())
}
