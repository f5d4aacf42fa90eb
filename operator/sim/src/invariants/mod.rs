//! The properties that the simulation checks. V1 to V14 are the rules in `docs/dev/protocol.md`.
//! Client responses (V5) are checked by each [`crate::workload`].

pub mod acknowledged_is_durable;
pub mod adopted_epoch_is_kept;
pub mod applied_at_most_once;
pub mod committed_is_never_truncated;
pub mod complete_nodes_are_in_sync;
pub mod healed;
pub mod never_promoted;
pub mod partitioned_group_serves;
pub mod recovery_uses_higher_epoch;
pub mod rollback_is_detected;
pub mod single_history;
pub mod switchover_stops_primary_first;
pub mod views_are_safe;
pub mod writes_survive_outage;

pub use crate::failure::Invariant;
