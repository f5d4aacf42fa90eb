//! Monitors the volume. Refuses writes before the disk is completely full, accepts them again once
//! space is freed, and exits if the volume's files are deleted.

pub(crate) mod blobs;
pub(crate) mod restart;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use standby_store::disk::{DiskSpace, disk_space};
use standby_store::log::LogError;
use standby_store::volume::Volume;
use tokio::sync::mpsc::UnboundedSender;

use crate::limits::{
    APPLY_MIN_FREE_BYTES, CHECKPOINT_MIN_FREE_BYTES, DISK_CHECK_MS, DISK_MIN_BYTES,
    DISK_RESERVE_BYTES, DISK_RESERVE_DIVISOR, DISK_RESERVE_MIN_BYTES, DISK_SPACE_TIMEOUT_MS,
};
use crate::replication::{Command, Notification, Shared, exit_fatally};

/// The space to keep free on a disk of `total_bytes`, so that log segments, compactions and
/// deletions can still be written.
#[must_use]
pub fn reserve_bytes(total_bytes: u64) -> u64 {
    (total_bytes / DISK_RESERVE_DIVISOR).clamp(DISK_RESERVE_MIN_BYTES, DISK_RESERVE_BYTES)
}

/// Whether the disk has too few bytes or inodes left to accept writes.
fn is_short(space: &DiskSpace) -> bool {
    space.free_bytes < reserve_bytes(space.total_bytes) || space.inodes.are_exhausted()
}

/// Checks that the disk holding `data_dir` has the minimum size.
pub fn check_size(data_dir: &Path) -> anyhow::Result<()> {
    let given_bytes = disk_space(data_dir)?.total_bytes;
    anyhow::ensure!(
        given_bytes >= DISK_MIN_BYTES,
        "the disk of {} has {given_bytes} bytes; at least {DISK_MIN_BYTES} are needed, which a \
         512 MiB volume provides",
        data_dir.display()
    );
    Ok(())
}

/// Whether `error` was caused by a full disk.
#[must_use]
pub fn is_disk_full(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |&error| error.source()).any(|error| {
        let system = error.downcast_ref::<io::Error>();
        system.is_some_and(|error| error.kind() == io::ErrorKind::StorageFull)
            || matches!(error.downcast_ref(), Some(LogError::NoSpace { .. }))
    })
}

/// Polls the disk on a dedicated thread, so that a hung disk blocks nothing else. Notifies the
/// driver when the disk becomes full or recovers. While space is needed, notifies it on every poll,
/// because more of the log may have become releasable.
pub fn start(
    data_dir: PathBuf,
    shared: Arc<Shared>,
    driver: UnboundedSender<Command>,
) -> io::Result<()> {
    let mut monitor = restart::Monitor::start();
    std::thread::Builder::new()
        .name("disk-watch".into())
        .spawn(move || {
            let mut known = true;
            loop {
                std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
                exit_if_volume_deleted(&data_dir);
                let before = shared.disk.is_full.load(Ordering::Relaxed);
                let seen = poll(&data_dir, &shared);
                if let (true, Err(error)) = (known, &seen) {
                    tracing::warn!(%error, "cannot determine the free disk space");
                }
                known = seen.is_ok();
                if shared.disk.is_full.load(Ordering::Relaxed) != before || shared.needs_space() {
                    // The driver stops only when the process exits.
                    let _ = driver.send(Command::Notification(Notification::ReportNow));
                }
                if let Ok(space) = &seen {
                    monitor.poll(space);
                }
            }
        })?;
    Ok(())
}

/// Exits if the volume's files were deleted. Open files still accept writes and syncs after
/// deletion, so the node would otherwise keep counting as a durable copy (V1).
fn exit_if_volume_deleted(data_dir: &Path) {
    if Volume::is_removed(data_dir) {
        let error = format!("the files in {} were removed", data_dir.display());
        exit_fatally("checking the volume", &error);
    }
}

/// Updates the free space and the disk-full flag.
pub fn poll(data_dir: &Path, shared: &Shared) -> io::Result<DiskSpace> {
    let space = disk_space(data_dir)?;
    shared
        .disk
        .free_bytes
        .store(space.free_bytes, Ordering::Relaxed);
    shared
        .disk
        .total_bytes
        .store(space.total_bytes, Ordering::Relaxed);
    let inodes = space.inodes;
    let free_inodes = space.inodes.free;
    let before = std::mem::replace(&mut *shared.disk.inodes.lock(), inodes);
    if inodes.are_low() && !before.are_low() {
        tracing::warn!(free_inodes, "the volume is running out of inodes");
    }
    let full = is_short(&space) || shared.log.awaits_space.load(Ordering::Relaxed);
    if shared.disk.is_full.swap(full, Ordering::Relaxed) != full {
        let free_bytes = space.free_bytes;
        if full {
            tracing::warn!(
                free_bytes,
                free_inodes,
                remedy = Volume::describe_kept(data_dir),
                "the disk is nearly full; refusing writes"
            );
        } else {
            tracing::info!(
                free_bytes,
                "disk space is available again; accepting writes"
            );
        }
    }
    Ok(space)
}

/// Updates the free space, but not the disk-full flag, which the polling thread maintains.
pub fn refresh_free_space(shared: &Shared) {
    if let Some(Ok(space)) = shared.setup.disk.as_deref().map(disk_space) {
        shared
            .disk
            .free_bytes
            .store(space.free_bytes, Ordering::Relaxed);
    }
}

/// Whether there was enough space to apply entries at the last poll.
#[must_use]
pub fn may_apply(shared: &Shared) -> bool {
    shared.disk.free_bytes.load(Ordering::Relaxed) >= APPLY_MIN_FREE_BYTES
}

/// Whether there was enough space for a checkpoint at the last poll.
#[must_use]
pub fn may_checkpoint(shared: &Shared) -> bool {
    shared.disk.free_bytes.load(Ordering::Relaxed) >= CHECKPOINT_MIN_FREE_BYTES
}

/// Retries `act` while the disk is full. Exiting would only cause a crash loop until space is
/// freed.
pub(crate) fn retry_while_disk_full<T, E>(
    doing: &str,
    mut act: impl FnMut() -> Result<T, E>,
) -> anyhow::Result<T>
where
    E: std::error::Error + Send + Sync + 'static,
{
    let mut waited_ms = 0;
    loop {
        match act() {
            Ok(done) => return Ok(done),
            Err(error) if is_disk_full(&error) && waited_ms < DISK_SPACE_TIMEOUT_MS => {
                if waited_ms == 0 {
                    tracing::error!(doing, %error, "the disk is full; startup is waiting for disk space");
                }
                std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
                waited_ms += DISK_CHECK_MS;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg(test)]
mod tests;
