//! Errors returned to clients. Messages and gRPC codes match etcd's, because clients compare both.

mod auth;

use standby_core::texts::etcd::{
    COMPACTED, DOES_NOT_FIT, FUTURE_REVISION, LARGER_THAN, MIRRORING, SPACE_EXCEEDED,
    STANDBY_PREFIX, TOO_LARGE, TOO_MANY_OPERATIONS, TOO_MANY_REQUESTS,
};
use standby_interface::{Limit, ReplicationError};
use tonic::{Code, Status};

pub use self::auth::AuthError;
use crate::limits::MAX_TXN_LEVELS;

/// An error in etcd's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum EtcdError {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: {TOO_MANY_OPERATIONS} in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    #[error("etcdserver: mvcc: required revision {COMPACTED}")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a {FUTURE_REVISION}")]
    FutureRevision,
    #[error("etcdserver: mvcc: {SPACE_EXCEEDED}")]
    NoSpace,
    /// Specific to Standby, because the usual remedy for [`Self::NoSpace`] is to delete keys.
    #[error(
        "{STANDBY_PREFIX} {SPACE_EXCEEDED}: the disk is too full to record this deletion; delete fewer keys at \
         once, expand the volume, or free space on the disk that it shares"
    )]
    NoSpaceToDelete,
    /// Specific to Standby. It contains etcd's text for a full store, which alerts and runbooks search for.
    #[error(
        "{STANDBY_PREFIX} {SPACE_EXCEEDED}: the user \"{user}\" uses {used_bytes} bytes of its quota of \
         {quota_bytes}, with its history; delete keys, and wait for the next compaction"
    )]
    TenantQuota {
        user: String,
        used_bytes: u64,
        quota_bytes: u64,
    },
    /// Like [`Self::TenantQuota`], for the memory of a tenant's keys.
    #[error(
        "{STANDBY_PREFIX} {SPACE_EXCEEDED}: memory is short, and the keys of the user \"{user}\" take \
         {memory_bytes} bytes of it; delete keys and wait for the next compaction, or raise the memory limit"
    )]
    TenantMemory { user: String, memory_bytes: u64 },
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    #[error("etcdserver: requested lease not found")]
    LeaseNotFound,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("etcdserver: request is {TOO_LARGE}")]
    RequestTooLarge,
    #[error("etcdserver: {TOO_MANY_REQUESTS}")]
    TooManyRequests(Limit),
    #[error("etcdserver: no leader")]
    NoLeader,
    #[error("etcdserver: leader changed")]
    LeaderChanged,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: bad leader transferee")]
    BadLeaderTransferee,
    #[error("etcdserver: request timed out, leader transfer took too long")]
    TimeoutLeaderTransfer,
    #[error("etcdserver: server stopped")]
    Stopped,
    #[error("etcdserver: request timed out")]
    Timeout,
    /// The state cannot be read because a snapshot is replacing it.
    #[error("etcdserver: request timed out, waiting for the applied index took too long")]
    NotApplied,
    /// The error that etcd's learners return for everything except `Status` and serializable
    /// ranges.
    #[error("etcdserver: rpc not supported for learner")]
    NotSupportedForLearner,
    /// Specific to Standby; etcd allows deeper nesting.
    #[error("{STANDBY_PREFIX} transactions are nested more than {MAX_TXN_LEVELS} levels deep")]
    TxnTooDeep,
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// Specific to Standby: only the mirror changes the state.
    #[error(
        "{STANDBY_PREFIX} the cluster {MIRRORING}, and serves only watches and serializable reads \
         until the cutover"
    )]
    Mirroring,
    /// Specific to Standby; etcd would run out of memory.
    #[error(
        "{STANDBY_PREFIX} the response {DOES_NOT_FIT} in the node's free memory; read fewer keys at a time \
         with a limit, or raise the memory limit"
    )]
    ResponseTooLarge,
    /// Specific to Standby in its wording. etcd refuses such a message too.
    #[error(
        "{STANDBY_PREFIX} the response is {LARGER_THAN} gRPC's limit of 2 GiB; read fewer keys at a time with a limit"
    )]
    ListingTooLarge,
    /// Specific to Standby: a compaction's deletions could no longer wait for a listing, or a resync
    /// replaced the state.
    #[error(
        "{STANDBY_PREFIX} the listing's revision was removed before it was read to its end; retry"
    )]
    ListingExpired,
    /// Specific to Standby: the response outgrew the memory only after the write was committed.
    #[error(
        "{STANDBY_PREFIX} the write was applied, but its response {DOES_NOT_FIT} in the node's free memory"
    )]
    ResponseDropped,
    /// Specific to Standby: the engine failed. This fails a read, and is fatal to the process while
    /// applying.
    #[error("{STANDBY_PREFIX} storage failed: {0}")]
    Storage(String),
}

