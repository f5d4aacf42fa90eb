//! The parts of messages by which one program recognizes an error or a state of another.
//!
//! These messages have no code that is precise enough, and their sender and reader may be of
//! different releases. So both sides use the constants here, and `e2e/compat/released.txt` pins
//! each of them. All other wording may change.

/// Part of the error that a node exits with when its volume belongs to another cluster. Such a node
/// sends no report, so the operator searches its termination message for this text.
pub const FOREIGN_VOLUME_MESSAGE: &str = "data directory belongs to cluster";

/// Part of the error with which a node refuses a volume of another interface (etcd, ZEO). The
/// operator finds it in the pod's termination message.
pub const OTHER_INTERFACE_MESSAGE: &str = "the volume holds data of another interface";

/// The `tracing` target of the request log. Support bundles redact the keys in such lines.
pub const REQUEST_LOG_TARGET: &str = "standby::requests";

/// Part of the error for a write that is refused because a disk has too few free bytes.
pub const DISK_TOO_FULL: &str = "too full";

/// The start of the operator's refusal to hibernate a cluster. The plugin finds it in the condition
/// `Stalled`, whose reason is the same for every spec that is not applied.
pub const HIBERNATION_REFUSED: &str = "spec.hibernated:";

/// Parts of the errors about a backup store, by which the operator recognizes a missing Secret. Their
/// reason is the same for every wrong setting.
pub mod store {
    /// The end of the error for an `--encryption-dir` that holds no key.
    pub const NO_KEYS: &str = "its keys []";
    /// Part of the error for a store that needs credentials and has none at all.
    pub const NO_CREDENTIALS: &str = "; they have [].";
}

/// Parts of the errors of the etcd interface, which `rewind` and the mirror recognize. etcd defines
/// all of them, except where a comment says that they are Standby's.
pub mod etcd {
    /// The start of an error that etcd defines.
    pub const ETCD_PREFIX: &str = "etcdserver:";
    /// The start of an error that only Standby returns.
    pub const STANDBY_PREFIX: &str = "standby:";
    /// Standby refuses the call because the cluster is a mirror that awaits its cutover.
    pub const MIRRORING: &str = "follows another etcd";
    /// Standby has too little free memory for the response.
    pub const DOES_NOT_FIT: &str = "does not fit";
    /// A request exceeds a size limit.
    pub const TOO_LARGE: &str = "too large";
    /// A request or response exceeds gRPC's size limit.
    pub const LARGER_THAN: &str = "larger than";
    /// A transaction has more operations than the server allows.
    pub const TOO_MANY_OPERATIONS: &str = "too many operations";
    /// The server is overloaded.
    pub const TOO_MANY_REQUESTS: &str = "too many requests";
    /// The requested revision is older than the last compaction.
    pub const COMPACTED: &str = "has been compacted";
    /// The requested revision does not exist yet.
    pub const FUTURE_REVISION: &str = "future revision";
    /// The database has reached its quota.
    pub const SPACE_EXCEEDED: &str = "database space exceeded";
    /// The name of the alarm for a full database, as a member's status lists it.
    pub const NO_SPACE_ALARM: &str = "NOSPACE";
    /// A client tried to log in although authentication is off.
    pub const AUTH_NOT_ENABLED: &str = "authentication is not enabled";
    /// The user or the password is wrong.
    pub const AUTH_FAILED: &str = "authentication failed";
    /// The request has no credentials.
    pub const USER_EMPTY: &str = "user name is empty";
    /// The user does not exist.
    pub const USER_NOT_FOUND: &str = "user name not found";
    /// The user lacks a permission.
    pub const PERMISSION_DENIED: &str = "permission denied";
    /// The token has expired or is unknown.
    pub const INVALID_TOKEN: &str = "invalid auth token";
    /// The users or roles have changed since the token was issued.
    pub const AUTH_STORE_OLD: &str = "auth store is old";
}

/// The exceptions of the ZEO interface that the transfer commands and `rewind` recognize.
pub mod zeo {
    /// The class of a write conflict.
    pub const CONFLICT_ERROR: &str = "ZODB.POSException.ConflictError";
    /// The class of the error for an object or revision that does not exist.
    pub const POS_KEY_ERROR: &str = "ZODB.POSException.POSKeyError";
    /// The class of the error for a write over a read-only connection.
    pub const READ_ONLY_ERROR: &str = "ZODB.POSException.ReadOnlyError";
    /// The class of a general failure of the storage, such as damaged data.
    pub const STORAGE_ERROR: &str = "ZODB.POSException.StorageError";
    /// The class of the error for a refused transaction.
    pub const TRANSACTION_ERROR: &str = "ZODB.POSException.StorageTransactionError";
    /// The class of the error for wrong arguments, including ones that only newer servers know.
    pub const TYPE_ERROR: &str = "builtins.TypeError";
    /// Part of Standby's error for a write that is refused because a disk has too few inodes.
    pub const OUT_OF_INODES: &str = "out of inodes";
    /// Part of Standby's error for an imported transaction whose ID is not the newest.
    pub const TID_NOT_LATER: &str = "later than the last";
}
