//! What must hold, one property a file, in the words of the rules in `docs/architecture.md`. V5 (no
//! stale answer) is checked where answers arrive, by [`crate::history`].

pub mod acknowledged_is_durable;
pub mod adopted_epoch_is_kept;
pub mod committed_is_never_truncated;
pub mod complete_nodes_are_in_sync;
pub mod healed;
pub mod switchover_stops_primary_first;
pub mod rollback_is_detected;
pub mod recovery_uses_higher_epoch;
pub mod single_history;
pub mod views_are_safe;
pub mod writes_survive_outage;
