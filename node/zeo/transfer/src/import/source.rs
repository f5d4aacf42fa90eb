//! The file and the blob directory of an import, and their check.

use std::collections::HashSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use standby_zeo_protocol::datafs::{FileError, Magic, Reader, Record, Transaction};
use standby_zeo_protocol::limits::{OID_MAX, TID_MAX, TRANSACTION_OBJECTS_MAX};
use standby_zeo_protocol::{Oid, RecordError, Tid, record};

use super::ImportOptions;
use super::dates::Dates;
use super::live::Current;
use crate::TransferError;
use crate::blobs::{self, Layout};
use crate::error::AtPath;
use crate::progress::Progress;
use crate::summary::Findings;

pub(super) struct Source {
    options: ImportOptions,
    reader: Reader<File>,
    /// The device and inode of the open file.
    identity: (u64, u64),
    /// The offset of the record that was read last.
    offset: u64,
    blob_dir: PathBuf,
    layout: Layout,
    /// The number of checked records that have or need a blob.
    blobs: u64,
    missing: Tally,
    /// The object and the stored transaction ID of the first missing blob.
    first_missing: Option<(Oid, Tid)>,
    /// Which of the missing blobs are live, as of the first check that found any.
    live_missing: Option<String>,
    renumbered: Tally,
    /// The new names of the blobs of renumbered transactions.
    renamed_blobs: HashSet<(Oid, Tid)>,
    /// The first blob whose name in the source is also the new name of an earlier revision.
    colliding_blob: Option<PathBuf>,
    /// Whether the target may write its blobs into `blob_dir`.
    may_share_blob_dir: bool,
    dates: Dates,
    unreadable: Tally,
    opaque: Tally,
    compressed: Tally,
    has_blob_files: bool,
    /// The offset and the size of an incomplete ending that is left out.
    torn: Option<(u64, u64)>,
}

/// The blob of a record.
pub(super) enum Blob {
    None,
    /// The file and its size.
    File(PathBuf, u64),
    Missing(PathBuf),
}

/// Counts the records with one tolerated problem, and keeps the offset of the first.
type Tally = Findings<u64>;

impl Tally {
    fn warning(&self, problem: &str) -> Option<String> {
        let Self { count, first } = self;
        (*count > 0).then(|| format!("{problem}: {count}, the first at offset {first}"))
    }
}

/// Opens a regular file. Opening a named pipe would block.
fn open_file(path: &Path) -> io::Result<(File, u64)> {
    let metadata = fs::metadata(path)?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok((File::open(path)?, metadata.len()))
}

fn identity(file: &File) -> io::Result<(u64, u64)> {
    file.metadata().map(|found| (found.dev(), found.ino()))
}

impl Source {
    pub fn open(options: &ImportOptions) -> Result<Self, TransferError> {
        let path = &options.file;
        let file = open_file(path).at(path)?.0;
        let identity = identity(&file).at(path)?;
        let mut reader = Reader::new(file).map_err(|cause| with_remedy(path, cause))?;
        if options.allow_renumbering {
            reader.renumber();
        }
        let blob_dir = blobs::directory(options.blob_dir.as_deref(), path);
        if options.blob_dir.is_some() {
            fs::read_dir(&blob_dir).at(&blob_dir)?;
        }
        let layout = Layout::of(&blob_dir).at(&blob_dir)?;
        Ok(Self {
            options: options.clone(),
            reader,
            identity,
            offset: 0,
            blob_dir,
            layout,
            blobs: 0,
            missing: Tally::default(),
            first_missing: None,
            live_missing: None,
            renumbered: Tally::default(),
            renamed_blobs: HashSet::new(),
            colliding_blob: None,
            may_share_blob_dir: false,
            dates: Dates::default(),
            unreadable: Tally::default(),
            opaque: Tally::default(),
            compressed: Tally::default(),
            has_blob_files: false,
            torn: None,
        })
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    pub fn next_transaction(&mut self) -> Result<Option<Transaction>, TransferError> {
        match self.reader.next_transaction() {
            Err(FileError::Truncated(offset))
                if self.options.allow_truncated
                    || (self.options.expects_commits() && self.reader.ends_in_header()) =>
            {
                self.torn = Some((offset, self.reader.size().saturating_sub(offset)));
                Ok(None)
            }
            next => next.map_err(|cause| with_remedy(&self.options.file, cause)),
        }
    }

    pub fn next_record(&mut self) -> Result<Option<Record>, TransferError> {
        self.offset = self.reader.offset();
        let next = self.reader.next_record();
        let mut next = next.map_err(|cause| with_remedy(&self.options.file, cause))?;
        if let Some(record) = next.as_mut().filter(|_| self.options.decompress) {
            record.decompress();
        }
        Ok(next)
    }

    /// Fails if the path no longer leads to the open file. A pack renames a new file into place.
    pub fn check_not_replaced(&self) -> Result<(), TransferError> {
        let path = &self.options.file;
        // Unlike a `stat`, opening makes an NFS client revalidate its cache.
        match open_file(path).and_then(|(file, _)| identity(&file)) {
            Ok(found) if found == self.identity => Ok(()),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error).at(path),
            _ => Err(TransferError::SourceReplaced(path.clone())),
        }
    }

