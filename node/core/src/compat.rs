//! What this build sends only because 0.9.0 checks it. Nothing here is read back.
//!
//! A build runs beside the last release and no older one, so the first release after 0.10.0 can drop
//! these, along with their fields. The exception is [`ROLE_STREAM_HEADER`].

/// The `features` of every report and handshake. Without them, 0.9.0 gives a ZEO node no role, creates
/// no replica group, resumes no resync and refuses a forced cutover.
pub const FEATURES: [&str; 11] = [
    "levels",
    "resumable-snapshot",
    "zeo",
    "feed",
    "archive",
    "forward",
    "scrub",
    "losses",
    "mirror",
    "fallback",
    "forced-cutover",
];

/// `forwarding` in a `Welcome`. Without it, a follower of 0.9.0 forwards no requests.
pub const FORWARDING: bool = true;

/// `wants_cursor` in a `SnapshotFollows`. Without it, a follower of 0.9.0 never sends the cursor that
/// the primary waits for.
pub const WANTS_CURSOR: bool = true;

/// The calls that ZEO's `get_info` names as supported. The plugin of 0.9.0 refuses `top` and `rewind`
/// without them.
pub const ZEO_CALLS: [&str; 2] = ["top", "history_status"];

/// A header of a node's `/readyz`. Without it, a relay of 0.9.0 opens no role stream. An upgrade does
/// not update sidecars, so the header can go only a release after the changelog has announced that.
pub const ROLE_STREAM_HEADER: (&str, &str) = ("standby-role-stream", "1");
