//! Limits on what the decoders accept.

/// The largest message. An object record travels in one message; blobs are sent in chunks.
pub const MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The largest first message of a connection. Valid ones have at most five bytes.
pub const HANDSHAKE_BYTES_MAX: usize = 64;

/// The deepest nesting of containers. Values are cloned, encoded and dropped recursively.
pub const DEPTH_MAX: usize = 100;

/// The deepest nesting in a transaction extension, which must fit into the replies that carry it.
pub const EXTENSION_DEPTH_MAX: usize = DEPTH_MAX - 4;

/// The most values in a request or a transaction extension.
pub const ELEMENTS_MAX: usize = 1 << 18;

/// The most values in a message from a server. An invalidation lists every changed object.
pub const SERVER_ELEMENTS_MAX: usize = 1 << 25;

/// How many bytes the memo references of one pickle may copy, in addition to its own size.
pub const MEMO_COPY_BYTES_MAX: usize = 1 << 20;

/// The largest pickled transaction extension. `Data.fs` stores its length in 16 bits.
pub const EXTENSION_BYTES_MAX: usize = u16::MAX as usize;

/// The largest size to which a compressed record is inflated.
pub const INFLATED_BYTES_MAX: usize = 256 << 20;

/// How much of a compressed record is inflated at a time to find its references.
pub(crate) const INFLATE_STEP_BYTES: usize = 64 << 10;

/// How much of a record is read to find its class.
pub(crate) const CLASS_BYTES_MAX: usize = 4096;

/// The most memory that finding a record's references may take.
pub const SCAN_BYTES_MAX: usize = 512 << 20;

/// The entries in a page of the reference scanner's memo.
pub(crate) const MEMO_PAGE_ENTRIES: usize = 1 << 10;

/// The largest BTrees leaf that the server merges, without compression.
pub const LEAF_BYTES_MAX: usize = 256 << 10;

/// An upper bound of the memory that a merge takes for each operation of its pickles.
pub(crate) const LEAF_OPERATION_BYTES: usize = 160;

/// An upper bound of the memory of a zlib stream.
pub(crate) const ZLIB_STATE_BYTES: usize = 512 << 10;

/// How many times the size of its records a merge may compare.
pub(crate) const COMPARED_BYTES_FACTOR: usize = 16;

/// The longest operation that is read as a key or a typed value: 128 bits, in decimal.
pub(crate) const NUMBER_BYTES_MAX: usize = 48;

/// The least room that is reserved for the rest of an incomplete message.
pub(crate) const READ_BYTES_MIN: usize = 64 << 10;

/// The most stack entries that a decoder keeps allocated between messages.
pub(crate) const IDLE_STACK_MAX: usize = 256;

/// The most characters of a string, or items of a container, that `Display` shows.
pub(crate) const DISPLAY_ITEMS_MAX: usize = 80;

/// The largest object record.
pub const RECORD_BYTES_MAX: usize = 256 << 20;

/// The most objects that one transaction writes or checks. Each takes up to 120 bytes in the server.
pub const TRANSACTION_OBJECTS_MAX: usize = 5_000_000;

/// The highest object ID that a client may store, so that one bad ID cannot exhaust the counter.
pub const OID_MAX: u64 = u64::MAX - (1 << 48);

/// The highest transaction ID that a client may choose: ZODB reads the newest revision as the one
/// before 2^63 - 1.
pub const TID_MAX: u64 = (1 << 63) - (1 << 48);

/// The buffer for reading or writing a `Data.fs`.
pub(crate) const FILE_BUFFER_BYTES: usize = 64 << 10;

/// How many revisions are searched for the target of a back pointer before the data is repeated.
pub(crate) const BACK_POINTER_SEARCH_MAX: usize = 1000;

/// How often a bad transaction header is read again, because a server may be replacing it.
pub(crate) const HEADER_REREADS: usize = 4;
