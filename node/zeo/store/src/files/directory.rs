//! The store's files in a real directory: `records/`, `stages/` and `blobs/`.

mod external;
mod flat;

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use standby_store::disk::disk_space;

use super::{File, FileName, FileSystem, blob_path, ignore_missing};
use crate::limits::{CREATE_ATTEMPTS, CREATE_RETRY_MS, FLATTEN_BELOW_INODES, SYNC_FILES_MAX};

const RECORDS_SUFFIX: &str = ".records";
const STAGE_SUFFIX: &str = ".stage";
/// The file in which ZODB records a blob directory's layout.
const LAYOUT_MARKER: &str = ".layout";
const LAYOUT: &str = "bushy";
const LAWN: &str = "lawn";
/// Clients that share the blob directory write uncommitted blobs here, and expect it to exist.
const CLIENT_TEMPORARY_DIR: &str = "tmp";
/// The levels of directories above an object's own: one for each byte of an oid but the last.
const SHARED_LEVELS: u32 = 7;

/// A [`FileSystem`] on disk.
#[derive(Debug)]
pub struct Directory {
    records: PathBuf,
    stages: PathBuf,
    blobs: PathBuf,
    /// Whether the blobs are outside the store, where clients may read them.
    external_blobs: bool,
    /// Whether some blobs have flat names. Held for writing while blobs are renamed.
    flattened: RwLock<bool>,
    /// Held while a blob's directories are created and still empty, and to remove one that objects share.
    linking: Mutex<()>,
}

impl Directory {
    /// Opens the store's directories under `root`, creating them if needed. `blob_dir` keeps the
    /// blobs elsewhere.
    pub fn open(root: &Path, blob_dir: Option<&Path>) -> io::Result<Self> {
        let directory = Self {
            records: root.join("records"),
            stages: root.join("stages"),
            blobs: Self::blobs_path(root, blob_dir),
            external_blobs: blob_dir.is_some(),
            flattened: RwLock::new(false),
            linking: Mutex::new(()),
        };
        for path in [&directory.records, &directory.stages, &directory.blobs] {
            if !path.is_dir() {
                fs::create_dir_all(path).map_err(at(path))?;
                let path = fs::canonicalize(path)?;
                path.ancestors().skip(1).take(2).try_for_each(sync_path)?;
            }
        }
        directory.check_layout()?;
        if directory.external_blobs {
            let uploads = directory.blobs.join(CLIENT_TEMPORARY_DIR);
            fs::create_dir_all(&uploads).map_err(at(&uploads))?;
        } else {
            *directory.flattened.write() = flat::restore(&directory.blobs)?;
            directory.free_inodes()?;
        }
        Ok(directory)
    }

    /// The directory in which [`Directory::open`] keeps the blobs.
    pub fn blobs_path(root: &Path, blob_dir: Option<&Path>) -> PathBuf {
        blob_dir.map_or_else(|| root.join("blobs"), Path::to_owned)
    }

    /// Frees inodes if hardly any are left. Clients may depend on the layout of external blobs.
    fn free_inodes(&self) -> io::Result<()> {
        if !self.external_blobs && !disk_space(&self.blobs)?.inodes.has(FLATTEN_BELOW_INODES) {
            let mut flattened = self.flattened.write();
            *flattened = true;
            flat::flatten(&self.blobs)?;
        }
        Ok(())
    }

