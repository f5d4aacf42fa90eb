//! What the administrator can do when the operator cannot proceed, with the cost and the command
//! for each option. This is advice only; no decision depends on it.

mod blocked_scale_down;
mod failover;
mod option;
mod recovery;
mod start;

use standby_api::names;
use standby_api::reasons::Phase;

pub use self::option::{ManualAction, ManualOption};
use crate::assess::Situation;
use crate::health::connectivity::follower_reaching_primary;
use crate::rules::Context;

/// The options available now. Empty unless manual intervention is needed.
pub(super) fn manual_options(ctx: Context<'_>, situation: &Situation) -> Vec<ManualOption> {
    let observation = ctx.observation;
    let mut options = blocked_scale_down::capacity_options(ctx, situation);
    options.extend(failover::diverged_replica_options(observation, situation));
    match (situation.phase, observation.view()) {
        (Phase::Surveying | Phase::StartBlocked, _) => {
            options = start::start_options(ctx, &situation.start);
        }
        (Phase::RecoveryBlocked, _) => {
            options.extend(recovery::recovery_options(observation, situation));
        }
        (
            Phase::AwaitingManualFailover | Phase::FailoverBlocked | Phase::PrimaryFenced,
            Some(view),
        ) => {
            options.extend(failover::lossless_options(ctx, situation, view));
            options.extend(failover::data_loss_options(ctx, view));
        }
        // Only the primary is in sync, and the operator has lost it.
        (Phase::Suspected, Some(view)) if view.alone => {
            options.extend(failover::lossless_options(ctx, situation, view));
            if follower_reaching_primary(observation, view).is_none() {
                options.extend(failover::data_loss_options(ctx, view));
            }
        }
        (Phase::Suspected, Some(view)) => {
            options.extend(failover::unknown_primary_options(observation, view));
        }
        (_, view) => {
            if let Some(view) = view.filter(|_| situation.standby_missing) {
                options.extend(failover::refused_primary_options(
                    observation,
                    situation,
                    view,
                ));
            }
        }
    }
    options.truncate(names::OPTIONS_MAX);
    options
}
