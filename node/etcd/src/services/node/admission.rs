//! Decides whether a write fits the memory, its tenant's queue and the quota.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use standby_interface::Limit;
use tokio::sync::OwnedSemaphorePermit;

use super::Node;
use crate::call::Call;
use crate::command::Caller;
use crate::error::EtcdError;
use crate::limits::{MEMORY_WRITE_COPIES, QUOTA_KEY_OVERHEAD_BYTES};
use crate::memory::{Charge, Purpose};
use crate::pb::etcdserverpb::PutRequest;

impl Node {
    /// The space quota in bytes, if there is one.
    pub fn quota_bytes(&self) -> Option<u64> {
        let quota = self.shared.quota_bytes.load(Ordering::Relaxed);
        (quota != u64::MAX).then_some(quota)
    }

    /// Changes the quota, after the disk was resized.
    pub fn set_quota(&self, quota_bytes: u64) {
        let before = self.shared.quota_bytes.swap(quota_bytes, Ordering::Relaxed);
        if before != quota_bytes {
            self.view().set_quota(quota_bytes);
        }
    }

    /// Rejects a write if `cost_bytes` more would exceed the quota, or the state fills its memory.
    pub fn check_quota(&self, cost_bytes: u64) -> Result<(), EtcdError> {
        if cost_bytes > 0 && (self.exceeds_quota(cost_bytes) || self.view().memory().is_full()) {
            return Err(EtcdError::NoSpace);
        }
        Ok(())
    }

    /// Whether `cost_bytes` more would exceed the quota on disk.
    pub fn exceeds_quota(&self, cost_bytes: u64) -> bool {
        let quota = self.quota_bytes();
        quota.is_some_and(|quota| self.view().retained_bytes() + cost_bytes >= quota)
    }

    /// Reserves memory for a write, waits for its tenant's earlier writes, and checks the quotas. Hold the
    /// result until the write is applied.
    pub(in crate::services) async fn admit(
        &self,
        extensions: &http::Extensions,
        caller: Option<&Caller>,
        cost_bytes: u64,
        puts: impl Fn() -> Vec<PutRequest>,
    ) -> Result<(Option<Charge>, Option<OwnedSemaphorePermit>), EtcdError> {
        let account = Call::account_of(extensions, self.view().memory());
        let mut memory = account.charge_if_limited(Purpose::Write);
        if let Some(memory) = &mut memory {
            let bytes = MEMORY_WRITE_COPIES * cost_bytes;
            if let Some(call) = extensions.get::<Call>() {
                call.pass_request_to_write(bytes);
            }
            if !memory.grow(bytes) {
                return Err(EtcdError::TooManyRequests(Limit::RequestMemory));
            }
        }
        let mut permit = None;
        // This comes first, because a tenant's refusal must not raise the store's alarm.
        if let Some(Caller { user, .. }) = caller
            && cost_bytes > 0
            && (account.has_tenant() || self.may_be_full(user))
        {
            let connection = Arc::as_ptr(account).addr();
            // Boxed, so that the futures of other writes stay small.
            let turn = Box::pin(self.restrain_tenant(user, connection, cost_bytes, puts));
            permit = Some(turn.await?);
        }
        let checked = self.check_quota(cost_bytes);
        self.space_probe().record(cost_bytes, checked.is_err());
        checked.map(|()| (memory, permit))
    }

    /// Whether a request of the maximum size would exceed the quota. Smaller ones may still fit.
    pub fn is_near_quota(&self) -> bool {
        self.check_quota(QUOTA_KEY_OVERHEAD_BYTES + self.limits().bytes as u64)
            .is_err()
    }
}
