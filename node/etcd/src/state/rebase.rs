//! Makes a state that was restored from a backup the first state of a new cluster.

use std::sync::atomic::Ordering;

use standby_interface::{Jump, MachineError, Rebase};
use standby_store::engine::Batch;

use super::core::Sweep;
use super::{EtcdState, mirror, records, storage, undecodable};
use crate::pb::mirrorpb::Mirroring;

impl EtcdState {
    /// Makes the state follow another etcd from its rebase on. Any other rebase ends following,
    /// because a restored backup has no mirror.
    pub fn follow_after_rebase(&mut self, mirroring: Mirroring) {
        self.to_follow = Some(mirroring);
    }

    /// Durably moves the state to a new position and, with a jump, to a new revision.
    pub(super) fn rebase_stored(&mut self, rebase: Rebase) -> Result<(), MachineError> {
        let mut batch = Batch::default();
        let position = records::encode_position(rebase.position);
        batch.put(records::META_APPLIED, position);
        // The new cluster's epochs start over, so its first data loss must not look like an old one.
        batch.remove(records::META_HISTORY);
        mirror::store(self.to_follow.as_ref(), &mut batch);
        if let Some(jump) = rebase.jump {
            let revision = jumped(self.head.revision, jump).ok_or_else(|| {
                let reason = format!("a revision jump of {} overflows", jump.entries);
                undecodable(self.applied, reason)
            })?;
            for key in [records::META_REVISION, records::META_COMPACTED] {
                batch.put(key, records::encode_number(revision));
            }
            // The bump's record only keeps the hash equal to the source's. After a jump, the hashes
            // differ anyway.
            batch.remove(records::META_BUMP);
            (self.head.revision, self.head.compacted) = (revision, revision);
        }
        self.shared.engine.write(batch).map_err(storage)?;
        self.shared.engine.persist().map_err(storage)?;
        self.applied = rebase.position;
        self.shared.history.store(0, Ordering::Relaxed);
        let mut core = self.shared.core.write();
        if core.compacted != self.head.compacted {
            core.sweep = Some(Sweep {
                revision: self.head.compacted,
                after: None,
            });
        }
        (core.readable, core.compacted) = (self.head.revision, self.head.compacted);
        core.applied = self.applied;
        core.mirroring = self.to_follow.take();
        self.shared.publish_mirroring(&core);
        Ok(())
    }
}

/// The first revision that no client of the source can have seen. An entry adds at most one.
fn jumped(revision: i64, jump: Jump) -> Option<i64> {
    let highest = revision.max(i64::try_from(jump.highest_mark).ok()?);
    highest.checked_add_unsigned(jump.entries)?.checked_add(1)
}