    /// Reads the checked transactions again, from the first.
    pub fn restart(&mut self) -> Result<(), TransferError> {
        self.reader.restart();
        self.check_not_replaced()
    }

    /// Checks the transactions that were committed since the last check, which are read next.
    /// Returns their size, with blobs.
    pub fn refresh(&mut self) -> Result<u64, TransferError> {
        self.check_not_replaced()?;
        let start = self.reader.end();
        if !self.reader.refresh().at(&self.options.file)? {
            return Err(TransferError::SourceReplaced(self.options.file.clone()));
        }
        self.torn = None;
        if !self.has_blob_files {
            // The directory may have been empty so far.
            self.layout = Layout::of(&self.blob_dir).at(&self.blob_dir)?;
        }
        Ok(self.check(true)?.saturating_sub(start))
    }

    /// Fails if a FileStorage has the file open for writing, under this path or the one it links to.
    pub fn check_no_writer(&self) -> Result<(), TransferError> {
        let given = &self.options.file;
        for path in [given, &given.canonicalize().at(given)?] {
            let path = path.with_added_extension("lock");
            let lock = match open_file(&path) {
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                opened => opened.at(&path)?.0,
            };
            if matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)) {
                return Err(TransferError::SourceInUse(given.clone()));
            }
        }
        Ok(())
    }

    /// Finds the blob of a record of the current transaction. Only its file shows that an encrypted
    /// record is a blob.
    pub fn blob(&self, record: &Record) -> Result<Blob, TransferError> {
        let data = record.data.as_deref().unwrap_or_default();
        let required = record::is_blob(data);
        if !required && !record::is_opaque(data) {
            return Ok(Blob::None);
        }
        let path = self.blob_path(record.oid, self.reader.stored_tid());
        match open_file(&path) {
            Ok((_, size)) => Ok(Blob::File(path, size)),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error).at(&path),
            Err(_) if required => Ok(Blob::Missing(path)),
            Err(_) => Ok(Blob::None),
        }
    }

    fn blob_path(&self, oid: Oid, tid: Tid) -> PathBuf {
        self.blob_dir.join(self.layout.path(oid, tid))
    }

    /// Fails unless the record that was read last may lack its blob.
    pub fn tolerate_missing(&self, path: PathBuf) -> Result<(), TransferError> {
        // A pack of the source removes blobs.
        self.check_not_replaced()?;
        if self.options.allow_missing_blobs {
            return Ok(());
        }
        Err(TransferError::MissingBlobFile {
            offset: self.offset,
            path,
        })
    }

    /// Refuses now what the server would refuse in the middle of the import.
    fn within(&self, value: u64, limit: u64, what: &str) -> Result<(), TransferError> {
        if value <= limit {
            return Ok(());
        }
        let problem = format!("{what} exceeds the server's limit of {limit}");
        Err(FileError::Invalid {
            offset: self.offset,
            problem,
        })
        .at(&self.options.file)
    }

    /// Reads to the end and rewinds. Returns the size of the file and of the blobs that it passed.
    pub fn check(&mut self, quiet: bool) -> Result<u64, TransferError> {
        let mut progress = Progress::start("checking", self.reader.size(), quiet);
        let mut blob_bytes = 0;
        while let Some(transaction) = self.next_transaction()? {
            self.offset = self.reader.offset();
            self.within(transaction.tid.0, TID_MAX, "a transaction ID")?;
            self.dates.add(self.reader.stored_tid(), transaction.tid);
            if transaction.tid != self.reader.stored_tid() {
                self.renumbered.add(self.reader.start_of_transaction());
            }
            let mut records = 0;
            while let Some(record) = self.next_record()? {
                records += 1;
                self.within(
                    records,
                    TRANSACTION_OBJECTS_MAX as u64,
                    "a transaction's record count",
                )?;
                self.check_record(&record)?;
                blob_bytes += self.check_blob(&record, transaction.tid)?;
                progress.set(self.offset);
            }
        }
        if self.first_missing.is_some() && self.has_blob_files && self.live_missing.is_none() {
            self.live_missing = Some(self.find_live_missing()?);
        }
        self.check_missing_blobs()?;
        self.reader.rewind();
        Ok(self.reader.size() + blob_bytes)
    }

    /// Reads the checked part of the file once more, to say which of the missing blobs are live.
    fn find_live_missing(&self) -> Result<String, TransferError> {
        let mut again = Self::open(&self.options)?;
        let mut current = Current::default();
        while again.reader.end() < self.reader.end() && again.next_transaction()?.is_some() {
            while let Some(record) = again.next_record()? {
                let missing = match again.blob(&record)? {
                    Blob::Missing(path) => Some(path),
                    Blob::None | Blob::File(..) => None,
                };
                current.add(&record, missing);
            }
        }
        Ok(current.describe_missing())
    }

    pub fn live_missing(&self) -> Option<String> {
        self.live_missing.clone()
    }

    /// Counts the blob of a record that is imported under `tid`, and returns its size.
    fn check_blob(&mut self, record: &Record, tid: Tid) -> Result<u64, TransferError> {
        let stored = (record.oid, self.reader.stored_tid());
        match self.blob(record)? {
            Blob::None => Ok(0),
            Blob::File(path, size) => {
                if self.renamed_blobs.contains(&stored) {
                    self.colliding_blob.get_or_insert(path);
                    self.check_blob_names()?;
                }
                if tid != stored.1 {
                    self.renamed_blobs.insert((record.oid, tid));
                }
                self.blobs += 1;
                self.has_blob_files = true;
                Ok(size)
            }
            Blob::Missing(_) => {
                self.blobs += 1;
                self.missing.add(self.offset);
                self.first_missing.get_or_insert(stored);
                Ok(0)
            }
        }
    }

    /// Notes whether the target may write into the blob directory, and fails if that could replace a blob.
    pub fn set_target(&mut self, may_share_blob_dir: bool) -> Result<(), TransferError> {
        self.may_share_blob_dir = may_share_blob_dir;
        self.check_blob_names()
    }

    fn check_blob_names(&self) -> Result<(), TransferError> {
        match &self.colliding_blob {
            Some(path) if self.may_share_blob_dir => {
                Err(TransferError::RenumberedBlobCollides(path.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Says how wrong the dates of the imported database will be, if they are.
    pub fn date_warning(&self) -> Option<String> {
        self.dates.warning(SystemTime::now())
    }

    /// Fails if blobs are missing that may not be. The flag that allows it is not offered if the
    /// directory is evidently wrong.
    fn check_missing_blobs(&self) -> Result<(), TransferError> {
        if self.opaque.count > 0 && !self.has_blob_files && !self.options.allow_missing_blobs {
            return Err(TransferError::NoBlobFound(self.blob_dir.clone()));
        }
        let Some((oid, tid)) = self.first_missing else {
            return Ok(());
        };
        // A pack of the source removes blobs.
        self.check_not_replaced()?;
        let is_allowed = if self.options.add_blobs {
            // A directory that has only other blobs is another site's.
            self.has_blob_files
                || (self.options.allow_missing_blobs && !blobs::has_objects(&self.blob_dir))
        } else {
            self.options.allow_missing_blobs
        };
        if is_allowed {
            return Ok(());
        }
        let found = blobs::find_directory(&self.blob_dir, &self.options.file, oid, tid);
        let remedy = match found {
            Some(found) if self.has_blob_files => format!(
                "if --blob-dir is the site's current directory, copy {} to that path, and look in {} \
                 for any others",
                found
                    .join(Layout::of(&found).at(&found)?.path(oid, tid))
                    .display(),
                found.display()
            ),
            Some(found) => format!("{} has that one, so try it as --blob-dir", found.display()),
            None if !self.has_blob_files => {
                "--blob-dir must name the directory with the 0x... subdirectories".to_owned()
            }
            None => format!(
                "{}. Restore them from a backup. Otherwise --allow-missing-blobs imports the records \
                 without them, and --add-blobs adds the live ones later",
                self.live_missing().unwrap_or_default()
            ),
        };
        Err(TransferError::MissingBlobFiles {
            count: self.missing.count,
            total: self.blobs,
            offset: self.missing.first,
            path: self.blob_path(oid, tid),
            remedy,
        })
    }

    /// The format has no checksums, so parsing is the only check of the data.
    fn check_record(&mut self, record: &Record) -> Result<(), TransferError> {
        let offset = self.offset;
        let oid = record.oid;
        self.within(oid.0, OID_MAX, "an object ID")?;
        let Some(data) = &record.data else {
            return Ok(());
        };
        match record::references(data, drop) {
            Ok(()) if record::is_compressed(data) => self.compressed.add(offset),
            Ok(()) => {}
            Err(RecordError::Transformed(_)) => self.opaque.add(offset),
            Err(_) if self.options.allow_unreadable_records => self.unreadable.add(offset),
            Err(cause) => {
                let path = self.options.file.clone();
                return Err(TransferError::Record {
                    path,
                    oid,
                    offset,
                    cause,
                });
            }
        }
        Ok(())
    }

    /// What the checks have tolerated.
    pub fn warnings(&self) -> Vec<String> {
        let warnings = [
            self.missing.warning("blob records without a file"),
            self.renumbered.warning("transactions that got later IDs").map(|found| {
                format!(
                    "{found}. Delete the clients' persistent caches; `export --append` cannot \
                     continue this file"
                )
            }),
            self.date_warning(),
            self.unreadable.warning("records that are not valid pickles"),
            self.opaque.warning("records that a storage wrapper hides from garbage collection, and that only clients \
                 with that wrapper can read"),
            self.compressed.warning("compressed records").map(|found| {
                format!(
                    "{found}. Only clients with <zlibstorage> can read them; if the old server \
                     compressed them, add it to the clients, or import into a new database with \
                     --decompress"
                )
            }),
            self.torn.map(|(offset, size)| {
                format!("the last {size} bytes, from offset {offset}, are incomplete and left out")
            }),
            self.reader.unfinished().map(|offset| {
                format!(
                    "the last transaction, at offset {offset}, was never committed and is left out"
                )
            }),
            (self.reader.magic() == Magic::Python2).then(|| {
                "the file is from Python 2, and its records are not converted; Python 3 \
                 applications need zodbupdate first"
                    .to_owned()
            }),
];
        warnings.into_iter().flatten().collect()
    }
}

fn with_remedy(path: &Path, cause: FileError) -> TransferError {
    let is_repozo = path.extension().is_some_and(|found| {
        ["fsz", "deltafs", "deltafsz"]
            .iter()
            .any(|known| found == *known)
    });
    let path = path.to_owned();
    let remedy = match cause {
        FileError::Truncated(_) => {
            "if this is an incomplete copy, copy it again; otherwise --allow-truncated imports the \
             transactions before that offset, as runzeo would serve them, and leaves out all that \
             follows"
        }
        FileError::OutOfOrder { .. } => {
            "the clock probably went back. --allow-renumbering imports every transaction, in the \
             file's order, and gives such ones later IDs"
        }
        FileError::Invalid { .. } => {
            "if this is a copy, copy it again; otherwise `python -m ZODB.fsrecover` copies the \
             intact transactions into a new file. It drops the others, whose changes are then lost, \
             so keep this one"
        }
        FileError::RecordTooLarge { .. } => {
            "if the object still has that size, delete it or move its data into a blob. Then pack \
             the database with 0 days, which removes the record, and import it again. Copy the \
             file and its blobs first, because that pack removes all history"
        }
        FileError::Magic if is_repozo => "`repozo --recover` turns a backup into a Data.fs",
        _ => return TransferError::File { path, cause },
    };
    TransferError::Damaged {
        path,
        cause,
        remedy,
    }
}
