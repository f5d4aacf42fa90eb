//! The disk's speed, and the page cache.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Instant;

use rustix::fs::{Advice, fadvise};
use standby_zeo_load::NOISE;

use crate::rounded;
use standby_e2e::error::{Error, Result};

#[allow(clippy::cast_precision_loss, reason = "sizes are far below 2^52")]
pub fn megabytes(bytes: u64) -> f64 {
    rounded(bytes as f64 / 1e6)
}

/// Writes and syncs `bytes` sequentially, and returns the speed in MB/s.
pub fn disk_speed(directory: &Path, bytes: u64) -> Result<f64> {
    let path = directory.join("sequential");
    let write = || {
        // Earlier writes must not compete with this one, nor this one with the next measurement.
        let sync_all_files = || rustix::fs::syncfs(File::open(directory)?).map_err(io::Error::from);
        sync_all_files()?;
        let blocks = bytes.div_ceil(NOISE.len() as u64);
        let began = Instant::now();
        let mut file = File::create(&path)?;
        for _ in 0..blocks {
            file.write_all(&NOISE)?;
        }
        file.sync_data()?;
        let speed = megabytes(blocks * NOISE.len() as u64) / began.elapsed().as_secs_f64();
        drop(file);
        std::fs::remove_file(&path)?;
        sync_all_files()?;
        Ok(rounded(speed))
    };
    tokio::task::block_in_place(write).map_err(Error::file("write", &path))
}

/// Drops the files below `path` from the page cache. A running server may remove some meanwhile.
pub fn evict(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return path.read_dir()?.try_for_each(|entry| evict(&entry?.path()));
    }
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    file.sync_data()?;
    Ok(fadvise(file, 0, None, Advice::DontNeed)?)
}
