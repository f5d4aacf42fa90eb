//! Bounds on the memory and the duration of a diagnosis.

use std::time::Duration;

/// Longer keys and other names are truncated.
pub const NAME_BYTES_MAX: usize = 256;
/// The most groups that a scan keeps.
pub const USAGE_GROUPS_MAX: usize = 10_000;
/// The most groups in each table of `top`.
pub const TOP_GROUPS_MAX: usize = 2 * ROWS_MAX;
/// The most rows in each table of a report.
pub const ROWS_MAX: usize = 1_000;
/// The default number of rows.
pub const ROWS_DEFAULT: usize = 20;
/// The default number of key segments that name a group.
pub const DEPTH_DEFAULT: usize = 2;
/// The most key segments that may name a group.
pub const DEPTH_MAX: usize = 64;
/// The most concurrent runs of `top` on a node.
pub const TOP_RUNS_MAX: usize = 4;
/// The default duration of `top`.
pub const TOP_DEFAULT: Duration = Duration::from_secs(10);
/// The longest duration of `top`.
pub const TOP_MAX: Duration = Duration::from_mins(10);
/// Interval between a node's progress messages.
pub const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);
/// How long a client waits for the next message.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest message that a client accepts.
pub const MESSAGE_BYTES_MAX: usize = 16 << 20;
