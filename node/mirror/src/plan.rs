//! Chooses the mirror's next step from the operator's goal and the cluster's record, without I/O.
//!
//! The plugin's automatic abort sends `CANCEL`, which leaves `FROZEN` only once the source answers.
//! An explicit abort is committed at once, because the user may then disarm the alarm unseen.

use standby_control::v1::{MirrorConfig, MirrorGoal};
use standby_etcd::pb::mirrorpb::{Mirroring, Stage, Transition};

pub(crate) const MUST_BE_STOPPED: &str = "while it is frozen, etcd 3.4 or 3.5 lets any client change \
    its users and roles, so it must be stopped before the last step";
const MISLEADS_CLIENTS: &str = "a frozen etcd serves stale reads and renews leases, so two clients \
    could hold one lock; --leave-etcd-running accepts that";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Follow,
    /// Runs the checks of a dry run.
    Check,
    /// Runs the checks, and logs that the source may be frozen (M2).
    Begin,
    /// Logs that the request has failed, so that no later process tries it again.
    Reject,
    /// Reports why the request has ended, and follows.
    Recall,
    /// Freezes the source, and copies the rest.
    Freeze,
    /// Checks that the source stays frozen.
    Hold,
    Finish,
    /// Aborts the cutover, but only if the frozen source answers. Without the source, an abort
    /// could not complete, and the cutover could no longer finish without loss either.
    Cancel,
    /// Opens the cluster without the source (M5).
    Force,
    /// Logs that the cutover can no longer finish (M4).
    Abort,
    Thaw,
}

pub(crate) fn wants_cutover(config: &MirrorConfig) -> bool {
    matches!(config.goal(), MirrorGoal::Freeze | MirrorGoal::Finish)
}

/// `has_failed` and `is_answered` are what this process knows about the configured request.
pub(crate) fn next_step(
    config: &MirrorConfig,
    last: &Transition,
    has_failed: bool,
    is_answered: bool,
) -> Step {
    let is_wanted = wants_cutover(config);
    let is_recorded = is_wanted && last.request == config.request;
    match (last.stage(), config.goal()) {
        (_, MirrorGoal::Force) => Step::Force,
        (Stage::Thawing, _) => Step::Thaw,
        (Stage::Frozen, MirrorGoal::Cancel) => Step::Cancel,
        (Stage::Freezing | Stage::Frozen, _) if !is_recorded || has_failed => Step::Abort,
        (Stage::Freezing, _) => Step::Freeze,
        (Stage::Frozen, MirrorGoal::Finish) => Step::Finish,
        (Stage::Frozen, _) => Step::Hold,
        _ if is_recorded => Step::Recall,
        _ if is_wanted && has_failed => Step::Reject,
        _ if is_answered => Step::Follow,
        _ if is_wanted => Step::Begin,
        (_, MirrorGoal::Check) => Step::Check,
        _ => Step::Follow,
    }
}

/// Why the goal cannot be reached while the source answers, if it cannot (M3).
pub(crate) fn why_stop_source(
    config: &MirrorConfig,
    loses_access_control: bool,
) -> Option<&'static str> {
    match config.goal() {
        MirrorGoal::Finish if loses_access_control => Some(MUST_BE_STOPPED),
        MirrorGoal::Finish if !config.leave_source_running => Some(MISLEADS_CLIENTS),
        _ => None,
    }
}

/// Whether an alarm belongs to a cutover of this cluster that can no longer finish (M4). That stays
/// true however old `record` is.
pub(crate) fn is_abandoned(record: &Mirroring, alarm_id: u64) -> bool {
    let has_ended = matches!(record.stage(), Stage::Following | Stage::Thawing);
    has_ended && alarm_id >> 32 == record.alarm_id >> 32 && alarm_id <= record.alarm_id
}

/// Says what a forced cutover may lose, if the source was last seen at the revision `seen`.
pub(crate) fn describe_loss(copied: i64, seen: i64) -> String {
    let later = if seen > copied {
        format!("those up to {seen}, which the source had reached, and any later ones are lost")
    } else {
        "any later ones are lost".to_owned()
    };
    format!(
        "the cutover was forced, and the cluster takes writes. It has the source's writes up to \
         revision {copied}; {later}. Changes to users and roles since the first copy are lost, and \
         newer leases may be missing or have a TTL of an hour. The revision has jumped, so watchers \
         list again. Keep the source stopped: it may accept writes"
    )
}

#[cfg(test)]
mod tests;
