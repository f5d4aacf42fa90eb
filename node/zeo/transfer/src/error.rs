//! Why a command failed.

use std::path::{Path, PathBuf};

use standby_zeo_protocol::datafs::FileError;
use standby_zeo_protocol::{Oid, RecordError, Tid};
use tokio::signal::unix::{SignalKind, signal};

use crate::ClientError;
use crate::limits::RECONNECT_TIMEOUT;

/// A failed import, export, check or pack.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    /// A local file is unusable.
    #[error("{}: {cause}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The failure.
        cause: FileError,
    },
    /// The structure of a `Data.fs` is damaged.
    #[error("{}: {cause}; {remedy}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The damage.
        cause: FileError,
        /// How to go on.
        remedy: &'static str,
    },
    /// The file that an import reads is no longer the database.
    #[error(
        "{} was packed, replaced or truncated during the import; turn off its packs, and run the \
         same command to resume",
        .0.display()
    )]
    SourceReplaced(PathBuf),
    /// An import would end although the old server can still commit.
    #[error(
        "a server still has {} open, and its later commits would be left behind. Stop it, and run \
         the import again. While it runs, --follow or --keep-open imports what it has so far",
        .0.display()
    )]
    SourceInUse(PathBuf),
    /// A storage wrapper hides which records need a blob, and the directory has none.
    #[error(
        "no blob was found in {}, and a storage wrapper hides which records need one; check \
         --blob-dir, or pass --allow-missing-blobs if the database has no blobs",
        .0.display()
    )]
    NoBlobFound(PathBuf),
    /// The source of an export is the target of an unfinished import.
    #[error(
        "an import is in progress, so the export could lack transactions; finish the import, or \
         pass --allow-incomplete to export what has arrived"
    )]
    ImportInProgress,
    /// The target of an import has a transaction from elsewhere.
    #[error(
        "another client wrote to the target during the import. Stop that client. If it was a \
         second import of this file, run the same command to resume. Otherwise import into a new \
         database, and keep this one while you need that client's commits"
    )]
    OtherWriter,
    /// An export cannot continue this file.
    #[error("cannot append to {}: {reason}", path.display())]
    CannotAppend {
        /// The file.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// The handler of the signal that ends an import cannot be installed.
    #[error("cannot wait for SIGUSR1: {0}")]
    Signal(std::io::Error),
    /// A record in a valid file is not a pickle.
    #[error(
        "{}: object {oid} at offset {offset}: {cause}; --allow-unreadable-records imports it as it is",
        path.display()
    )]
    Record {
        /// The file.
        path: PathBuf,
        /// The object.
        oid: Oid,
        /// Where the record starts.
        offset: u64,
        /// The failure.
        cause: RecordError,
    },
    /// The check of a file has found blob records without a file.
    #[error(
        "{count} of {total} blobs are missing (the first, of the record at offset {offset}: {}); \
         {remedy}",
        path.display()
    )]
    MissingBlobFiles {
        /// How many are missing.
        count: u64,
        /// How many blobs the file has.
        total: u64,
        /// Where the first record without its blob starts.
        offset: u64,
        /// The expected file of that record.
        path: PathBuf,
        /// How to go on.
        remedy: String,
    },
    /// A renumbered blob would get the name that a later one has in the source.
    #[error(
        "cannot renumber the transactions: an earlier revision of the blob {} would get its name, and \
         replace it if the server uses this directory. Import into a cluster, or into a new node without \
         --zeo-blob-dir",
        .0.display()
    )]
    RenumberedBlobCollides(PathBuf),
    /// The file of a blob record has disappeared since the check.
    #[error(
        "the blob of the record at offset {offset} is missing: {}; it was removed during the \
         import, so restore it and run the same command to resume",
        path.display()
    )]
    MissingBlobFile {
        /// Where the record starts.
        offset: u64,
        /// The expected file.
        path: PathBuf,
    },
    /// The server has a blob record without its content.
    #[error(
        "the server has no blob for object {oid} in transaction {tid}; --allow-missing-blobs \
         exports the record without it"
    )]
    MissingBlob {
        /// The object.
        oid: Oid,
        /// The revision.
        tid: Tid,
    },
    /// The server's file of a blob is lost or damaged.
    #[error(
        "the server cannot read the blob of object {oid} in transaction {tid}: {cause}. Another \
         node or a backup may have it; --skip-damaged or --allow-missing-blobs exports the \
         record without it"
    )]
    DamagedBlob {
        /// The object.
        oid: Oid,
        /// The revision.
        tid: Tid,
        /// The server's error.
        cause: String,
    },
    /// The server cannot read a record or a transaction's metadata.
    #[error(
        "the server {0}. Another node or a backup may have it; --skip-damaged exports the rest, \
         and lists what it leaves out"
    )]
    DamagedPart(String),
    /// An earlier import went without blobs that the source has now.
    #[error(
        "the target lacks {count} blobs of transactions that it already has (the first: {first}). \
         Pass --allow-missing-blobs to finish the import, and then run it with --add-blobs, which \
         adds the live ones. Only an import into a new database also adds those of old revisions"
    )]
    TargetLacksBlobs {
        /// How many.
        count: u64,
        /// What is wrong with the first.
        first: String,
    },
    /// The check at the end of an import failed.
    #[error(
        "the imported database differs from the file: {0}. Keep the file, and import it into a new \
         database"
    )]
    Differs(String),
    /// A pack removed revisions of the state that was being checked.
    #[error("the database was packed during the check; run the command again")]
    PackedDuringCheck,
    /// A pack removed revisions while they were counted.
    #[error("the database was packed during the scan; run the command again")]
    PackedDuringScan,
    /// The server has only ZEO's own calls.
    #[error("the server does not support {0}, which needs a Standby node")]
    Unsupported(&'static str),
    /// The target of an import has other transactions.
    #[error(
        "the target is not empty and has another history: its last transaction {0} is not in the \
         file. Resume with the file and the --decompress setting of the first run, or import into \
         a new database before any application connects to it. If an application has committed \
         to this target, keep it: the file lacks those commits. To add blobs that were missing, \
         pass --add-blobs"
    )]
    OtherHistory(Tid),
    /// `--add-blobs` was given a file that was not imported into the target.
    #[error(
        "the file seems to belong to another database: the target has neither its last transaction \
         {0}, nor any of its blobs as a current revision. Nothing was added; --add-blobs needs the \
         file that was imported"
    )]
    OtherDatabase(Tid),
    /// `--add-blobs` was given during an import.
    #[error(
        "an import is in progress; finish it, with --allow-missing-blobs if needed, before --add-blobs"
    )]
    BlobsBeforeEnd,
    /// The target of an export is in use.
    #[error("{} already exists; an export never overwrites, but --append continues a Data.fs", .0.display())]
    Exists(PathBuf),
    /// A pack removed revisions that the export needs.
    #[error("the database was packed during the export; run the export again")]
    Packed,
    /// The import began and can be resumed.
    #[error("the import stopped at transaction {tid}: {cause}; run the same command to resume")]
    Stopped {
        /// The first transaction that is not known to be committed.
        tid: Tid,
        /// The failure.
        cause: ClientError,
    },
    /// An import lost its connection and got no other.
    #[error(
        "the import found no primary for {RECONNECT_TIMEOUT:?}: {0}; once there is one, run the \
         same command to resume"
    )]
    NoPrimary(String),
    /// A call failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The process received SIGINT or SIGTERM.
    #[error("interrupted")]
    Interrupted,
}

/// Attaches a path to the error of a file operation.
pub(crate) trait AtPath<T> {
    fn at(self, path: &Path) -> Result<T, TransferError>;
}

impl<T, E: Into<FileError>> AtPath<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, TransferError> {
        self.map_err(|cause| TransferError::File {
            path: path.to_owned(),
            cause: cause.into(),
        })
    }
}

/// Runs `work` until SIGINT or SIGTERM. Dropping it then removes its temporary files and processes.
pub async fn interruptible<T, E: From<TransferError>>(
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let received = |kind| async move { signal(kind).ok()?.recv().await };
    tokio::select! {
        biased;
        Some(()) = received(SignalKind::interrupt()) => Err(TransferError::Interrupted.into()),
        Some(()) = received(SignalKind::terminate()) => Err(TransferError::Interrupted.into()),
        result = work => result,
    }
}
