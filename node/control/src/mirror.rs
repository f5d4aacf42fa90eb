//! Names that the operator shares with `standby-node mirror` and `restore --etcd-endpoints`.

pub use crate::archive::{INVALID_CONFIGURATION, SOURCE_UNREACHABLE};

/// The source rejects the credentials, or one side does not trust the other's certificate.
pub const SOURCE_ACCESS_DENIED: &str = "SourceAccessDenied";
/// The source has compacted revisions that were not copied yet.
pub const SOURCE_COMPACTED: &str = "SourceCompacted";
/// The source cannot be copied or followed in the requested way.
pub const SOURCE_UNSUPPORTED: &str = "SourceUnsupported";
/// The endpoints lead to another cluster or history than the one that was copied.
pub const SOURCE_CHANGED: &str = "SourceChanged";
/// The source has a `CORRUPT` alarm that this cutover did not raise.
pub const SOURCE_ALARM: &str = "SourceAlarm";
/// The source's users or roles have changed since they were copied.
pub const SOURCE_AUTH_CHANGED: &str = "SourceAuthChanged";
/// The source's data exceeds the quota.
pub const SOURCE_EXCEEDS_QUOTA: &str = "SourceExceedsQuota";
/// The source's keys exceed their share of the memory limit.
pub const SOURCE_EXCEEDS_MEMORY: &str = "SourceExceedsMemory";
/// The source's data does not fit on the volume.
pub const SOURCE_EXCEEDS_VOLUME: &str = "SourceExceedsVolume";
/// The copy would lack writes or keys of the source.
pub const COPY_INCOMPLETE: &str = "CopyIncomplete";
/// The source still answers, so the cutover cannot finish.
pub const SOURCE_RUNNING: &str = "SourceRunning";
/// The copy differs from the source.
pub const HASH_MISMATCH: &str = "HashMismatch";
/// No primary takes the mirror's calls.
pub const TARGET_UNREACHABLE: &str = "TargetUnreachable";
/// The cutover was aborted, timed out, or lost its freeze.
pub const CUTOVER_ABORTED: &str = "CutoverAborted";
