//! Enforces the quota of each tenant.
//!
//! Every node counts what the tenants store, and decides for its own clients before it proposes a
//! write. Applying never refuses one, so the nodes need not agree.
//!
//! A tenant must be able to clean up. Kubernetes updates an object before it deletes it, and its
//! controllers exit if they cannot renew their leases. So new keys are refused first, and small updates last.

use standby_diagnosis::text::escape;
use standby_diagnosis::usage::TenantUsage;
use standby_interface::Replication;

use super::node::Node;
use crate::error::EtcdError;
use crate::limits::{QUOTA_KEY_OVERHEAD_BYTES, TENANT_SMALL_UPDATE_BYTES};
use crate::pb::etcdserverpb::TxnRequest;
use crate::pb::etcdserverpb::request_op::Request;
use crate::state::{Outcome, ReadView, Stored};

/// Whether a tenant that uses `used_bytes` may make a write of `cost_bytes`.
fn permits(
    used_bytes: u64,
    quota_bytes: u64,
    cost_bytes: u64,
    creates_key: impl Fn() -> bool,
) -> bool {
    let is_small = cost_bytes <= QUOTA_KEY_OVERHEAD_BYTES + TENANT_SMALL_UPDATE_BYTES;
    let grace_bytes = quota_bytes / if is_small { 2 } else { 4 };
    used_bytes < quota_bytes || (used_bytes - quota_bytes < grace_bytes && !creates_key())
}

/// Whether any branch of `txn` puts a key that does not exist.
pub(super) fn creates_key(view: &ReadView, txn: &TxnRequest) -> bool {
    txn.success
        .iter()
        .chain(&txn.failure)
        .any(|op| match &op.request {
            Some(Request::RequestPut(put)) => !view.has_key(&put.key),
            Some(Request::RequestTxn(nested)) => creates_key(view, nested),
            _ => false,
        })
}

impl<R: Replication<Outcome>> Node<R> {
    /// What counts toward a tenant's quota. A tenant gets the same fraction of the keys' memory as of the
    /// store's quota, so its memory is scaled to that, and the larger figure counts.
    fn used_bytes(&self, stored: Stored) -> u64 {
        let scaled = u128::from(stored.memory_bytes.unsigned_abs())
            * u128::from(self.quota_bytes().unwrap_or(0))
            / u128::from(self.view().memory().state_max());
        u64::try_from(scaled)
            .unwrap_or(u64::MAX)
            .max(stored.disk_bytes.unsigned_abs())
    }

    /// The usage and the quota of `user`, if it has a quota.
    pub(super) fn tenant_figures(&self, user: &str) -> Option<(u64, u64)> {
        let quota_bytes = self.limits().tenant_quota_bytes?;
        let stored = self.view().ledger()?.stored_by(user)?;
        Some((self.used_bytes(stored), quota_bytes))
    }

    /// The tenants that have a quota, the largest first.
    pub(crate) fn tenant_usages(&self) -> Vec<TenantUsage> {
        let (Some(quota_bytes), Some(ledger)) =
            (self.limits().tenant_quota_bytes, self.view().ledger())
        else {
            return Vec::new();
        };
        let usages = ledger.tenants().map(|(user, stored)| TenantUsage {
            user: escape(user.as_bytes()),
            disk_bytes: stored.disk_bytes.unsigned_abs(),
            memory_bytes: stored.memory_bytes.unsigned_abs(),
            used_bytes: self.used_bytes(stored),
            quota_bytes,
        });
        let mut usages: Vec<_> = usages.collect();
        usages.sort_by_key(|usage| std::cmp::Reverse(usage.used_bytes));
        usages
    }

    pub(super) async fn check_tenant_quota(
        &self,
        user: &str,
        cost_bytes: u64,
        creates_key: impl Fn() -> bool,
    ) -> Result<(), EtcdError> {
        let check = || match self.tenant_figures(user) {
            Some((used_bytes, quota_bytes))
                if !permits(used_bytes, quota_bytes, cost_bytes, &creates_key) =>
            {
                Err(EtcdError::TenantQuota {
                    user: escape(user.as_bytes()),
                    used_bytes,
                    quota_bytes,
                })
            }
            _ => Ok(()),
        };
        if cost_bytes == 0 || check().is_ok() {
            return Ok(());
        }
        // A follower may not have applied the creation of the key yet.
        Box::pin(self.catch_up()).await?;
        check()
    }
}
