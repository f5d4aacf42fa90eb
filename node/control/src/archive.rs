//! Names that the operator shares with `standby-node archive`, `restore`, `survey` and `verify`.

/// The site as which an archiver subscribes to the feed. Its certificate comes from the feed CA, so
/// it opens no other port. The dot keeps it apart from the names of users' sites.
pub const SITE: &str = "archiver.backup";

/// The variable in which an archiver gets the JSON of its cluster's origin.
pub const ORIGIN_VARIABLE: &str = "STANDBY_ORIGIN";
/// The variable that sets `restore --unless-in-use`. Unlike a flag, 0.10.0 ignores it.
pub const UNLESS_IN_USE_VARIABLE: &str = "STANDBY_UNLESS_IN_USE";

/// A restore succeeded, or the volume needed none.
pub const RESTORED: &str = "Restored";
/// `restore --if-present` listed the store, found no archive, and left the volume empty.
pub const NO_ARCHIVE: &str = "NoArchive";
/// `restore --unless-in-use` saw the archive grow, and left the volume empty.
pub const ARCHIVE_IN_USE: &str = "ArchiveInUse";
/// A survey succeeded.
pub const SURVEYED: &str = "Surveyed";
/// A verification succeeded.
pub const VERIFIED: &str = "Verified";

/// A flag, or a file with credentials, CAs or keys, is missing or invalid.
pub const INVALID_CONFIGURATION: &str = "InvalidConfiguration";
/// The store does not answer, or answers with an error of its own.
pub const STORE_UNREACHABLE: &str = "StoreUnreachable";
/// The store rejects the credentials.
pub const ACCESS_DENIED: &str = "AccessDenied";
/// The bucket, container or directory does not exist.
pub const BUCKET_NOT_FOUND: &str = "BucketNotFound";
/// The URL holds no archive of that cluster, or no complete base backup.
pub const ARCHIVE_NOT_FOUND: &str = "ArchiveNotFound";
/// The URL holds the archives of several clusters, and none was chosen.
pub const ARCHIVE_AMBIGUOUS: &str = "ArchiveAmbiguous";
/// The archive belongs to another interface or another history, or two clusters have written it.
pub const ARCHIVE_CONFLICT: &str = "ArchiveConflict";
/// An object is missing, truncated or fails its checksum.
pub const ARCHIVE_DAMAGED: &str = "ArchiveDamaged";
/// A newer version wrote the data.
pub const NEWER_FORMAT: &str = "NewerFormat";
/// The encryption key of an object is missing or wrong.
pub const WRONG_KEY: &str = "WrongKey";
/// The restore target is outside the archive.
pub const TARGET_OUT_OF_RANGE: &str = "TargetOutOfRange";
/// A clock was wrong, so the restore time fits several states.
pub const TARGET_AMBIGUOUS: &str = "TargetAmbiguous";
/// The file is not a usable etcd snapshot.
pub const INVALID_SNAPSHOT: &str = "InvalidSnapshot";
/// Replaying the log gave another state than the next base backup holds.
pub const DIGEST_MISMATCH: &str = "DigestMismatch";
/// No node feeds the archiver.
pub const SOURCE_UNREACHABLE: &str = "SourceUnreachable";
/// The data directory is full, in use, not empty or failing.
pub const VOLUME_ERROR: &str = "VolumeError";
