//! Enforces the quota of each tenant: a full tenant's growth is refused, and its other updates are slowed.
//!
//! Every node counts what the tenants store, and decides for its own clients before it proposes a
//! write. Applying never refuses one, so the nodes need not agree.

mod rule;

use standby_diagnosis::text::escape;
use standby_diagnosis::usage::TenantUsage;
use standby_interface::Limit;
use tokio::sync::OwnedSemaphorePermit;

use super::node::Node;
use crate::error::EtcdError;
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{PutRequest, TxnRequest};
use crate::state::Stored;

use rule::Standing;

/// The puts in all branches of `txn`.
pub(super) fn puts_of(txn: &TxnRequest) -> Vec<PutRequest> {
    txn.success
        .iter()
        .chain(&txn.failure)
        .flat_map(|op| match &op.request {
            Some(Request::RequestPut(put)) => vec![put.clone()],
            Some(Request::RequestTxn(nested)) => puts_of(nested),
            _ => Vec::new(),
        })
        .collect()
}

fn refusal(user: &str, standing: &Standing) -> EtcdError {
    let user = escape(user.as_bytes());
    if standing.lacks_memory() {
        return EtcdError::TenantMemory {
            user,
            memory_bytes: standing.stored.memory_bytes.unsigned_abs(),
        };
    }
    EtcdError::TenantQuota {
        user,
        used_bytes: standing.used_bytes(),
        quota_bytes: standing.quota_bytes,
    }
}

impl Node {
    fn standing(&self, stored: Stored, inherited_bytes: u64) -> Option<Standing> {
        let store_bytes = self.quota_bytes().unwrap_or(u64::MAX);
        let memory = self.view().memory();
        Some(Standing {
            stored,
            inherited_bytes,
            quota_bytes: self.limits().tenant_quota_bytes?,
            free_disk_bytes: store_bytes.saturating_sub(self.view().retained_bytes()),
            used_memory_bytes: memory.state_bytes(),
            free_memory_bytes: memory.state_max().saturating_sub(memory.state_bytes()),
        })
    }

    /// The standing of `user` with everything in its ranges, if it has a quota.
    fn overall_standing(&self, user: &str) -> Option<Standing> {
        let stored = self.view().ledger()?.stored_by(user)?;
        self.standing(stored, 0)
    }

    /// The standing of `user` with only what counts against `puts`, if it is full even so.
    fn full_standing(&self, user: &str, puts: impl Fn() -> Vec<PutRequest>) -> Option<Standing> {
        let puts = self.may_be_full(user).then(puts)?;
        let keys = puts.iter().map(|put| &put.key[..]);
        let (stored, inherited_bytes) = self.view().ledger()?.counted_against(user, keys)?;
        self.standing(stored, inherited_bytes)
            .filter(Standing::is_full)
    }

    /// The usage and the quota of `user`, if it has a quota.
    pub(super) fn tenant_figures(&self, user: &str) -> Option<(u64, u64)> {
        let standing = self.overall_standing(user)?;
        Some((standing.used_bytes(), standing.quota_bytes))
    }

    /// The tenants that have a quota, the largest first.
    pub(crate) fn tenant_usages(&self) -> Vec<TenantUsage> {
        let Some(ledger) = self.view().ledger() else {
            return Vec::new();
        };
        let usages = ledger.tenants().filter_map(|(user, stored)| {
            let standing = self.standing(stored, 0)?;
            Some(TenantUsage {
                user: escape(user.as_bytes()),
                disk_bytes: stored.disk_bytes.unsigned_abs(),
                memory_bytes: stored.memory_bytes.unsigned_abs(),
                used_bytes: standing.used_bytes(),
                quota_bytes: standing.quota_bytes,
            })
        });
        let mut usages: Vec<_> = usages.collect();
        usages.sort_by_key(|usage| std::cmp::Reverse(usage.used_bytes));
        usages
    }

    /// Whether a tenant has reached its quota, so that a higher one would help it.
    pub(crate) fn has_full_tenant(&self) -> bool {
        let usages = self.tenant_usages();
        usages
            .iter()
            .any(|usage| usage.disk_bytes >= usage.quota_bytes)
    }

    /// Whether a tenant is limited by the memory for keys, so that a higher memory limit would help it.
    pub(crate) fn has_tenant_lacking_memory(&self) -> bool {
        let Some(ledger) = self.view().ledger() else {
            return false;
        };
        ledger
            .tenants()
            .filter_map(|(_, stored)| self.standing(stored, 0))
            .any(|standing| standing.lacks_memory())
    }

    pub(super) fn may_be_full(&self, user: &str) -> bool {
        self.overall_standing(user)
            .is_some_and(|standing| standing.is_full())
    }

    /// Refuses a write if it makes a full tenant grow, and otherwise waits for its turn. `connection` is
    /// any number that tells open connections apart.
    pub(super) async fn restrain_tenant(
        &self,
        user: &str,
        connection: usize,
        cost_bytes: u64,
        puts: impl Fn() -> Vec<PutRequest>,
    ) -> Result<OwnedSemaphorePermit, EtcdError> {
        if self.check_growth(user, &puts).is_err() {
            // A follower may not have applied the key's last change yet.
            self.catch_up().await?;
            self.check_growth(user, &puts)?;
        }
        let standing = || self.full_standing(user, &puts);
        let pause = || standing()?.pause_after(cost_bytes, self.limits().retention);
        let (queue, before) = (self.write_queue(), standing());
        let Some(permit) = queue.take_turn(user, connection, cost_bytes, pause).await else {
            let too_many = EtcdError::TooManyRequests(Limit::TenantShare);
            return Err(before.map_or(too_many, |standing| refusal(user, &standing)));
        };
        // The tenant may have become full meanwhile, or the key been deleted.
        self.check_growth(user, &puts)?;
        if pause().is_some() {
            Limit::TenantQuota.record(None);
        }
        Ok(permit)
    }

    /// Refuses `puts` if they make a full tenant grow.
    fn check_growth(
        &self,
        user: &str,
        puts: impl Fn() -> Vec<PutRequest>,
    ) -> Result<(), EtcdError> {
        let Some(standing) = self.full_standing(user, &puts) else {
            return Ok(());
        };
        for put in puts() {
            if self
                .view()
                .grows_beyond(&put, standing.growth_max_bytes())?
            {
                return Err(refusal(user, &standing));
            }
        }
        Ok(())
    }
}
