//! Gives one process exclusive use of a local cluster, so that another run cannot tear it down. The
//! lock is a file lock, so it is released however the process exits.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{File, TryLockError};
use std::io::{Read, Seek, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::error::{Error, Result};
use crate::paths::cache_directory;

/// The locks that this process holds until it exits.
static LOCKS: Mutex<BTreeMap<u8, File>> = Mutex::new(BTreeMap::new());

/// Locks cluster `number` for this process.
pub fn acquire(number: u8) -> Result<()> {
    let mut locks = LOCKS.lock().unwrap_or_else(PoisonError::into_inner);
    if let Entry::Vacant(free) = locks.entry(number) {
        let directory = cache_directory();
        std::fs::create_dir_all(&directory).map_err(Error::file("create", &directory))?;
        free.insert(lock_file(
            &directory.join(format!("cluster-{number}.lock")),
        )?);
    }
    Ok(())
}

fn lock_file(path: &Path) -> Result<File> {
    let mut options = File::options();
    let opened = options.read(true).write(true).create(true).truncate(false);
    let mut file = opened.open(path).map_err(Error::file("open", path))?;
    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut process = String::new();
            // The holder's PID only improves the message.
            let _ = file.read_to_string(&mut process);
            return Err(Error::Unexpected(format!(
                "process {} uses this local Kubernetes: wait for it to exit, stop it, or use \
                 another cluster with `--number 1`",
                process.trim()
            )));
        }
        Err(TryLockError::Error(error)) => return Err(Error::file("lock", path)(error)),
    }
    let write = |file: &mut File| {
        file.set_len(0)?;
        file.rewind()?;
        write!(file, "{}", std::process::id())
    };
    write(&mut file).map_err(Error::file("write", path))?;
    Ok(file)
}

#[cfg(test)]
mod tests;
