//! The names of the files that several parts of a volume need to know.

pub(super) const LOCK_FILE: &str = "lock";
/// The file that every volume has.
pub const IDENTITY_FILE: &str = "identity";
pub(super) const STATE_FILE: &str = "state";
