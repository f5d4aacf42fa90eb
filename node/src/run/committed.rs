//! Starts the replica as a candidate or as a node that is never promoted, with what the volume knows
//! to be committed (V12). A volume changes between the two without a resync.

use standby_core::replica::{Replica, Start};
use standby_core::{Epoch, Micros, Position};
use standby_store::volume::{Committed, Volume};

use crate::disk_watch::retry_while_disk_full;

/// Refuses a volume whose log has entries newer than its stored view. A node stores a view before
/// it accepts entries of that epoch (V2), so the latest view must have been lost.
fn check_stored(start: &Start) -> anyhow::Result<()> {
    let known = start.view.as_ref().map_or(Epoch(0), |view| view.epoch);
    let held = start.log.last.epoch;
    anyhow::ensure!(
        held <= known,
        "--data-dir: the log has entries of epoch {held}, but the stored view is of epoch \
         {known}: the latest stored view was lost, so this node could accept writes from a \
         replaced primary; delete the node's PVC, not its pod (kubectl delete pvc NAME \
         --wait=false), and the operator resyncs it once the other nodes are in sync"
    );
    Ok(())
}

pub(super) fn start_replica(
    volume: &mut Volume,
    start: Start,
    never_promoted: bool,
    now: Micros,
) -> anyhow::Result<Replica> {
    let last = start.log.last;
    let marked = volume.load_feed()?.committed;
    let committed = match marked {
        Some(Committed::All) => last,
        Some(Committed::Through(position)) => position,
        None => Position::START,
    };
    // Entries from the feed may precede their view, and came with no promise to a primary.
    if committed != last && !never_promoted {
        check_stored(&start)?;
    }
    if marked == Some(Committed::All) && !never_promoted {
        // From here on, the log may get uncommitted entries.
        retry_while_disk_full("recording the committed position", || {
            volume.update_feed(|feed| feed.committed = Some(Committed::Through(last)))
        })?;
    }
    let mut replica = if never_promoted {
        Replica::never_promoted(start, now)
    } else {
        Replica::new(start, now)
    };
    replica.recall_committed(committed);
    Ok(replica)
}