    /// Runs `create`, waiting while the file system is full. Its entry is committed, so a failure
    /// would end the process at every start, whereas reads continue during the wait.
    fn with_space<T>(&self, create: impl Fn() -> io::Result<T>) -> io::Result<T> {
        for attempt in 1..CREATE_ATTEMPTS {
            match self.free_inodes().and_then(|()| create()) {
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
                    ) =>
                {
                    if attempt == 1 {
                        tracing::error!(%error, "the store is waiting for disk space or inodes");
                    }
                    std::thread::sleep(Duration::from_millis(CREATE_RETRY_MS));
                }
                created => return created,
            }
        }
        create()
    }

    /// The other path that a blob may have. Try it second, since a blob may move there at any time.
    fn flat_path(&self, name: FileName) -> Option<PathBuf> {
        match name {
            FileName::Blob(oid, tid) if *self.flattened.read() => {
                Some(flat::path(&self.blobs, oid, tid))
            }
            _ => None,
        }
    }

    /// Where a file is now, or where it belongs if it is missing.
    pub(crate) fn locate(&self, name: FileName) -> PathBuf {
        let flat = self.flat_path(name).filter(|path| path.exists());
        flat.unwrap_or_else(|| self.path(name))
    }

    fn remove_flat(&self, name: FileName) -> io::Result<()> {
        if let Some(path) = self.flat_path(name) {
            ignore_missing(fs::remove_file(&path)).map_err(at(&path))?;
        }
        Ok(())
    }

    fn check_layout(&self) -> io::Result<()> {
        let marker = self.blobs.join(LAYOUT_MARKER);
        let found = ignore_missing(fs::read(&marker)).map_err(at(&marker))?;
        let found = match &found {
            Some(found) => String::from_utf8_lossy(found),
            // A new marker would hide these blobs from the site that owns them.
            None if self.external_blobs && self.has_lawn_objects()? => LAWN.into(),
            None => "".into(),
        };
        match found.trim_matches('\0').trim() {
            LAYOUT => Ok(()),
            other @ LAWN => Err(io::Error::other(format!(
                "{}: the blob directory has the layout {other:?}, but only {LAYOUT:?} is supported",
                self.blobs.display()
            ))),
            // ZODB has no third layout, so the marker is missing, torn or damaged.
            _ => {
                // The marker comes last, so that a start after a kill syncs the directory again.
                let blobs = fs::canonicalize(&self.blobs)?;
                blobs.parent().map_or(Ok(()), sync_path)?;
                fs::write(&marker, LAYOUT).map_err(at(&marker))?;
                sync_path(&marker)
            }
        }
    }

    /// Whether the blob directory has objects, but not the nesting of the bushy layout.
    fn has_lawn_objects(&self) -> io::Result<bool> {
        let mut entries = fs::read_dir(&self.blobs)
            .map_err(at(&self.blobs))?
            .flatten();
        let has_objects =
            entries.any(|entry| entry.file_name().to_string_lossy().starts_with("0x"));
        Ok(has_objects && !self.blobs.join("0x00/0x00").is_dir())
    }

    fn path(&self, name: FileName) -> PathBuf {
        match name {
            FileName::Records(id) => self.records.join(format!("{id:010}{RECORDS_SUFFIX}")),
            FileName::Stage(id) => self.stages.join(format!("{id}{STAGE_SUFFIX}")),
            FileName::Blob(oid, tid) => self.blobs.join(blob_path(oid, tid)),
        }
    }

    /// The directories that hold the name `path`, up to the top one of its kind.
    fn parents<'a>(&'a self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        let inside = |dir: &&Path| {
            [&self.records, &self.stages, &self.blobs]
                .iter()
                .any(|top| dir.starts_with(top))
        };
        path.ancestors().skip(1).take_while(inside)
    }

    /// Removes the empty directories in the `levels` below `parent`, deepest first. The kernel refuses to
    /// remove any other. An object's own directory is left to [`FileSystem::remove`], because a client that
    /// shares the blobs creates it before it uploads.
    fn remove_empty_below(&self, parent: &Path, levels: u32) {
        for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
            let is_dir = entry.file_type().is_ok_and(|kind| kind.is_dir());
            if is_dir && entry.file_name().to_string_lossy().starts_with("0x") {
                if levels > 1 {
                    self.remove_empty_below(&entry.path(), levels - 1);
                }
                let _linking = self.linking.lock();
                let _ = fs::remove_dir(entry.path());
            }
        }
    }

    fn link_once(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _linking = self.linking.lock();
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        if self.external_blobs {
            return external::install(from, to);
        }
        // Only a replay finds a file here, and the log or the stage can create it again.
        ignore_missing(fs::remove_file(to))?;
        fs::hard_link(from, to)
    }
}

