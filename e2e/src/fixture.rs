//! The fixture of most e2e tests: a Ready cluster under checked load. It measures write gaps after
//! a fault, and finally verifies that the cluster recovers by itself with a clean history.

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use standby_api::StandbyClusterStatus;

use crate::audit::{Audit, Record, Verdict, judge};
use crate::cluster::Cluster;
use crate::command::until;
use crate::error::{Result, ensure};
use crate::faults::{self, Fault};
use crate::limits::{CLUSTER_READY_TIMEOUT, FAILOVER_TIMEOUT};
use crate::product::{Product, sample};
use crate::workload::{Load, now_us};

/// The number of acknowledged writes that shows that the cluster accepts writes.
const WRITES: usize = 100;
/// A smaller number, for faults that make most writes fail.
const FEW_WRITES: usize = 5;
/// A write gap that is longer than any failover and that machine load cannot explain.
pub const SILENCE_US: i64 = 5_000_000;
/// How long API writes are delayed to hold up the next view of a switchover.
const HELD_SECONDS: u8 = 3;
const STEPPED_DOWN_US: i64 = 1_000_000;

/// A cluster under checked load.
pub struct Scene<'a> {
    /// The cluster under test.
    pub product: Product<'a>,
    /// The load on it.
    pub load: Audit,
    /// The status at the baseline, before the fault.
    pub before: StandbyClusterStatus,
    /// The primary's pod at the baseline.
    pub primary: Pod,
    /// The synchronous standby's pod at the baseline.
    pub standby: Pod,
    struck_us: i64,
}

impl<'a> Scene<'a> {
    /// Creates a three-node cluster and waits until it accepts writes.
    pub async fn open(cluster: &'a Cluster, namespace: &str) -> Result<Self> {
        Self::open_with(cluster, namespace, &sample("db")).await
    }

    /// Creates a cluster from a manifest and waits until it accepts writes.
    pub async fn open_with(cluster: &'a Cluster, namespace: &str, text: &str) -> Result<Self> {
        let product = Product::apply(cluster, namespace, text).await?;
        let load = Audit::start(&product).await?;
        load.more(WRITES).await?;
        let mut scene = Self {
            before: product.status().await?,
            primary: product.primary().await?,
            standby: product.standby().await?,
            struck_us: now_us(),
            product,
            load,
        };
        scene.strike();
        Ok(scene)
    }

    /// Waits for a Ready cluster and records a new baseline, before a further fault.
    pub async fn look_again(&mut self) -> Result<()> {
        self.product.ready(CLUSTER_READY_TIMEOUT).await?;
        self.load.more(WRITES).await?;
        self.product.one_primary().await?;
        self.before = self.product.status().await?;
        self.primary = self.product.primary().await?;
        self.standby = self.product.standby().await?;
        self.strike();
        Ok(())
    }

    /// Marks the time of the fault, from which write gaps are measured.
    pub fn strike(&mut self) {
        self.struck_us = now_us();
    }

    /// The time of the fault, in microseconds since the Unix epoch.
    pub fn struck_us(&self) -> i64 {
        self.struck_us
    }

    /// The view's epoch at the baseline.
    pub fn epoch(&self) -> i64 {
        self.before.epoch.unwrap_or(0)
    }

    /// Waits until writes succeed, then prints and returns the longest gap since the fault in
    /// milliseconds.
    pub async fn writes_go(&self, title: &str) -> Result<f64> {
        self.load.more(WRITES).await?;
        self.load.tell_gap(title, self.struck_us)
    }

    /// Waits until no write has been acknowledged for `for_us`.
    pub async fn writes_wait(&self, for_us: i64) -> Result<()> {
        until("writes to stall", FAILOVER_TIMEOUT, async || {
            match now_us() - self.load.last_acknowledged_us() {
                silence if silence > for_us => Ok(()),
                silence => Err(format!("the last write was {silence} us ago")),
            }
        })
        .await
    }

