//! The file and the blob directory of an import, and their check.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use standby_zeo_protocol::datafs::{FileError, Magic, Reader, Record, Transaction};
use standby_zeo_protocol::limits::{OID_MAX, TID_MAX, TRANSACTION_OBJECTS_MAX};
use standby_zeo_protocol::{RecordError, Tid, record};

use super::ImportOptions;
use crate::TransferError;
use crate::blobs::{self, Layout};
use crate::error::AtPath;
use crate::progress::Progress;

pub(super) struct Source {
    path: PathBuf,
    reader: Reader<File>,
    /// The offset of the record that was read last.
    offset: u64,
    blob_dir: PathBuf,
    layout: Layout,
    allow_missing_blobs: bool,
}

/// The blob of a record.
pub(super) enum Blob {
    None,
    /// The file and its size.
    File(PathBuf, u64),
    Missing(PathBuf),
}

/// Counts the records with one tolerated problem.
#[derive(Default)]
struct Tally {
    count: u64,
    first: u64,
}

impl Tally {
    fn add(&mut self, offset: u64) {
        if self.count == 0 {
            self.first = offset;
        }
        self.count += 1;
    }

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

impl Source {
    pub fn open(options: &ImportOptions) -> Result<Self, TransferError> {
        let path = options.file.clone();
        let reader = Reader::new(open_file(&path).at(&path)?.0).at(&path)?;
        let blob_dir = blobs::directory(options.blob_dir.as_deref(), &path);
        if options.blob_dir.is_some() {
            fs::read_dir(&blob_dir).at(&blob_dir)?;
        }
        let layout = Layout::of(&blob_dir).at(&blob_dir)?;
        let allow_missing_blobs = options.allow_missing_blobs;
        Ok(Self {
            path,
            reader,
            offset: 0,
            blob_dir,
            layout,
            allow_missing_blobs,
        })
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    pub fn next_transaction(&mut self) -> Result<Option<Transaction>, TransferError> {
        self.reader.next_transaction().at(&self.path)
    }

    pub fn next_record(&mut self) -> Result<Option<Record>, TransferError> {
        self.offset = self.reader.offset();
        self.reader.next_record().at(&self.path)
    }

    /// Finds the blob of a record. Only its file shows that an encrypted record is a blob.
    pub fn blob(&self, record: &Record, tid: Tid) -> Result<Blob, TransferError> {
        let data = record.data.as_deref().unwrap_or_default();
        let required = record::is_blob(data);
        if !required && !record::is_opaque(data) {
            return Ok(Blob::None);
        }
        let path = self.blob_dir.join(self.layout.path(record.oid, tid));
        match open_file(&path) {
            Ok((_, size)) => Ok(Blob::File(path, size)),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error).at(&path),
            Err(_) if required => Ok(Blob::Missing(path)),
            Err(_) => Ok(Blob::None),
        }
    }

    /// Fails unless the record that was read last may lack its blob.
    pub fn tolerate_missing(&self, path: PathBuf) -> Result<(), TransferError> {
        if self.allow_missing_blobs {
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
        .at(&self.path)
    }

    /// Reads everything and rewinds. Returns the size of the file with its blobs, and warnings.
    pub fn check(&mut self, options: &ImportOptions) -> Result<(u64, Vec<String>), TransferError> {
        let mut progress = Progress::start("checking", self.reader.size(), options.quiet);
        let [mut missing, mut unreadable, mut opaque] = <[Tally; 3]>::default();
        let (mut blob_files, mut blob_bytes) = (0_u64, 0);
        while let Some(transaction) = self.next_transaction()? {
            self.offset = self.reader.offset();
            self.within(transaction.tid.0, TID_MAX, "a transaction ID")?;
            let mut records = 0;
            while let Some(record) = self.next_record()? {
                let (offset, oid) = (self.offset, record.oid);
                records += 1;
                self.within(
                    records,
                    TRANSACTION_OBJECTS_MAX as u64,
                    "a transaction's record count",
                )?;
                self.within(oid.0, OID_MAX, "an object ID")?;
                // The format has no checksums, so parsing is the only check of the data.
                match record
                    .data
                    .as_ref()
                    .map(|data| record::references(data, drop))
                {
                    None | Some(Ok(())) => {}
                    Some(Err(RecordError::Transformed(_))) => opaque.add(offset),
                    Some(Err(_)) if options.allow_unreadable_records => unreadable.add(offset),
                    Some(Err(cause)) => {
                        let path = self.path.clone();
                        return Err(TransferError::Record {
                            path,
                            oid,
                            offset,
                            cause,
                        });
                    }
                }
                match self.blob(&record, transaction.tid)? {
                    Blob::None => {}
                    Blob::File(_, size) => {
                        blob_files += 1;
                        blob_bytes += size;
                    }
                    Blob::Missing(path) => {
                        self.tolerate_missing(path)?;
                        missing.add(offset);
                    }
                }
                progress.set(offset);
            }
        }
        self.reader.rewind();
        let warnings = [
            missing.warning("blob records without a file"),
            unreadable.warning("records that are not valid pickles"),
            opaque.warning("records that a storage wrapper hides from garbage collection"),
            (opaque.count > 0 && blob_files == 0).then(|| {
                format!(
                    "no blob was found in {}, and the wrapper hides which records need one; if the \
                     database has blobs, import it into a new one with the right --blob-dir",
                    self.blob_dir.display()
                )
            }),
        ];
        Ok((
            self.reader.size() + blob_bytes,
            warnings
                .into_iter()
                .chain(self.format_warnings())
                .flatten()
                .collect(),
        ))
    }

    fn format_warnings(&self) -> [Option<String>; 2] {
        [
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
        ]
    }
}
