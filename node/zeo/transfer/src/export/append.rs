//! An existing `Data.fs` that an export continues. It gains all new transactions or none.
//!
//! `export --append` holds `FileStorage`'s lock. It gives the first new transaction status `c` and a
//! length beyond the file's end, which hides the rest too, and corrects both once the records and blobs
//! are synced.

use std::fs::{File, TryLockError};
use std::mem;
use std::path::{Path, PathBuf};

use roaring::RoaringTreemap;
use standby_zeo_protocol::datafs::{FileError, Index, Reader, Record, Writer};
use standby_zeo_protocol::{Oid, Tid, record};

use super::ExportOptions;
use super::destination::Blobs;
use crate::error::AtPath;
use crate::fingerprint::Fingerprint;
use crate::progress::Progress;
use crate::remote::{damage, is_packed_beyond};
use crate::{Client, TransferError};

pub(super) struct ExistingFile {
    path: PathBuf,
    file: File,
    /// FileStorage's own lock, which keeps a server from opening the file.
    _lock: File,
    pub contents: Contents,
    /// The objects to which the new records refer.
    referenced: RoaringTreemap,
    /// Whether dropping this removes what was appended.
    is_dirty: bool,
    skips_damage: bool,
}

/// The committed part of the file.
#[derive(Default)]
pub(super) struct Contents {
    pub transactions: u64,
    pub last: Tid,
    size: u64,
    index: Index,
    fingerprint: Fingerprint,
    has_blob_records: bool,
    has_blob_files: bool,
}

impl Contents {
    fn read(file: &File, blobs: &Blobs, quiet: bool) -> Result<Self, FileError> {
        let mut reader = Reader::new(file)?;
        let mut contents = Self::default();
        let mut progress = Progress::start("reading", reader.size(), quiet);
        while let Some(transaction) = reader.next_transaction()? {
            contents.transactions += 1;
            contents.last = transaction.tid;
            while let (offset, Some(found)) = (reader.offset(), reader.next_record()?) {
                contents.index.add(found.oid, offset);
                if !contents.has_blob_files && found.data.as_deref().is_some_and(record::is_blob) {
                    let blob = blobs.layout.path(found.oid, transaction.tid);
                    contents.has_blob_records = true;
                    contents.has_blob_files = blobs.directory.join(blob).exists();
                }
                progress.set(offset);
            }
        }
        contents.size = reader.end();
        if let Some(transaction) = reader.repeat_transaction()? {
            // The import may have decompressed the records.
            contents.fingerprint = Fingerprint::new(transaction, true);
            while let Some(record) = reader.next_record()? {
                contents.fingerprint.add(record);
            }
        }
        Ok(contents)
    }
}

fn refuse<T>(path: &Path, reason: impl Into<String>) -> Result<T, TransferError> {
    Err(TransferError::CannotAppend {
        path: path.to_owned(),
        reason: reason.into(),
    })
}

impl ExistingFile {
    /// Locks and reads the file, without changing it.
    pub fn open(options: &ExportOptions, blobs: &Blobs) -> Result<Self, TransferError> {
        let path = &options.file;
        let lock_path = options.file.with_added_extension("lock");
        if !path.is_file() {
            return refuse(
                path,
                "there is no such file; the first export needs no --append",
            );
        }
        let lock = File::options()
            .append(true)
            .create(true)
            .open(&lock_path)
            .at(&lock_path)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => {
                return refuse(
                    path,
                    "a server or another export has it open; stop that first",
                );
            }
            locked => locked.map_err(std::io::Error::from).at(&lock_path)?,
        }
        let file = File::options().read(true).write(true).open(path).at(path)?;
        let contents = match Contents::read(&file, blobs, options.quiet) {
            Err(
                cause @ (FileError::Truncated(_)
                | FileError::OutOfOrder { .. }
                | FileError::Invalid { .. }),
            ) => {
                // Truncating the file would drop transactions that no later export adds again.
                return refuse(path, format!("{cause}; export to a new file"));
            }
            contents => contents.at(path)?,
        };
        if contents.has_blob_records && !contents.has_blob_files && !options.allow_missing_blobs {
            let directory = blobs.directory.display();
            return refuse(
                path,
                format!("none of its blobs is in {directory}; check --blob-dir"),
            );
        }
        Ok(Self {
            path: path.clone(),
            file,
            _lock: lock,
            contents,
            referenced: RoaringTreemap::new(),
            is_dirty: false,
            skips_damage: options.skip_damaged,
        })
    }

    /// Checks that the server's history continues the file's.
    pub async fn writer(&mut self, client: &mut Client) -> Result<Writer<File>, TransferError> {
        let path = &self.path;
        let last = self.contents.last;
        let size = self.contents.size;
        if last != Tid::ZERO {
            if is_packed_beyond(client, last).await? {
                let reason = format!(
                    "the database was packed beyond the file's last transaction {last}; export to \
                     a new file"
                );
                return refuse(path, reason);
            }
            if !mem::take(&mut self.contents.fingerprint)
                .matches(client)
                .await?
            {
                let reason = format!(
                    "it has another history: its last transaction {last} is not in the database; \
                     export to a new file"
                );
                return refuse(path, reason);
            }
        }
        // As in ZODB, an unfinished transaction is dropped. A killed export leaves one.
        self.file.set_len(size).at(path)?;
        self.is_dirty = true;
        let index = mem::take(&mut self.contents.index);
        Ok(Writer::append(
            self.file.try_clone().at(path)?,
            size,
            last,
            index,
        ))
    }

    pub fn note_references(&mut self, added: &Record) {
        let data = added.data.as_deref().unwrap_or_default();
        // Deletions and encrypted records have no references that could be checked.
        let _ = record::references(data, |oid| _ = self.referenced.insert(oid.0));
    }

    /// Commits the new transactions, once they and their blobs are durable.
    pub async fn publish(
        mut self,
        mut writer: Writer<File>,
        blobs: Blobs,
        client: &mut Client,
    ) -> Result<(), TransferError> {
        let path = &self.path;
        for oid in self.referenced.iter().map(Oid) {
            if writer.contains(oid) {
                continue;
            }
            let found = match client.load(oid).await {
                // This export or an earlier one has listed it as damaged.
                Err(error) if self.skips_damage => damage(error).map(|_| None)?,
                found => found?,
            };
            if found.is_some_and(|found| found.start <= self.contents.last) {
                let reason = format!(
                    "a pack has removed object {oid} from the file, and a new transaction refers \
                     to it; export to a new file"
                );
                return refuse(path, reason);
            }
        }
        writer
            .flush()
            .and_then(|()| self.file.sync_all())
            .at(path)?;
        blobs.publish()?;
        writer.finish().at(path)?.sync_all().at(path)?;
        self.is_dirty = false;
        Ok(())
    }
}

impl Drop for ExistingFile {
    fn drop(&mut self) {
        if self.is_dirty {
            // If this fails, the rest is an unfinished transaction.
            let _ = self.file.set_len(self.contents.size);
        }
    }
}
