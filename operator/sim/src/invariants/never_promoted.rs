//! V12: a node that never takes over holds only committed entries, and only views whose epoch has
//! one. It is never waited for, complete or primary, and its reads never go back.

use standby_core::feed::{FailureKind, Reply};
use standby_core::replica::Output;
use standby_core::{NodeId, Position};

use super::Invariant;
use crate::workload::Workload;
use crate::world::{ProcRef, World};

/// Checked before a node executes an output of its replication core.
pub fn check(world: &World<impl Workload>, proc: ProcRef, output: &Output) {
    let Some(process) = world.proc(proc).filter(|process| process.never_promoted) else {
        return;
    };
    let (invariant, problem) = match output {
        Output::Append(entries) => {
            let mut positions = entries.iter().map(|entry| entry.position);
            return positions
                .try_for_each(|at| committed(world, at))
                .unwrap_or_else(|problem| {
                    let text = format!("{} appends {problem}", process.node);
                    world.violated(Invariant::GroupsHoldOnlyCommitted, text)
                });
        }
        Output::StoreView(view) if !world.history.had_commit_in(view.epoch) => (
            Invariant::GroupsHoldOnlyCommitted,
            format!("stores {view}, whose epoch has no committed entry"),
        ),
        Output::Truncate(index) => (
            Invariant::GroupReadsNeverGoBack,
            format!("truncates its log after {index}"),
        ),
        Output::Discard if world.volumes[process.volume].is_intact() => (
            Invariant::IntactVolumeIsKept,
            "discards an intact volume".into(),
        ),
        Output::Follow(Some(_)) | Output::Send(..) | Output::Role(_) => (
            Invariant::GroupsAreNeverReliedOn,
            format!("acts as a candidate: {output:?}"),
        ),
        _ => return,
    };
    world.violated(invariant, format!("{} {problem}", process.node));
}

fn committed(world: &World<impl Workload>, position: Position) -> Result<(), String> {
    let history = &world.history;
    if history.epoch_at(position.index) == Some(position.epoch) || history.is_lost(position) {
        return Ok(());
    }
    Err(format!("{position}, which is not committed"))
}

/// Checked before a node replaces its state with a snapshot.
pub fn restores(world: &World<impl Workload>, proc: ProcRef, position: Position) {
    let Some(process) = world.proc(proc).filter(|process| process.never_promoted) else {
        return;
    };
    if let Err(problem) = committed(world, position) {
        let text = format!("{} restores a snapshot at {problem}", process.node);
        world.violated(Invariant::GroupsHoldOnlyCommitted, text);
    }
    if world.holds_lost_writes(proc) && !world.history.is_lost(position) {
        let text = format!("{} overwrites writes that only its group has", process.node);
        world.violated(Invariant::IntactVolumeIsKept, text);
    }
}

/// Checked when a node has started, and whenever it has applied entries.
pub fn serves(world: &mut World<impl Workload>, proc: ProcRef) {
    let Some(process) = world.proc(proc).filter(|process| process.never_promoted) else {
        return;
    };
    let at = process.volume;
    let applied = process.applied().index;
    let served = world.volumes[at].served;
    if applied < served && world.volumes[at].is_intact() {
        let text = format!(
            "{} is at entry {applied} after serving {served}",
            process.node
        );
        world.violated(Invariant::GroupReadsNeverGoBack, text);
    }
    // The simulated state changes before a snapshot is durable, and the commit index afterwards.
    world.volumes[at].served = served.max(applied.min(process.replica.commit()));
}

/// Checked when a source replies. Histories diverge only by a forced promotion.
pub fn replied(world: &World<impl Workload>, source: ProcRef, reply: &Reply) {
    if let Reply::Refused(failure) = reply
        && failure.kind == FailureKind::Diverged
        && world.api.losses.is_empty()
    {
        let text = format!("run {} calls a subscriber diverged: {failure}", source.run);
        world.violated(Invariant::SingleHistory, text);
    }
}

/// Checked for the complete set of each view, and for the pending standbys of each push.
pub fn relied_on<'a>(world: &World<impl Workload>, nodes: impl IntoIterator<Item = &'a NodeId>) {
    let mut nodes = nodes.into_iter();
    if let Some(node) = nodes.find(|node| world.profile.is_never_promoted(&node.name)) {
        let text = format!("{node} is to be waited for, complete or primary");
        world.violated(Invariant::GroupsAreNeverReliedOn, text);
    }
}
