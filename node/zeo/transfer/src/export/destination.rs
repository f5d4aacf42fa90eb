//! The files of an export. They have temporary names until all of them are complete and synced.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use standby_zeo_protocol::{Oid, Tid};
use tempfile::{Builder, NamedTempFile, TempDir};

use super::ExportOptions;
use crate::TransferError;
use crate::blobs::{self, LAYOUT_MARKER, Layout};
use crate::error::AtPath;

const TEMPORARY_PREFIX: &str = ".standby-export-";

pub(super) struct Destination {
    path: PathBuf,
    file: NamedTempFile,
    blob_dir: PathBuf,
    /// Inside the blob directory, which may be a mount point. Created for the first blob.
    staged_blobs: Option<TempDir>,
    /// Declared after `staged_blobs`, so that it is dropped once that is removed.
    created_blob_dir: Option<RemoveIfEmpty>,
    /// The file's directory, which may contain the blob directory.
    _created_dir: Option<RemoveIfEmpty>,
}

struct RemoveIfEmpty(PathBuf);

impl Drop for RemoveIfEmpty {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

impl Destination {
    pub fn create(options: &ExportOptions) -> Result<Self, TransferError> {
        let path = options.file.clone();
        let blob_dir = blobs::directory(options.blob_dir.as_deref(), &path);
        if path.file_name().is_none() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::Error::other("not a file name")).at(&path);
        }
        // FileStorage would trust an index that was left by another database.
        for taken in [path.clone(), path.with_added_extension("index")] {
            if taken.symlink_metadata().is_ok() {
                return Err(TransferError::Exists(taken));
            }
        }
        check_unused(&blob_dir)?;
        let created_dir = if parent(&path).exists() {
            None
        } else {
            create_directory(parent(&path)).at(parent(&path))?;
            Some(RemoveIfEmpty(parent(&path).to_owned()))
        };
        let file = Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .permissions(Permissions::from_mode(0o666))
            .tempfile_in(parent(&path))
            .at(parent(&path))?;
        Ok(Self {
            path,
            file,
            blob_dir,
            staged_blobs: None,
            created_blob_dir: None,
            _created_dir: created_dir,
        })
    }

    pub fn file(&self) -> Result<File, TransferError> {
        self.file.reopen().at(&self.path)
    }

    pub fn blob(&mut self, oid: Oid, tid: Tid) -> Result<BlobFile, TransferError> {
        let staged = match self.staged_blobs.take() {
            Some(staged) => staged,
            None => self.stage_blobs().at(&self.blob_dir)?,
        };
        let path = self
            .staged_blobs
            .insert(staged)
            .path()
            .join(Layout::Bushy.path(oid, tid));
        Ok(BlobFile { path, file: None })
    }

    fn stage_blobs(&mut self) -> io::Result<TempDir> {
        if !self.blob_dir.exists() {
            create_directory(&self.blob_dir)?;
            self.created_blob_dir = Some(RemoveIfEmpty(self.blob_dir.clone()));
        }
        let staged = Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .tempdir_in(&self.blob_dir)?;
        let mut marker = File::create(staged.path().join(LAYOUT_MARKER))?;
        marker.write_all(b"bushy")?;
        marker.sync_all()?;
        Ok(staged)
    }

    /// Gives the files their names: the blobs first, so that a `Data.fs` is never without them.
    pub fn publish(self) -> Result<(), TransferError> {
        self.file.as_file().sync_all().at(&self.path)?;
        if self.path.symlink_metadata().is_ok() {
            return Err(TransferError::Exists(self.path));
        }
        if let Some(staged) = &self.staged_blobs {
            check_unused(&self.blob_dir)?;
            move_up(staged.path(), &self.blob_dir).at(&self.blob_dir)?;
        }
        self.file
            .persist_noclobber(&self.path)
            .map_err(|failed| failed.error)
            .at(&self.path)?;
        sync(parent(&self.path)).at(&self.path)
    }
}

/// A blob file that is created on demand, because the server may have no such blob.
pub(super) struct BlobFile {
    pub path: PathBuf,
    file: Option<File>,
}

impl BlobFile {
    fn open(&mut self) -> io::Result<&mut File> {
        if let Some(file) = self.file.take() {
            return Ok(self.file.insert(file));
        }
        fs::create_dir_all(parent(&self.path))?;
        // A transaction can store a blob twice. Committed blobs are read-only, as in ZODB.
        if self.path.exists() {
            fs::remove_file(&self.path)?;
        }
        let file = File::options()
            .write(true)
            .create_new(true)
            .mode(0o444)
            .open(&self.path)?;
        Ok(self.file.insert(file))
    }

    /// Removes what a failed download has written.
    pub fn discard(self) -> Result<(), TransferError> {
        self.file
            .map_or(Ok(()), |_| fs::remove_file(&self.path))
            .at(&self.path)
    }

    pub fn finish(mut self) -> Result<(), TransferError> {
        self.open().and_then(|file| file.sync_all()).at(&self.path)
    }
}

impl Write for BlobFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.open()?.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Accepts an empty directory, a new volume, or one with only the remains of a killed export.
fn check_unused(directory: &Path) -> Result<(), TransferError> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.at(directory)?,
    };
    for entry in entries {
        let entry = entry.at(directory)?;
        let name = entry.file_name();
        if name != "lost+found" && !name.to_string_lossy().starts_with(TEMPORARY_PREFIX) {
            return Err(TransferError::Exists(entry.path()));
        }
    }
    Ok(())
}

/// Durably creates a directory and its missing parents.
fn create_directory(directory: &Path) -> io::Result<()> {
    if !parent(directory).exists() {
        create_directory(parent(directory))?;
    }
    fs::create_dir_all(directory)?;
    sync(parent(directory))
}

fn move_up(staged: &Path, directory: &Path) -> io::Result<()> {
    sync_directories(staged)?;
    for entry in fs::read_dir(staged)?.collect::<io::Result<Vec<_>>>()? {
        fs::rename(entry.path(), directory.join(entry.file_name()))?;
    }
    sync(directory)?;
    sync(parent(directory))
}

fn sync_directories(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_directories(&entry.path())?;
        }
    }
    sync(root)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .filter(|parent| !parent.as_os_str().is_empty())
        .unwrap_or(Path::new("."))
}
