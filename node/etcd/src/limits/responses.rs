//! Responses on their way to clients.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The budget for responses and queued watch events, without a memory limit.
pub const BUDGET_DEFAULT_BYTES: u64 = 256 << 20;
/// With a memory limit, the budget is the memory of the largest response divided by this.
pub const BUDGET_DIVISOR: u64 = 4;
/// The bounds of the budget for responses. Half of the smallest budget holds an event of the
/// default maximum size.
pub const BUDGET_BYTES: RangeInclusive<u64> = 16 << 20..=1 << 30;
/// A response's reservation grows in steps of this size.
pub const RESERVATION_STEP_BYTES: u64 = 8 << 10;
/// A response up to this size may use the part of the budget that large ones must leave.
pub const SMALL_RESPONSE_BYTES: u64 = 64 << 10;
/// A read up to this size never waits for a turn, however small the frames are.
pub const INLINE_READ_BYTES_MIN: usize = 8 << 10;
/// A read that visits this many keys must wait for a turn.
pub const INLINE_READ_KEYS: usize = 2_048;
/// Maximum number of concurrent range reads outside a turn. Each takes a thread.
pub const INLINE_READS_MAX: usize = 16;
/// A transaction that returns more than this many single keys is treated like a range.
pub const POINT_READS_MAX: usize = 2;
/// How long a request waits for its turn.
pub const TURN_WAIT_MS: u64 = 120_000;
/// The sizes of a response's frames. The first applies while unwritten frames take less than half
/// of their share, the second until they fill it, and the third after that.
pub const FRAME_BYTES: [usize; 3] = [64 << 10, 8 << 10, 1 << 10];
/// A chunk of a body is sent as one frame if it exceeds the frame size by at most this much.
pub const FRAME_SLACK_BYTES: usize = 256;
/// Maximum number of a call's frames that the connection has taken but not written.
pub const FRAMES_IN_FLIGHT: usize = 2;
/// The largest HTTP/2 frame that gRPC clients take.
pub const FULL_FRAME_BYTES: usize = 16 << 10;
/// Full frames are joined into writes of this size, which is all that a call may have in flight.
pub const COALESCED_WRITE_BYTES: usize = FRAMES_IN_FLIGHT * FRAME_BYTES[0];
/// The share of unwritten frames, without a memory limit.
pub const FRAMES_DEFAULT_BYTES: u64 = 64 << 20;
/// At least this much of a reloaded response is kept.
pub const RELOAD_WINDOW_BYTES: usize = 256 << 10;
/// A stream's waiting requests are decoded in chunks of this size.
pub const BACKLOG_CHUNK_BYTES: usize = 4 << 10;

// Listings: large ranges that are encoded as their clients read them.

/// A listing is encoded in windows of this size, each of which ends with a whole record.
pub const LISTING_WINDOW_BYTES: usize = 512 << 10;
/// The maximum number of keys that a listing copies while it holds the index's lock.
pub const LISTING_BATCH_KEYS: usize = 256;
/// The maximum total size of the keys that a listing copies while it holds the index's lock.
pub const LISTING_BATCH_BYTES: usize = 64 << 10;
/// The maximum number of batches of keys that a listing reads in one turn.
pub const LISTING_BATCHES_PER_TURN: usize = 16;
/// The size of the largest listing. gRPC's clients and etcd's server allow no larger message.
pub const LISTING_BYTES_MAX: usize = i32::MAX as usize;
/// A listing whose client has taken no window for this long no longer delays a compaction's sweep.
pub const LISTING_STALL: Duration = Duration::from_mins(1);
/// How long listings may delay one sweep.
pub const SWEEP_DELAY_MAX: Duration = Duration::from_mins(10);

/// A call that needs more turns than this is a long read.
pub const SHORT_READ_TURNS: u32 = 4;
