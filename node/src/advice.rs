//! The advice in the errors about a damaged volume. The node gives it when it cannot start or must
//! exit, and `repair` when it cannot salvage the volume.

/// What to do about a volume that `repair` can salvage.
pub(crate) const SALVAGE_ADVICE: &str = "keep this volume unless another node is in sync; \
    `standby-node repair` salvages it (see \"The only copy is damaged\" in docs/troubleshooting.md)";

/// The cause for which a volume needs more than a new log or new metadata files.
pub(crate) const STATE_LOST: &str = "the state is damaged or lost, and the log cannot recreate it";

/// What to do about a volume that `repair` cannot salvage.
pub(crate) const STATE_LOST_ADVICE: &str = "keep this volume until another node, a backup or a \
    volume snapshot has replaced it (see \"The only copy is damaged\" in docs/troubleshooting.md)";
