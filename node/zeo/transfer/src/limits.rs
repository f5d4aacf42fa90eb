//! Timeouts, windows and buffer sizes.

use std::time::Duration;

/// The default time for which a client waits while the server neither reads nor writes.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// The most unread invalidations that a client keeps. Older ones are dropped and counted.
pub const INVALIDATIONS_MAX: usize = 100_000;

/// The room for one read from the socket.
pub(crate) const READ_BYTES: usize = 64 << 10;

/// Buffered calls are sent once they reach this size.
pub(crate) const WRITE_BYTES: usize = 256 << 10;

/// The size of an uploaded blob chunk.
pub(crate) const BLOB_CHUNK_BYTES: usize = 128 << 10;

/// How long an import or export waits for a silent server. A huge transaction is slow to commit.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_mins(5);

/// The most imported transactions that await their replies.
pub(crate) const IMPORT_WINDOW: usize = 1024;

/// How long a target's last transaction must stay the same before an import resumes after it.
pub(crate) const SETTLE_INTERVAL: Duration = Duration::from_millis(250);

/// The most such intervals. A target that keeps changing has another writer.
pub(crate) const SETTLE_POLLS_MAX: u32 = 20;

/// How many levels below a wrong blob directory an import looks for the right one.
pub(crate) const BLOB_SEARCH_DEPTH: usize = 3;

/// The most entries that this search reads on each level.
pub(crate) const BLOB_SEARCH_ENTRIES_MAX: usize = 1_000;

/// The transactions that an export reads at once, each with an open iterator on the server.
pub(crate) const EXPORT_TRANSACTIONS: usize = 128;

/// The most records, or batches of them, that an export requests in one round trip.
pub(crate) const EXPORT_RECORDS: usize = 512;

/// The record bytes that an export asks for in one round trip. A node exceeds them by at most two records.
pub const EXPORT_BYTES: usize = 16 << 20;

/// The most blobs that an export downloads in one round trip, each into an open file.
pub(crate) const EXPORT_BLOBS: usize = 128;

/// The record bytes that an export holds back while it looks for more blobs to download together.
pub(crate) const EXPORT_WINDOW_BYTES: usize = 4 << 20;

/// The most damaged parts that an export lists. It counts all of them.
pub(crate) const EXPORT_SKIPPED_LISTED_MAX: usize = 10_000;

/// The time before the first progress line, and between the others.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The most objects or blobs that a check requests in one round trip.
pub(crate) const CHECK_REQUESTS: usize = 512;

/// The most problems that a check lists. It counts all of them.
pub const CHECK_PROBLEMS_MAX: usize = 100;

/// How long a check waits for a silent server, which may be reading a huge blob.
pub(crate) const CHECK_TIMEOUT: Duration = Duration::from_hours(1);

/// How long a pack may take. The server is silent meanwhile.
pub(crate) const PACK_TIMEOUT: Duration = Duration::from_hours(24);

/// How often an import that follows its file looks for new transactions.
pub(crate) const FOLLOW_POLL: Duration = Duration::from_millis(100);

/// How long the end of an import waits for an old server that is stopping. After a refusal, the next
/// run compares the whole database while the site is down.
pub(crate) const SERVER_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// An import has caught up once a round of new transactions takes no longer than this.
pub(crate) const CAUGHT_UP: Duration = Duration::from_secs(1);

/// A round of up to this size waits only for [`TIMEOUT`], so that a dead host is noticed soon.
pub(crate) const SMALL_ROUND_BYTES: u64 = 16 << 20;

/// How long an import that follows its file tries to reach a primary after it lost one.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_mins(10);

/// The pause before each attempt to reconnect.
pub(crate) const RECONNECT_INTERVAL: Duration = Duration::from_millis(500);

/// The most connections that an import may lose without catching up in between.
pub(crate) const RECONNECTS_MAX: u32 = 20;
