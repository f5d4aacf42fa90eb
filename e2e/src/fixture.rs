//! The fixture of most e2e tests: a Ready cluster under checked load. It measures write gaps after
//! a fault, and finally verifies that the cluster recovers by itself with a clean history.

use std::time::{Duration, Instant};

use futures::future::LocalBoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::StandbyClusterStatus;
use standby_api::reasons::Fault;

use crate::cluster::Cluster;
use crate::command::poll_until;
use crate::database::Database;
use crate::error::{Result, ensure};
use crate::faults::{self, FaultGuard};
use crate::interface::Interface;
use crate::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT, POLL_INTERVAL};
use crate::load::checked::{CheckedWorkload, Outcome};
use crate::load::etcd::CheckedLoad;
use crate::load::zeo::{BankLoad, ServerSync};
use standby_workload::{Target, now_us};

/// The number of acknowledged writes that shows that the cluster accepts writes.
const WRITES: usize = 100;
/// A smaller number, for faults that make most writes fail.
const FEW_WRITES: usize = 5;
/// A write gap that is longer than any failover and that machine load cannot explain.
pub const STALL_US: i64 = 5_000_000;
/// How long API writes are delayed to hold up the next view of a switchover.
const HELD_SECONDS: u8 = 3;
/// The write gap that shows that the primary has stepped down.
const STEPPED_DOWN_US: i64 = 1_000_000;

/// Starts the checked workload of the cluster's interface.
pub async fn start_workload(db: &Database<'_>) -> Result<Box<dyn CheckedWorkload>> {
    Ok(match db.interface {
        Interface::Etcd => Box::new(CheckedLoad::start(db).await?),
        Interface::Zeo => Box::new(BankLoad::start(db, ServerSync::All).await?),
    })
}

/// A cluster under checked load.
pub struct Fixture<'a, W: ?Sized = dyn CheckedWorkload> {
    /// The cluster under test.
    pub db: Database<'a>,
    /// The load on it.
    pub load: Box<W>,
    /// The status at the baseline, before the fault.
    pub before: StandbyClusterStatus,
    /// The primary's pod at the baseline.
    pub primary: Pod,
    /// The synchronous standby's pod at the baseline.
    pub standby: Pod,
    fault_us: i64,
}

impl<'a> Fixture<'a> {
    /// Creates a cluster from a manifest and waits until it accepts writes.
    pub async fn start(cluster: &'a Cluster, namespace: &str, manifest: &str) -> Result<Self> {
        let db = Database::apply(cluster, namespace, manifest).await?;
        let load = start_workload(&db).await?;
        Self::with_load(db, load).await
    }
}

