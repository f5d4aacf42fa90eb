//! Opens the state at a start, and decides first whether the start is refused.
//!
//! Opening discards what the state has written after its last checkpoint, because the log has that. If
//! the log does not continue the checkpoint, those leftovers are what a salvage needs. A standalone
//! node then exits before it opens anything. A node of a cluster keeps them, and applies nothing
//! until it has discarded its volume and restarted (V11).

use anyhow::{bail, ensure};
use standby_core::{Entry, NodeId, Position, View};
use standby_interface::{Interface, StateMachine as _};
use standby_store::log::Recovered;
use standby_store::volume::Volume;
use standby_zeo_store::Salvage as ZeoSalvage;

use super::committed::require_view;
use crate::advice::{LIVE_COPY_ADVICE, SALVAGE_ADVICE};
use crate::config::{Config, InterfaceName};
use crate::disk_watch::retry_while_disk_full;
use crate::state::closed::{Checkpoint, read_log};
use crate::state::older_log::is_log_older;
use crate::state::{self, EngineFlags, Leftovers, recovery};

/// What a start knows before it has changed the log or the state.
pub(super) struct Opening<'a> {
    pub config: &'a Config,
    pub volume: &'a Volume,
    pub node: &'a NodeId,
    pub view: Option<&'a View>,
    pub log: &'a Recovered,
}

impl Opening<'_> {
    pub fn open_state<I: Interface>(
        &self,
        options: &I::Options,
        flags: &EngineFlags,
    ) -> anyhow::Result<(I, I::Machine)> {
        let Self {
            config,
            volume,
            log,
            ..
        } = *self;
        let replays = |applied| recovery::continues(log, applied);
        // A log with the first entry may get to replace the state. Only the latest checkpoint shows whether
        // that log is an older copy, and a damaged journal may end before it.
        let suffices = |applied| log.base != Position::START && replays(applied);
        let checkpoint = Checkpoint::read(&volume.engine_dir(), config.interface, &suffices);
        let stored = checkpoint.as_ref().map(|found| found.applied.index);
        let has_other_copy = config.never_promote || recovery::has_peer(self.view, self.node);
        let can_rebuild =
            has_other_copy || (log.damaged.is_none() && recovery::covers(log, stored));
        let check_rebuild = || {
            let blob_dir = config.zeo.blob_dir.as_deref();
            ensure!(
                has_other_copy
                    || !is_log_older(volume, config.interface, blob_dir, config.memory_limit)?,
                "the state has later writes than the log; {SALVAGE_ADVICE}. {LIVE_COPY_ADVICE}"
            );
            Ok(())
        };
        let mut leftovers = Leftovers::Keep;
        if let Some(checkpoint) = checkpoint {
            leftovers = self.admit(checkpoint.applied)?;
            if leftovers == Leftovers::Discard && !can_rebuild {
                self.require_stages(checkpoint)?;
            }
        } else if log.damaged.is_some() {
            // Such a log continues no state.
            self.admit(log.last)?;
        }
        let open = |leftovers| {
            state::open::<I>(
                volume,
                options,
                can_rebuild,
                &replays,
                &check_rebuild,
                flags,
                leftovers,
            )
        };
        let (interface, state) = open(leftovers)?;
        if self.admit(state.applied())? == Leftovers::Discard && leftovers == Leftovers::Keep {
            // Only opening the state has shown that the log continues it.
            drop((interface, state));
            return open(Leftovers::Discard);
        }
        Ok((interface, state))
    }

    /// Fails if the node cannot start with a state at `applied`, and otherwise says how to open that.
    fn admit(&self, applied: Position) -> anyhow::Result<Leftovers> {
        let refusal = recovery::refusal(self.log, self.view, applied);
        if let Some(refusal) = refusal.as_ref().filter(|_| self.config.standalone) {
            // No other node will ever resync this one, so its clients would wait without end.
            bail!("{refusal}; {SALVAGE_ADVICE}. {LIVE_COPY_ADVICE}");
        }
        if !self.config.never_promote {
            let is_reset = refusal.is_none() && !recovery::continues(self.log, applied);
            let last = if is_reset { applied } else { self.log.last };
            require_view(self.volume, self.view, last)?;
        }
        Ok(refusal.map_or(Leftovers::Discard, |_| Leftovers::Keep))
    }

    /// A replay would fail at a damaged stage, or turn it into a blob that no salvage can rewrite.
    fn require_stages(&self, checkpoint: Checkpoint) -> anyhow::Result<()> {
        let (InterfaceName::Zeo, Some(checkpoint)) = (self.config.interface, checkpoint.value)
        else {
            return Ok(());
        };
        let dir = self.volume.engine_dir();
        let blob_dir = self.config.zeo.blob_dir.as_deref();
        let log = |after, visit: &mut dyn FnMut(Entry)| read_log(self.volume, after, visit);
        let needs_salvage = retry_while_disk_full("opening the state", || {
            ZeoSalvage::is_needed_for_stages(
                &dir,
                blob_dir,
                checkpoint.clone(),
                self.log.base,
                &log,
            )
        })?;
        ensure!(
            !needs_salvage,
            "a stage file is damaged or missing; {SALVAGE_ADVICE}. {LIVE_COPY_ADVICE}"
        );
        Ok(())
    }
}
