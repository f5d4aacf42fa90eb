//! The usage of each tenant. Anyone may read metrics, so they name users only if a quota is set.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGauge, IntGaugeVec, Opts, Registry, Result};

use crate::services::node::Node;

struct TenantMetrics {
    node: Node,
    described: IntGaugeVec,
}

fn usage_gauges() -> IntGaugeVec {
    let options = Opts::new(
        "standby_etcd_tenant_usage_bytes",
        "What counts toward a tenant's quota.",
    );
    IntGaugeVec::new(options, &["user"]).expect("the names are valid")
}

pub(super) fn register(node: &Node, registry: &Registry) -> Result<()> {
    let Some(quota_bytes) = node.limits().tenant_quota_bytes else {
        return Ok(());
    };
    let quota = IntGauge::new(
        "standby_etcd_tenant_quota_bytes",
        "The quota of each tenant.",
    )?;
    quota.set(i64::try_from(quota_bytes).unwrap_or(i64::MAX));
    registry.register(Box::new(quota))?;
    registry.register(Box::new(TenantMetrics {
        node: node.clone(),
        described: usage_gauges(),
    }))
}

impl Collector for TenantMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.described.desc()
    }

    /// The gauges are new for each scrape, so that deleted users disappear.
    fn collect(&self) -> Vec<MetricFamily> {
        let gauges = usage_gauges();
        for tenant in self.node.tenant_usages() {
            gauges
                .with_label_values(&[&tenant.user])
                .set(i64::try_from(tenant.used_bytes).unwrap_or(i64::MAX));
        }
        gauges.collect()
    }
}
