//! Copies the records that a version up to 0.9.0 has kept in tables into segments.
//!
//! The copy is a new database in the engine's [directory](super::directory), which is marked as
//! incomplete until it is durable. Nothing writes to the tables meanwhile, so a crash or a failure
//! loses only the copy.

use std::mem::take;
use std::ops::Bound::Unbounded;

use super::database::Database;
use super::error::{EngineError, EngineErrorKind, io_error};
use super::interface::Batch;
use super::options::FjallOptions;
use crate::limits::{
    CONVERT_BATCH_BYTES, CONVERT_PAIR_OVERHEAD_BYTES, CONVERT_RESERVE_BYTES, SUMMARIES_DIVISOR,
};

/// Fails, and names the missing bytes, unless the disk has space for a copy of `tables`, once
/// an unfinished resync of `resync_bytes` is removed.
pub(super) fn check_space(
    tables: &Database,
    resync_bytes: u64,
    options: &FjallOptions,
) -> Result<(), EngineError> {
    let free_bytes = tables.store.disk().map_err(io_error)?.free_bytes + resync_bytes;
    // No record takes twice its space in a table, so the scan can be saved.
    if free_bytes >= 2 * tables.disk_bytes() + CONVERT_RESERVE_BYTES {
        return Ok(());
    }
    let (mut pairs_bytes, mut summaries_bytes) = (0, 0);
    for pair in tables.store.range((Unbounded, Unbounded)) {
        let (key, value) = pair?;
        pairs_bytes += (key.len() + value.len()) as u64 + CONVERT_PAIR_OVERHEAD_BYTES;
        summaries_bytes += options
            .summarize
            .map_or(0, |summarize| summarize(&value).len()) as u64;
    }
    let needed_bytes =
        pairs_bytes + summaries_bytes.min(pairs_bytes / SUMMARIES_DIVISOR) + CONVERT_RESERVE_BYTES;
    if needed_bytes <= free_bytes {
        return Ok(());
    }
    let message = format!(
        "the disk lacks {} bytes for the copy, which needs {needed_bytes}. The data is unchanged, \
         and version 0.9.0 still opens it. Expand the volume",
        needed_bytes - free_bytes
    );
    Err(EngineError::new(EngineErrorKind::Other, message))
}

/// Writes all pairs of `tables` to `segments`, in ascending order.
pub(super) fn copy(tables: &Database, segments: &Database) -> Result<(), EngineError> {
    let mut batch = Batch::default();
    let mut batch_bytes = 0;
    for pair in tables.store.range((Unbounded, Unbounded)) {
        let (key, value) = pair?;
        batch_bytes += key.len() + value.len();
        batch.put(key, value);
        if batch_bytes >= CONVERT_BATCH_BYTES {
            segments.write(take(&mut batch))?;
            batch_bytes = 0;
        }
    }
    segments.write(batch)
}