impl<'a, W: CheckedWorkload + ?Sized + 'static> Fixture<'a, W> {
    /// Waits until a cluster accepts the writes of `load`.
    pub async fn with_load(db: Database<'a>, load: Box<W>) -> Result<Self> {
        load.wait_for_acks(WRITES).await?;
        let mut fixture = Self {
            before: db.status().await?,
            primary: db.primary().await?,
            standby: db.standby().await?,
            fault_us: now_us(),
            db,
            load,
        };
        fixture.mark_fault();
        Ok(fixture)
    }

    /// Waits for a Ready cluster and records a new baseline, before a further fault.
    pub async fn reset_baseline(&mut self) -> Result<()> {
        self.db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        self.load.wait_for_acks(WRITES).await?;
        self.db.wait_for_single_primary().await?;
        self.before = self.db.status().await?;
        self.primary = self.db.primary().await?;
        self.standby = self.db.standby().await?;
        self.mark_fault();
        Ok(())
    }

    /// Marks the time of the fault, from which write gaps are measured.
    pub fn mark_fault(&mut self) {
        self.fault_us = now_us();
    }

    /// The time of the fault, in microseconds since the Unix epoch.
    pub fn fault_us(&self) -> i64 {
        self.fault_us
    }

    /// The view's epoch at the baseline.
    pub fn epoch(&self) -> i64 {
        self.before.epoch.unwrap_or(0)
    }

    /// Waits until writes succeed, then prints and returns the longest gap since the fault in
    /// milliseconds.
    pub async fn wait_for_writes(&self, title: &str) -> Result<f64> {
        self.load.wait_for_acks(WRITES).await?;
        self.load.report_gap(title, self.fault_us)
    }

    /// Waits until no write has been acknowledged for `for_us`.
    pub async fn wait_for_write_stall(&self, for_us: i64) -> Result<()> {
        poll_until("writes to stall", FAILOVER_TIMEOUT, async || {
            match now_us() - self.load.last_acknowledged_us() {
                silence if silence > for_us => Ok(()),
                silence => Err(format!("the last write was {silence} us ago")),
            }
        })
        .await
    }

    /// Runs the load until `for_us` after the fault, and checks that no write gap exceeds `max_ms`.
    pub async fn expect_steady_writes(&self, title: &str, for_us: i64, max_ms: f64) -> Result<()> {
        while now_us() - self.fault_us < for_us {
            self.load.wait_for_acks(FEW_WRITES).await?;
        }
        let gap_ms = self.load.report_gap(title, self.fault_us)?;
        ensure(gap_ms <= max_ms, || {
            format!("writes paused for {gap_ms:.0} ms, more than {max_ms:.0} ms")
        })
    }

    /// Requests a switchover and returns halfway through it: the primary has stepped down, and a
    /// slow API server holds up the next view until the returned guard is dropped.
    pub async fn begin_switchover(&self) -> Result<FaultGuard> {
        let Database {
            cluster, namespace, ..
        } = &self.db;
        let slow = faults::delay_api_writes(cluster, &[namespace], HELD_SECONDS).await?;
        let to = self.standby.name_any();
        self.db.request_switchover(&to, self.epoch()).await?;
        self.wait_for_write_stall(STEPPED_DOWN_US).await?;
        Ok(slow)
    }

    /// Waits for a failover since the baseline, and checks that the primary changed.
    pub async fn wait_for_failover(&self) -> Result<()> {
        let failover = self.db.wait_for_failover_after(self.epoch()).await?;
        let now = self.db.status().await?.primary;
        ensure(now != self.before.primary, || {
            format!("{now:?} is still primary after {failover:?}")
        })
    }

    /// Waits until `node` is primary or, with `None`, until the primary differs from the baseline.
    pub async fn wait_for_primary(&self, node: Option<&str>) -> Result<()> {
        let leads = |now: &StandbyClusterStatus| {
            let wanted = match node {
                Some(name) => now.primary.as_deref() == Some(name),
                None => now.primary.is_some() && now.primary != self.before.primary,
            };
            let seen = || format!("{:?}; requests: {:?}", now.primary, now.orders);
            wanted.then_some(()).ok_or_else(seen)
        };
        self.db
            .wait_for_status("another primary", FAILOVER_TIMEOUT, leads)
            .await
    }

    /// Waits for a change of primary since the baseline, and checks that it was a switchover (V8)
    /// and not a failover.
    pub async fn wait_for_switchover(&self) -> Result<()> {
        let moved = self.db.wait_for_failover_after(self.epoch()).await?;
        ensure(
            moved.fault == Fault::Switchover.as_str() && moved.from != moved.to,
            || format!("not a switchover: {moved:?}"),
        )
    }

    /// Waits until all three pods are replaced, and checks the order: replica, standby, primary.
    pub async fn wait_for_rollout(&self, replica: &Pod) -> Result<()> {
        let mut creation_times = Vec::new();
        for old in [replica, &self.standby, &self.primary] {
            self.db.wait_for_replacement(old).await?;
            creation_times.push(self.db.pod(&old.name_any()).await?.creation_timestamp());
        }
        ensure(creation_times.is_sorted(), || {
            format!("replica, standby and primary were replaced at {creation_times:?}")
        })
    }

    /// Checks that the primary has not changed since the baseline, not even temporarily.
    pub async fn expect_same_primary(&self) -> Result<()> {
        let now = self.db.status().await?;
        let newest = now.failovers.first().map_or(0, |failover| failover.epoch);
        ensure(
            now.primary == self.before.primary && newest <= self.epoch(),
            || {
                format!(
                    "the primary was {:?} in epoch {:?} and is {:?} in epoch {:?}: {:?}",
                    self.before.primary, self.before.epoch, now.primary, now.epoch, now.failovers
                )
            },
        )
    }

    /// Reads through `target` on new connections while `action` runs. Fails if no read succeeds for
    /// longer than `gap_max`.
    pub async fn read_during(
        &self,
        target: &Target,
        gap_max: Duration,
        action: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut answered = Instant::now();
        let mut longest = Duration::ZERO;
        let read = async {
            loop {
                if self.load.position(target).await.is_ok() {
                    longest = longest.max(answered.elapsed());
                    answered = Instant::now();
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            result = Box::pin(action) => result?,
            () = Box::pin(read) => {}
        }
        let longest = longest.max(answered.elapsed());
        eprintln!("       reads paused for {} ms", longest.as_millis());
        ensure(longest <= gap_max, || {
            format!("reads paused for {longest:?}, more than {gap_max:?}")
        })
    }

    /// Reverts all faults, and checks that the cluster becomes Ready and Safe without manual
    /// intervention, that every node is healthy, and that writes succeed.
    pub async fn recover(&self) -> Result<()> {
        let Self { db, load, .. } = self;
        faults::heal(db.cluster).await?;
        db.wait_until_ready(CLUSTER_READY_TIMEOUT).await?;
        for node in db.status().await?.nodes {
            db.wait_until_healthy(&node.name).await?;
        }
        db.wait_for_single_primary().await?;
        load.wait_for_acks(WRITES).await
    }

    /// Like [`Fixture::recover`], and also checks that the history is clean.
    pub fn finish(self) -> LocalBoxFuture<'a, Result<Outcome>> {
        Box::pin(async move {
            self.recover().await?;
            self.load.finish_clean(&self.db.namespace).await
        })
    }

    /// The primary's name at the baseline.
    pub fn primary_name(&self) -> String {
        self.primary.name_any()
    }
}
