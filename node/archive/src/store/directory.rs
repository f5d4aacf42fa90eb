//! A store that is a directory. The library's listing fails on one odd file name, and omits a file
//! whose metadata it cannot read. Its calls also have no timeout, although a network volume can hang.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use futures::{Stream, TryStreamExt as _, stream};
use rustix::io::Errno;
use walkdir::{DirEntry, WalkDir};

use super::Listed;
use super::limits::DIRECTORY_PAGE_ENTRIES;
use super::listing::is_addressable;
use crate::limits::REQUEST_TIMEOUT_MS;

/// A regular file or a directory.
pub(super) enum Found {
    Object(Listed),
    Directory(String),
}

/// The entries up to `depth` levels below `dir`, which need not exist.
pub(super) fn list(dir: PathBuf, depth: usize) -> impl Stream<Item = object_store::Result<Found>> {
    list_after(dir, depth, String::new())
}

/// Like [`list`], but without reading the metadata of names that do not sort above `after`.
pub(super) fn list_after(
    dir: PathBuf,
    depth: usize,
    after: String,
) -> impl Stream<Item = object_store::Result<Found>> {
    let walk = WalkDir::new(&dir).min_depth(1).max_depth(depth);
    let entries = (walk.follow_links(true).into_iter())
        .filter_entry(move |entry| {
            let name = entry.file_name().to_str();
            name.is_some_and(|name| is_listed(name) && name > after.as_str())
        })
        .filter_map(
            move |entry| match entry.and_then(|entry| inspect(&dir, &entry)) {
                Err(error) if leads_nowhere(&error) => None,
                found => found.map_err(failed).transpose(),
            },
        );
    let pages = stream::try_unfold(entries, |mut entries| async move {
        let read = tokio::task::spawn_blocking(move || {
            let page: Vec<_> = entries.by_ref().take(DIRECTORY_PAGE_ENTRIES).collect();
            (!page.is_empty()).then(|| (stream::iter(page), entries))
        });
        bounded(async { read.await.map_err(failed) }).await
    });
    pages.try_flatten()
}

/// Fails a call that the volume does not answer in time. The call's thread stays blocked until
/// the volume responds.
pub(super) async fn bounded<T>(
    call: impl Future<Output = object_store::Result<T>>,
) -> object_store::Result<T> {
    let result = tokio::time::timeout(Duration::from_millis(REQUEST_TIMEOUT_MS), call).await;
    result.map_err(|_| failed(io::Error::new(io::ErrorKind::TimedOut, "the volume hangs")))?
}

/// The kind of the I/O error behind `error`, if there is one.
pub(super) fn io_kind(error: &object_store::Error) -> Option<io::ErrorKind> {
    let error: &(dyn std::error::Error + 'static) = error;
    let mut causes = std::iter::successors(Some(error), |cause| cause.source());
    causes.find_map(|cause| Some(cause.downcast_ref::<io::Error>()?.kind()))
}

/// The library stages an upload as `NAME#NUMBER`, and only root can read `lost+found`.
fn is_listed(name: &str) -> bool {
    let is_staged = (name.split_once('#')).is_some_and(|(_, suffix)| suffix.parse::<u64>().is_ok());
    is_addressable(name) && !is_staged && name != "lost+found"
}

fn inspect(dir: &Path, entry: &DirEntry) -> Result<Option<Found>, walkdir::Error> {
    let name = entry.path().strip_prefix(dir).unwrap_or(entry.path());
    let name = name.display().to_string();
    let metadata = entry.metadata()?;
    if !metadata.is_file() {
        let is_listed = metadata.is_dir() && !is_circular_link(entry);
        return Ok(is_listed.then_some(Found::Directory(name)));
    }
    let modified = metadata.modified().unwrap_or(UNIX_EPOCH);
    let modified = modified.duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(Some(Found::Object(Listed {
        name,
        bytes: metadata.len(),
        modified_ms: u64::try_from(modified.as_millis()).unwrap_or(u64::MAX),
    })))
}

/// The walk yields such a link before it finds the loop.
fn is_circular_link(entry: &DirEntry) -> bool {
    let is_inside_target = || {
        let parent = entry.path().parent()?.canonicalize().ok()?;
        Some(parent.starts_with(entry.path().canonicalize().ok()?))
    };
    entry.path_is_symlink() && is_inside_target() == Some(true)
}

/// Whether the entry was deleted meanwhile, or is a broken or circular link.
fn leads_nowhere(error: &walkdir::Error) -> bool {
    let number = error.io_error().and_then(io::Error::raw_os_error);
    let number = number.map(Errno::from_raw_os_error);
    error.loop_ancestor().is_some()
        || matches!(number, Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP))
}

fn failed(error: impl std::error::Error + Send + Sync + 'static) -> object_store::Error {
    object_store::Error::Generic {
        store: "directory",
        source: error.into(),
    }
}

#[cfg(test)]
mod tests;
