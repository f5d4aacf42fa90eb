//! The task that keeps the lessor in step with the role, and revokes expired leases.

use std::time::Duration;

use futures::StreamExt;
use standby_interface::Role;

use crate::command;
use crate::error::EtcdError;
use crate::lessor::Expired;
use crate::limits::{
    LEASE_EXPIRIES_IN_FLIGHT, LEASE_EXPIRIES_PER_S, LEASE_TICK_MS, ROLE_UPDATE_WAIT_MS,
};
use crate::services::node::Node;

impl Node {
    /// Promotes or demotes the lessor to match the node's role. No lease runs before a cutover,
    /// which thus gives each its full TTL.
    fn sync_lessor_role(&self) {
        let role = self.role();
        if self.view().is_mirroring() {
            self.lessor().demote();
        } else if role.role == Role::Primary {
            self.lessor().promote(role.epoch, self.view(), self.now());
        } else if role.role.is_primary() {
            self.lessor().hold(role.epoch, self.now());
        } else {
            self.lessor().demote();
        }
    }

    /// Waits for proof of primacy (V5) and promotes the lessor.
    pub(super) async fn await_lessor(&self) -> Result<(), EtcdError> {
        self.primacy_barrier().await?;
        self.check_not_mirroring()?;
        if self.role().role == Role::PrimaryWaiting {
            // The proof can arrive before the role update. It does not last, so get another after
            // waiting.
            let mut role = self.replication().role();
            let updated = role.wait_for(|info| info.role != Role::PrimaryWaiting);
            let limit = Duration::from_millis(ROLE_UPDATE_WAIT_MS);
            if tokio::time::timeout(limit, updated).await.is_err() {
                return Err(EtcdError::NoLeader);
            }
            self.primacy_barrier().await?;
        }
        self.sync_lessor_role();
        Ok(())
    }

    /// Checks for expired leases once, and logs a revocation for each.
    pub(crate) async fn tick_leases(&self) {
        self.sync_lessor_role();
        if self.role().role != Role::Primary || !self.prove_primacy().await {
            return;
        }
        // Keep proving primacy while revoking, because a write may hang and block keep-alives too.
        tokio::select! {
            () = self.expire_leases() => {}
            () = self.keep_proving() => {}
        }
    }

    /// Proves primacy on every tick. Never returns.
    async fn keep_proving(&self) {
        loop {
            tokio::time::sleep(Duration::from_millis(LEASE_TICK_MS)).await;
            self.prove_primacy().await;
        }
    }

    /// Revokes expired leases and continues a compaction's deletions.
    async fn expire_leases(&self) {
        let ticks_per_s =
            usize::try_from(1_000 / LEASE_TICK_MS).expect("the tick rate fits in usize");
        let max = LEASE_EXPIRIES_PER_S / ticks_per_s;
        let expired = self.lessor().take_expired(self.view(), self.now(), max);
        let node = &self;
        futures::stream::iter(expired)
            .for_each_concurrent(LEASE_EXPIRIES_IN_FLIGHT, |expired| async move {
                let Expired {
                    id,
                    granted_index,
                    epoch,
                } = expired;
                let expire = command::expire_lease(id, granted_index, epoch);
                if let Err(error) = node.write(expire).await {
                    tracing::debug!(lease = id, %error, "cannot revoke an expired lease; will retry");
                    if error == EtcdError::NoSpaceToDelete {
                        node.lessor().postpone(id);
                    }
                }
                node.lessor().revoked.notify_waiters();
            })
            .await;
        // A follower may have forwarded the revocation that a keep-alive is waiting for.
        self.lessor().revoked.notify_waiters();
        self.continue_compaction().await;
    }

    /// Tries to prove primacy. Without proof no keep-alive is served, so no lease may expire
    /// either, and the lessor later adds the lost time back.
    async fn prove_primacy(&self) -> bool {
        let proven = self.primacy_barrier().await.is_ok();
        if proven {
            self.lessor().record_proof(self.view(), self.now());
        }
        proven
    }

    /// Expires leases and continues compactions until the future is dropped.
    pub async fn run_leases(self) {
        let mut role = self.replication().role();
        let mut ticks = tokio::time::interval(Duration::from_millis(LEASE_TICK_MS));
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let expire = async {
            loop {
                ticks.tick().await;
                self.tick_leases().await;
            }
        };
        // A tick may wait through several epochs, and the lessor must see each of them.
        let follow_role = async {
            while role.changed().await.is_ok() {
                self.sync_lessor_role();
            }
        };
        tokio::select! {
            () = expire => {}
            () = follow_role => {}
        }
    }
}
