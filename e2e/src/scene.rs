//! What every failure story has in common: a Ready cluster under judged load, a moment at which
//! something is done to it, how long writers waited, and a clean and Ready end without a person.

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

/// How many writes must be acknowledged for "writes go".
const WRITES: usize = 100;
/// The same while a fault lasts that makes most of them fail.
const FEW_WRITES: usize = 5;
/// A silence of the writers that no busy machine explains, and longer than any failover.
pub const SILENCE_US: i64 = 5_000_000;
/// How long the next view of a switchover is held back, and the silence by which its step-down is known.
const HELD_SECONDS: u8 = 3;
const STEPPED_DOWN_US: i64 = 1_000_000;

/// A cluster under judged load.
pub struct Scene<'a> {
    /// The cluster.
    pub product: Product<'a>,
    /// Its load.
    pub load: Audit,
    /// Its status before anything was done to it.
    pub before: StandbyClusterStatus,
    /// The pod of the primary then.
    pub primary: Pod,
    /// The pod of the synchronous standby then.
    pub standby: Pod,
    struck_us: i64,
}

impl<'a> Scene<'a> {
    /// A Ready cluster of three nodes, and writes that go.
    pub async fn open(cluster: &'a Cluster, namespace: &str) -> Result<Self> {
        Self::open_with(cluster, namespace, &sample("db")).await
    }

    /// A Ready cluster as that text says, and writes that go.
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

    /// Looks anew at who is who: for a second act.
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

    /// Now: gaps are counted from here.
    pub fn strike(&mut self) {
        self.struck_us = now_us();
    }

    /// When it was struck, in microseconds since 1970.
    pub fn struck_us(&self) -> i64 {
        self.struck_us
    }

    /// The view's number before.
    pub fn epoch(&self) -> i64 {
        self.before.epoch.unwrap_or(0)
    }

    /// Waits until writes go, and says for how long they did not since the strike.
    pub async fn writes_go(&self, title: &str) -> Result<f64> {
        self.load.more(WRITES).await?;
        self.load.tell_gap(title, self.struck_us)
    }

    /// Waits until nothing has been acknowledged for so long.
    pub async fn writes_wait(&self, for_us: i64) -> Result<()> {
        until("writes to wait", FAILOVER_TIMEOUT, async || {
            match now_us() - self.load.last_acknowledged_us() {
                silence if silence > for_us => Ok(()),
                silence => Err(format!("the last write was {silence} us ago")),
            }
        })
        .await
    }

    /// Lets the load run for that long since the strike; writers wait at no time for more than `max_ms`.
    pub async fn writes_go_on(&self, title: &str, for_us: i64, max_ms: f64) -> Result<()> {
        while now_us() - self.struck_us < for_us {
            self.load.more(FEW_WRITES).await?;
        }
        let gap_ms = self.load.tell_gap(title, self.struck_us)?;
        ensure(gap_ms <= max_ms, || {
            format!("writers waited {gap_ms:.0} ms, more than {max_ms:.0} ms")
        })
    }

    /// Orders a switchover, and returns in its middle: the primary has stepped down, and the next view is on its way
    /// through an API server that is slow until the fault is undone.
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

    /// Waits for a failover since the last look; the old primary is not the new one.
    pub async fn failed_over(&self) -> Result<()> {
        let failover = self.product.failover_after(self.epoch()).await?;
        let now = self.product.status().await?.primary;
        ensure(now != self.before.primary, || {
            format!("{now:?} is still primary after {failover:?}")
        })
    }

    /// Waits until that node is primary; with none, any other than at the last look.
    pub async fn led_by(&self, node: Option<&str>) -> Result<()> {
        let leads = |now: &StandbyClusterStatus| {
            let wanted = match node {
                Some(name) => now.primary.as_deref() == Some(name),
                None => now.primary.is_some() && now.primary != self.before.primary,
            };
            let seen = || format!("{:?}; orders: {:?}", now.primary, now.orders);
            wanted.then_some(()).ok_or_else(seen)
        };
        self.product
            .until("another primary", FAILOVER_TIMEOUT, leads)
            .await
    }

    /// Waits until the role has moved since the last look, and did so by plan (V8): nobody had to find a failure.
    pub async fn switched_over(&self) -> Result<()> {
        let moved = self.product.failover_after(self.epoch()).await?;
        ensure(moved.fault == "Handover" && moved.from != moved.to, || {
            format!("it was no switchover: {moved:?}")
        })
    }

    /// Waits until every pod since the last look is replaced: the replica's first, the primary's last.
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

    /// The primary is the same one, and was all the time.
    pub async fn same_primary(&self) -> Result<()> {
        let now = self.product.status().await?;
        let newest = now.failovers.first().map_or(0, |failover| failover.epoch);
        ensure(
            now.primary == self.before.primary && newest <= self.epoch(),
            || {
                format!(
                    "{:?} led in {:?}, now {:?} in {:?}: {:?}",
                    self.before.primary, self.before.epoch, now.primary, now.epoch, now.failovers
                )
            },
        )
    }

    /// Undoes every fault; the cluster is Ready and Safe again without a person, every node is healthy,
    /// writes go, and the history is clean.
    pub fn close(self) -> BoxFuture<'a, Result<Verdict>> {
        Box::pin(async move {
            let name = self.product.namespace.clone();
            let verdict = judge(&self.end().await?, &name).await?;
            eprintln!("       {verdict}");
            verdict.must_be_clean()?;
            Ok(verdict)
        })
    }

    /// The same without the judgement.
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

    /// The name of the primary before.
    pub fn primary_name(&self) -> String {
        self.primary.name_any()
    }
}