impl FileSystem for Directory {
    fn create(&self, name: FileName) -> io::Result<Arc<dyn File>> {
        let path = self.path(name);
        ignore_missing(fs::remove_file(&path)).map_err(at(&path))?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true);
        Ok(Arc::new(
            self.with_space(|| options.open(&path).map_err(at(&path)))?,
        ))
    }

    fn open(&self, name: FileName) -> io::Result<Arc<dyn File>> {
        let path = self.path(name);
        let writable = !matches!(name, FileName::Blob(..));
        let file = OpenOptions::new().read(true).write(writable).open(&path);
        let file = file.or_else(|error| match self.flat_path(name) {
            Some(flat) if error.kind() == io::ErrorKind::NotFound => fs::File::open(flat),
            _ => Err(error),
        });
        Ok(Arc::new(file.map_err(at(&path))?))
    }

    fn link(&self, from: FileName, to: FileName) -> io::Result<()> {
        self.remove_flat(to)?;
        let from = self.path(from);
        let to = self.path(to);
        self.with_space(|| {
            match self.link_once(&from, &to) {
                // A pack removed the object's empty directory in between.
                Err(error) if error.kind() == io::ErrorKind::NotFound => self.link_once(&from, &to),
                linked => linked,
            }
            .map_err(at(&to))
        })
    }

    fn remove(&self, name: FileName) -> io::Result<()> {
        let path = self.path(name);
        ignore_missing(fs::remove_file(&path)).map_err(at(&path))?;
        if let (FileName::Blob(..), Some(object)) = (name, path.parent()) {
            // Fails unless this was the object's last blob.
            let _ = fs::remove_dir(object);
        }
        self.remove_flat(name)
    }

    fn owns_blobs(&self) -> bool {
        !self.external_blobs
    }

    fn remove_blobs(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.blobs).map_err(at(&self.blobs))? {
            let entry = entry?;
            if entry.file_name().to_string_lossy().starts_with("0x") {
                let path = entry.path();
                let remove = if path.is_dir() {
                    fs::remove_dir_all
                } else {
                    fs::remove_file
                };
                remove(&path).map_err(at(&path))?;
            }
        }
        Ok(())
    }

    fn remove_empty_directories(&self) {
        self.remove_empty_below(&self.blobs, SHARED_LEVELS);
    }

    fn list(&self) -> io::Result<Vec<FileName>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.records)?.chain(fs::read_dir(&self.stages)?) {
            let name = entry?.file_name();
            let name = name.to_string_lossy();
            let records = name.strip_suffix(RECORDS_SUFFIX);
            let stage = name.strip_suffix(STAGE_SUFFIX);
            names.extend(records.and_then(|id| id.parse().ok().map(FileName::Records)));
            names.extend(stage.and_then(|id| id.parse().ok().map(FileName::Stage)));
        }
        Ok(names)
    }

    fn sync(&self, names: &[FileName]) -> io::Result<()> {
        let flattened = self.flattened.read();
        let has_syncfs = cfg!(target_os = "linux");
        if (has_syncfs && names.len() > SYNC_FILES_MAX) || *flattened {
            return [&self.records, &self.blobs]
                .into_iter()
                .try_for_each(|dir| sync_file_system(dir));
        }
        let paths: Vec<_> = names.iter().map(|name| self.path(*name)).collect();
        let parents: BTreeSet<_> = paths.iter().flat_map(|path| self.parents(path)).collect();
        let files = paths.iter().map(PathBuf::as_path);
        files.chain(parents).try_for_each(sync_path)
    }
}

impl File for fs::File {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(bytes, offset)
    }

    /// Only Linux has a read that fails instead of waiting for the disk.
    #[cfg(not(target_os = "linux"))]
    fn read_cached_at(&self, _: &mut [u8], _: u64) -> bool {
        false
    }

    #[cfg(target_os = "linux")]
    fn read_cached_at(&self, bytes: &mut [u8], offset: u64) -> bool {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        let len = bytes.len();
        let buffers = &mut [io::IoSliceMut::new(bytes)];
        match preadv2(self, buffers, offset, ReadWriteFlags::NOWAIT) {
            Ok(read) => read == len,
            // Such a file system is usually in memory.
            Err(Errno::OPNOTSUPP) => self.read_exact_at(bytes, offset).is_ok(),
            Err(_) => false,
        }
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

fn sync_path(path: &Path) -> io::Result<()> {
    let file = fs::File::open(path).map_err(at(path))?;
    file.sync_all().map_err(at(path))
}

/// Syncs everything below `path`, because `sync(2)` may return before the data is written.
#[cfg(not(target_os = "linux"))]
fn sync_file_system(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        for entry in fs::read_dir(path).map_err(at(path))? {
            // A pack may remove anything meanwhile.
            ignore_missing(sync_file_system(&entry?.path()))?;
        }
    }
    sync_path(path)
}

#[cfg(target_os = "linux")]
fn sync_file_system(path: &Path) -> io::Result<()> {
    let dir = fs::File::open(path).map_err(at(path))?;
    rustix::fs::syncfs(dir).map_err(|error| at(path)(error.into()))
}

/// Adds the path to an error.
fn at(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
