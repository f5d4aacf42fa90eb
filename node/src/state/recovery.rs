//! Startup recovery: reconciles the log with the state, and decides whether the node may lead. A
//! volume that cannot be continued is never fixed by guessing; it is resynced from the primary.

use anyhow::Context as _;
use standby_core::replica::RefusalReason;
use standby_core::{Epoch, Index, LogOutline, NodeId, Position, View};
use standby_store::log::{LogError, LogWriter, Recovered};
use standby_store::volume::{Committed, Restore, Volume};

use crate::config::STANDALONE_CLUSTER;
use crate::replication::Capabilities;

/// The result of recovery, for starting the replica.
#[derive(Debug)]
pub struct Reconciled {
    /// The log's outline.
    pub outline: LogOutline,
    /// Why the node must not lead.
    pub refusal: Option<RefusalReason>,
}

/// Whether the log has every entry of a state whose last readable checkpoint is at `stored`.
pub fn covers(log: &Recovered, stored: Option<Index>) -> bool {
    log.base == Position::START && stored <= Some(log.last.index)
}

/// Whether another node is complete. After a salvage, the view still lists this node under its former
/// volume ID.
pub fn has_peer(view: Option<&View>, own: &NodeId) -> bool {
    let is_another = |node: &NodeId| node.volume != own.volume && node.name != own.name;
    view.is_some_and(|view| !is_standalone(view) && view.complete.iter().any(is_another))
}

fn is_standalone(view: &View) -> bool {
    view.cluster_id.0 == STANDALONE_CLUSTER
}

/// Returns the volume's format level, or fails if this build cannot read the volume. Must precede
/// opening the log and the state.
pub fn load_level(volume: &Volume, supported: &Capabilities) -> anyhow::Result<u32> {
    let level = match volume.load_restore()? {
        None => volume.load_level()?,
        Some(Restore::Finished { level, .. }) => volume.load_level()?.max(level),
        Some(Restore::Unfinished) => {
            anyhow::bail!("--data-dir holds an unfinished restore; run that restore again")
        }
    };
    let checked = supported.check_level(level);
    checked.context("the volume was written by a newer version, and is left untouched")?;
    Ok(level)
}

/// How much of a log that ends at `last` the feed file records as committed.
pub fn committed_through(marked: Option<Committed>, last: Position) -> Position {
    match marked {
        Some(Committed::All) => last,
        Some(Committed::Through(position)) => position,
        None => Position::START,
    }
}

/// Whether the log has entries newer than the stored view. A node stores a view before it accepts
/// entries of that epoch (V2), so the latest view must have been lost. Entries from the feed may
/// arrive before their view, so they do not count.
pub fn has_lost_view(view: Option<&View>, last: Position, marked: Option<Committed>) -> bool {
    committed_through(marked, last) != last && last.epoch > view.map_or(Epoch(0), |view| view.epoch)
}

fn outline(recovered: &Recovered) -> LogOutline {
    LogOutline {
        base: recovered.base,
        epochs: recovered.epochs.clone(),
        last: recovered.last,
    }
}

/// Whether the log is intact and continues a state that is applied up to `applied`.
pub fn continues(recovered: &Recovered, applied: Position) -> bool {
    recovered.damaged.is_none()
        && applied.index >= recovered.base.index
        && outline(recovered).epoch_at(applied.index) == Some(applied.epoch)
}

/// Why a node with the stored `view` cannot continue from this log and a state at `applied`.
pub fn refusal(
    recovered: &Recovered,
    view: Option<&View>,
    applied: Position,
) -> Option<RefusalReason> {
    if let Some(damage) = &recovered.damaged {
        let what = damage.to_string();
        return Some(RefusalReason::DamagedLog { what });
    }
    if applied.index < recovered.base.index {
        // The state was lost, and the log alone cannot rebuild it.
        let base = recovered.base;
        return Some(RefusalReason::LostState { applied, base });
    }
    // Only a snapshot takes a state beyond its log, and a standalone node receives none.
    if view.is_some_and(is_standalone) && applied.index > recovered.last.index {
        let last = recovered.last;
        let what = format!("it ends at {last}, but the state is applied up to {applied}");
        return Some(RefusalReason::DamagedLog { what });
    }
    None
}

/// Reconciles the log with a state that is applied up to `applied`.
pub fn reconcile(
    log: &mut LogWriter,
    recovered: &Recovered,
    applied: Position,
) -> Result<Reconciled, LogError> {
    // A standalone node that is refused has exited before it opened its log.
    let refusal = refusal(recovered, None, applied);
    if refusal.is_some() || continues(recovered, applied) {
        let outline = outline(recovered);
        return Ok(Reconciled { outline, refusal });
    }
    // A snapshot was installed, but the process exited before it reset the log.
    log.reset(applied)?;
    let outline = LogOutline {
        base: applied,
        epochs: Vec::new(),
        last: applied,
    };
    Ok(Reconciled {
        outline,
        refusal: None,
    })
}

#[cfg(test)]
mod tests;
