//! The feed's timeouts and bounds. They suit links with a round trip of up to about a second.

use crate::ids::Micros;

/// Interval between a subscriber's pings, each of which the source answers with a heartbeat.
pub const PING_EVERY: Micros = Micros::from_millis(200);
/// A subscriber leaves a source that has been silent this long.
pub const SILENT_AFTER: Micros = Micros::from_millis(10_000);
/// Timeout for connecting to a member of the same group, including TLS.
pub const DIAL_MEMBER_TIMEOUT: Micros = Micros::from_millis(2_000);
/// Timeout for connecting to any other source, including DNS and TLS.
pub const DIAL_TIMEOUT: Micros = Micros::from_millis(5_000);
/// Initial pause after every source has failed.
pub const REDIAL_MIN: Micros = Micros::from_millis(50);
/// Maximum pause after every source has failed.
pub const REDIAL_MAX: Micros = Micros::from_millis(1_000);
/// A stream that lasted this long counts as having worked.
pub const STABLE_AFTER: Micros = Micros::from_millis(1_000);
/// A node is detached once no serving primary has been reachable through its sources for this long.
pub const DETACHED_AFTER: Micros = Micros::from_millis(10_000);
/// A source counts as attached if it had contact with a serving primary within this time.
pub const ATTACHED_WITHIN: Micros = Micros::from_millis(3_000);
/// Pause between rounds of probes for a better source.
pub const PROBE_EVERY: Micros = Micros::from_millis(2_000);
/// A detached source is left only after another one has been reachable this long. When a partition
/// heals, the detached source reconnects sooner, so the backlog crosses the link once.
pub const FALLBACK_AFTER: Micros = Micros::from_millis(7_000);
/// How long an empty node tries only the members of its group, which may still be starting.
pub const MEMBERS_ONLY_FOR: Micros = Micros::from_millis(30_000);
/// How long a source waits to catch up with a subscriber that is ahead. Two members that pull
/// separately are rarely at the same entry.
pub const CATCH_UP_WITHIN: Micros = Micros::from_millis(2_000);
/// Maximum number of heartbeats remembered until their commit index is reached.
pub const HEARTBEATS_PENDING_MAX: usize = 256;
