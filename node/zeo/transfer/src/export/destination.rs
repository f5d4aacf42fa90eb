//! The files of an export. They have temporary names until all of them are complete and synced.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use standby_zeo_protocol::datafs::{Magic, Writer};
use standby_zeo_protocol::{Oid, Tid};
use tempfile::{Builder, NamedTempFile, TempDir};

use super::ExportOptions;
use crate::TransferError;
use crate::blobs::{self, LAYOUT_MARKER, Layout};
use crate::error::AtPath;

const TEMPORARY_PREFIX: &str = ".standby-export-";

/// A `Data.fs` that does not exist yet.
pub(super) struct NewFile {
    path: PathBuf,
    file: NamedTempFile,
    /// The file's directory, which may contain the blob directory.
    _created_dir: Option<RemoveIfEmpty>,
}

/// The blobs that an export adds to a directory.
pub(super) struct Blobs {
    pub directory: PathBuf,
    pub layout: Layout,
    /// Whether `--blob-dir` names the directory. An import with that flag needs it even without blobs.
    is_named: bool,
    /// Inside the directory, which may be a mount point. Created for the first blob.
    staged: Option<TempDir>,
    /// Declared after `staged`, so that it is dropped once that is removed.
    created: Option<RemoveIfEmpty>,
}

struct RemoveIfEmpty(PathBuf);

impl Drop for RemoveIfEmpty {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

impl NewFile {
    pub fn create(options: &ExportOptions, blobs: &Blobs) -> Result<Self, TransferError> {
        let path = options.file.clone();
        if path.file_name().is_none() || path.as_os_str().as_encoded_bytes().ends_with(b"/") {
            return Err(io::Error::other("not a file name")).at(&path);
        }
        // FileStorage would trust an index that was left by another database.
        for taken in [path.clone(), path.with_added_extension("index")] {
            if taken.symlink_metadata().is_ok() {
                return Err(TransferError::Exists(taken));
            }
        }
        check_unused(&blobs.directory)?;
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
            _created_dir: created_dir,
        })
    }

    pub fn writer(&self, magic: Magic) -> Result<Writer<File>, TransferError> {
        Ok(Writer::new(self.file.reopen().at(&self.path)?, magic))
    }

    /// Gives the files their names: the blobs first, so that a `Data.fs` is never without them.
    pub fn publish(self, writer: Writer<File>, blobs: Blobs) -> Result<(), TransferError> {
        writer.finish().at(&self.path)?.sync_all().at(&self.path)?;
        if self.path.symlink_metadata().is_ok() {
            return Err(TransferError::Exists(self.path));
        }
        if blobs.staged.is_some() {
            check_unused(&blobs.directory)?;
        }
        blobs.publish()?;
        self.file
            .persist_noclobber(&self.path)
            .map_err(|failed| failed.error)
            .at(&self.path)?;
        sync(parent(&self.path)).at(&self.path)
    }
}

impl Blobs {
    pub fn new(options: &ExportOptions) -> Result<Self, TransferError> {
        let directory = blobs::directory(options.blob_dir.as_deref(), &options.file);
        let layout = if options.append && check_unused(&directory).is_err() {
            Layout::of(&directory).at(&directory)?
        } else {
            Layout::Bushy
        };
        Ok(Self {
            directory,
            layout,
            is_named: options.blob_dir.is_some(),
            staged: None,
            created: None,
        })
    }

    pub fn add(&mut self, oid: Oid, tid: Tid) -> Result<BlobFile, TransferError> {
        let staged = match self.staged.take() {
            Some(staged) => staged,
            None => self.stage().at(&self.directory)?,
        };
        let path = self
            .staged
            .insert(staged)
            .path()
            .join(self.layout.path(oid, tid));
        Ok(BlobFile { path, file: None })
    }

    fn stage(&mut self) -> io::Result<TempDir> {
        if !self.directory.exists() {
            create_directory(&self.directory)?;
            self.created = Some(RemoveIfEmpty(self.directory.clone()));
        }
        let staged = Builder::new()
            .prefix(TEMPORARY_PREFIX)
            .tempdir_in(&self.directory)?;
        if self.layout == Layout::Bushy && !self.directory.join(LAYOUT_MARKER).exists() {
            let mut marker = File::create(staged.path().join(LAYOUT_MARKER))?;
            marker.write_all(b"bushy")?;
            marker.sync_all()?;
        }
        Ok(staged)
    }

    /// Durably moves the blobs into their places.
    pub fn publish(self) -> Result<(), TransferError> {
        let Some(staged) = &self.staged else {
            if self.is_named && !self.directory.exists() {
                create_directory(&self.directory).at(&self.directory)?;
            }
            return Ok(());
        };
        sync_directories(staged.path())
            .and_then(|()| merge(staged.path(), &self.directory))
            .and_then(|()| sync(parent(&self.directory)))
            .at(&self.directory)
    }
}

/// A blob file that is created on demand, because the server may have no such blob.
pub(super) struct BlobFile {
    path: PathBuf,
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

fn merge(staged: &Path, directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(staged)?.collect::<io::Result<Vec<_>>>()? {
        let target = directory.join(entry.file_name());
        if target.is_dir() {
            merge(&entry.path(), &target)?;
        } else {
            fs::rename(entry.path(), target)?;
        }
    }
    sync(directory)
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
