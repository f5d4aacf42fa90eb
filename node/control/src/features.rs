//! The names of optional features, which a node lists in its reports and peer handshakes. A message
//! that needs a feature goes only to a node that names it.

/// The node stores format levels, and reports refused commands.
pub const LEVELS: &str = "levels";
/// The node exchanges a cursor before a snapshot, so that an interrupted resync can resume.
pub const RESUMABLE_SNAPSHOT: &str = "resumable-snapshot";
/// The node can serve ZEO.
pub const ZEO: &str = "zeo";
/// The node serves the feed, takes `PushView.feed`, and knows `--never-promote` and `--site-dir`.
pub const FEED: &str = "feed";
/// The node serves base backups on the feed, and reports `wants_level`.
pub const ARCHIVE: &str = "archive";
/// The node takes forwarded requests as primary, and reports `forwards`.
pub const FORWARD: &str = "forward";
/// The node takes `PushView.scrub`, and reports `scrub`.
pub const SCRUB: &str = "scrub";
/// The node admits a mirror on its control port, and reports `mirroring`.
pub const MIRROR: &str = "mirror";
/// On its client port, a follower forwards the requests of clients that bypass their relay.
pub const FALLBACK: &str = "fallback";
/// The node accepts a snapshot that names parts which its source has lost.
pub const LOSSES: &str = "losses";
/// The mirror takes the goals `CANCEL` and `FORCE`.
pub const FORCED_CUTOVER: &str = "forced-cutover";