    /// Runs the load until `for_us` after the fault, and checks that no write gap exceeds `max_ms`.
    pub async fn writes_go_on(&self, title: &str, for_us: i64, max_ms: f64) -> Result<()> {
        while now_us() - self.struck_us < for_us {
            self.load.more(FEW_WRITES).await?;
        }
        let gap_ms = self.load.tell_gap(title, self.struck_us)?;
        ensure(gap_ms <= max_ms, || {
            format!("writes paused for {gap_ms:.0} ms, more than {max_ms:.0} ms")
        })
    }

    /// Requests a switchover and returns halfway through it: the primary has stepped down, and a
    /// slow API server holds up the next view until the returned guard is dropped.
    pub async fn begin_switchover(&self) -> Result<Fault> {
        let Product {
            cluster, namespace, ..
        } = &self.product;
        let slow = faults::delay_api_writes(cluster, &[namespace], HELD_SECONDS).await?;
        let to = self.standby.name_any();
        self.product.order_switchover(&to, self.epoch()).await?;
        self.writes_wait(STEPPED_DOWN_US).await?;
        Ok(slow)
    }

    /// Waits for a failover since the baseline, and checks that the primary changed.
    pub async fn failed_over(&self) -> Result<()> {
        let failover = self.product.failover_after(self.epoch()).await?;
        let now = self.product.status().await?.primary;
        ensure(now != self.before.primary, || {
            format!("{now:?} is still primary after {failover:?}")
        })
    }

    /// Waits until `node` is primary or, with `None`, until the primary differs from the baseline.
    pub async fn led_by(&self, node: Option<&str>) -> Result<()> {
        let leads = |now: &StandbyClusterStatus| {
            let wanted = match node {
                Some(name) => now.primary.as_deref() == Some(name),
                None => now.primary.is_some() && now.primary != self.before.primary,
            };
            let seen = || format!("{:?}; requests: {:?}", now.primary, now.orders);
            wanted.then_some(()).ok_or_else(seen)
        };
        self.product
            .until("another primary", FAILOVER_TIMEOUT, leads)
            .await
    }

    /// Waits for a change of primary since the baseline, and checks that it was a switchover (V8)
    /// and not a failover.
    pub async fn switched_over(&self) -> Result<()> {
        let moved = self.product.failover_after(self.epoch()).await?;
        ensure(moved.fault == "Handover" && moved.from != moved.to, || {
            format!("not a switchover: {moved:?}")
        })
    }

    /// Waits until all three pods are replaced, and checks the order: replica, standby, primary.
    pub async fn rolled(&self, replica: &Pod) -> Result<()> {
        let mut made = Vec::new();
        for old in [replica, &self.standby, &self.primary] {
            self.product.replaced(old).await?;
            made.push(
                self.product
                    .pod(&old.name_any())
                    .await?
                    .creation_timestamp(),
            );
        }
        ensure(made.is_sorted(), || {
            format!("replica, standby and primary were replaced at {made:?}")
        })
    }

    /// Checks that the primary has not changed since the baseline, not even temporarily.
    pub async fn same_primary(&self) -> Result<()> {
        let now = self.product.status().await?;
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

    /// Reverts all faults, and checks that the cluster becomes Ready and Safe without manual
    /// intervention, that every node is healthy, that writes succeed, and that the history is
    /// clean.
    pub fn close(self) -> BoxFuture<'a, Result<Verdict>> {
        Box::pin(async move {
            let name = self.product.namespace.clone();
            let verdict = judge(&self.end().await?, &name).await?;
            eprintln!("       {verdict}");
            verdict.must_be_clean()?;
            Ok(verdict)
        })
    }

    /// Like [`Scene::close`], but returns the history instead of checking it.
    pub fn end(self) -> BoxFuture<'a, Result<Record>> {
        Box::pin(async move {
            let Self { product, load, .. } = self;
            faults::heal(product.cluster).await?;
            product.ready(CLUSTER_READY_TIMEOUT).await?;
            for node in product.status().await?.nodes {
                product.healthy(&node.name).await?;
            }
            product.one_primary().await?;
            load.more(WRITES).await?;
            load.finish().await
        })
    }

    /// The primary's name at the baseline.
    pub fn primary_name(&self) -> String {
        self.primary.name_any()
    }
}