impl EtcdError {
    /// The limit that caused this error, if any.
    pub(crate) const fn limit(&self) -> Option<Limit> {
        Some(match self {
            Self::TooManyRequests(limit) => *limit,
            Self::RequestTooLarge | Self::TooManyOps | Self::TxnTooDeep => Limit::RequestSize,
            Self::ResponseTooLarge | Self::ListingTooLarge | Self::ResponseDropped => {
                Limit::ResponseSize
            }
            Self::ListingExpired => Limit::SlowClient,
            Self::NoSpace | Self::NoSpaceToDelete => Limit::Space,
            Self::TenantQuota { .. } | Self::TenantMemory { .. } => Limit::TenantQuota,
            _ => return None,
        })
    }

    /// The gRPC code that etcd uses for this error.
    #[must_use]
    pub const fn code(&self) -> Code {
        match self {
            Self::EmptyKey
            | Self::KeyNotFound
            | Self::ValueProvided
            | Self::LeaseProvided
            | Self::TooManyOps
            | Self::DuplicateKey
            | Self::InvalidSortOption
            | Self::RequestTooLarge
            | Self::TxnTooDeep => Code::InvalidArgument,
            Self::Compacted | Self::FutureRevision | Self::LeaseTtlTooLarge => Code::OutOfRange,
            Self::NoSpace
            | Self::NoSpaceToDelete
            | Self::TenantQuota { .. }
            | Self::TenantMemory { .. }
            | Self::TooManyRequests(_)
            | Self::ResponseTooLarge
            | Self::ListingTooLarge => Code::ResourceExhausted,
            Self::Corrupt => Code::DataLoss,
            Self::LeaseNotFound => Code::NotFound,
            Self::LeaseExists
            | Self::NotSupportedForLearner
            | Self::NotLeader
            | Self::BadLeaderTransferee => Code::FailedPrecondition,
            // etcd assigns no code to this error.
            Self::TimeoutLeaderTransfer => Code::Unknown,
            Self::NoLeader
            | Self::LeaderChanged
            | Self::Stopped
            | Self::Timeout
            | Self::Mirroring
            | Self::ListingExpired
            | Self::NotApplied => Code::Unavailable,
            Self::Storage(_) | Self::ResponseDropped => Code::Internal,
            Self::Auth(error) => error.code(),
        }
    }
}

/// Also records a refusal, because an error becomes a status once, on its way to the client.
impl From<EtcdError> for Status {
    fn from(error: EtcdError) -> Self {
        if let Some(limit) = error.limit() {
            limit.record(None);
        }
        Self::new(error.code(), error.to_string())
    }
}

impl From<standby_store::engine::EngineError> for EtcdError {
    fn from(error: standby_store::engine::EngineError) -> Self {
        Self::Storage(error.to_string())
    }
}

/// Maps replication errors. An unknown outcome becomes `Unavailable`, never a definite failure.
impl From<ReplicationError> for EtcdError {
    fn from(error: ReplicationError) -> Self {
        match error {
            ReplicationError::NotPrimary => Self::NotSupportedForLearner,
            ReplicationError::RoleLost => Self::LeaderChanged,
            ReplicationError::Timeout { .. } => Self::Timeout,
            ReplicationError::Overloaded => Self::TooManyRequests(Limit::Proposals),
            ReplicationError::TooLarge { .. } => Self::RequestTooLarge,
            ReplicationError::DiskFull { .. } => Self::NoSpace,
            ReplicationError::NotSynchronous { .. } => Self::BadLeaderTransferee,
            ReplicationError::ShuttingDown => Self::Stopped,
        }
    }
}
